//! An embedded node for each test, and the warnings that a test has caused.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use sinew_client::Client;
use sinew_node::{Node, Settings};
use tempfile::NamedTempFile;
use tracing::subscriber::DefaultGuard;

use crate::soon::soon;

/// Starts a node without a mesh, and connects a client to it.
pub(crate) async fn embedded(configure: impl FnOnce(&mut Settings)) -> (Node, Client) {
    static NUMBER: AtomicU32 = AtomicU32::new(0);
    let mut settings = Settings::embedded(&format!("support-{}", NUMBER.fetch_add(1, Ordering::Relaxed)));
    configure(&mut settings);

    let node = Node::start_with(settings).await.expect("starts");
    let client = node.client().await.expect("connects");
    (node, client)
}

/// Records the warnings of this thread, which are all those of a test with a single-threaded runtime.
pub(crate) struct Warnings {
    file: NamedTempFile,
    _guard: DefaultGuard,
}

impl Warnings {
    pub(crate) fn record() -> Self {
        let file = NamedTempFile::new().expect("is created");
        let format = tracing_subscriber::fmt().with_env_filter("sinew_client=warn").with_ansi(false);
        let subscriber = format.with_writer(file.reopen().expect("opens")).finish();
        Self { file, _guard: tracing::subscriber::set_default(subscriber) }
    }

    pub(crate) fn count(&self, text: &str) -> usize {
        std::fs::read_to_string(self.file.path()).expect("is read").matches(text).count()
    }

    pub(crate) async fn wait_for(&self, text: &str) {
        soon(text, async {
            while self.count(text) == 0 {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        })
        .await;
    }
}
