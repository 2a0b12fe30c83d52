//! A replica of the log that holds the durable streams of a realm.
