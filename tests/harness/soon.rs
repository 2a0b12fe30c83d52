//! `soon` for the tests of single crates. They include this file by its path, so that they need not build the harness.

/// Waits for something that should come, and panics with what was missing when it does not.
pub(crate) async fn soon<T>(what: &str, future: impl Future<Output = T>) -> T {
    match tokio::time::timeout(crate::PATIENCE, future).await {
        Ok(value) => value,
        Err(_) => panic!("waited {:?} in vain for {what}", crate::PATIENCE),
    }
}
