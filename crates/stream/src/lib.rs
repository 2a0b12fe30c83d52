//! The state of durable streams, consumers and buckets.
