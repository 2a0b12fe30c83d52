//! The files of the replicated log.
