//! The NATS client protocol, without I/O.
