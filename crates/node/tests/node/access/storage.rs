//! The files in the data directory, intact and damaged.

use std::fs;
use std::path::Path;

use sinew_link::Identity;
use sinew_node::Node;
use tempfile::TempDir;

use super::support::*;
use crate::common::{page, start};

/// A copy of what a node of commit b819d35 has written. The join file has version 1 and the list version 3, which
/// revokes `dev-1`. The revocation of `dev-2` is carried.
fn format_1() -> TempDir {
    let (from, to) =
        (Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stored/access-format-1"), TempDir::new().unwrap());
    for dir in ["", "access.history"] {
        fs::create_dir_all(to.path().join(dir)).unwrap();
        for file in fs::read_dir(from.join(dir)).unwrap().flatten().filter(|entry| entry.path().is_file()) {
            fs::copy(file.path(), to.path().join(dir).join(file.file_name())).unwrap();
        }
    }
    to
}

#[tokio::test(flavor = "multi_thread")]
async fn format_1_is_read_even_after_a_crash_between_the_two_renames() {
    for crashed in [false, true] {
        let (dir, operator) = (format_1(), Operator::new(""));
        if crashed {
            fs::rename(dir.path().join("access.sig"), dir.path().join("access.sig.new")).unwrap();
            fs::write(dir.path().join("access.sig"), operator.signed().head().to_string()).unwrap();
        }
        let node = start(config(dir.path())).await;
        for name in ["dev-1", "dev-2"] {
            assert!(operator.device(&node, name, None).await.unwrap_err().contains("revoked"));
        }
        operator.device(&node, "dev-3", None).await.unwrap();
        let mut channel = channel(&node, SOCKET).await;
        let reports = channel.history().await.unwrap();
        assert_eq!((reports.len(), reports[0].history.len()), (2, 3), "one other node, and three lists");
        assert!(channel.stored(&reports[0].history[1]).await.unwrap().unwrap().starts_with("version = 2\n"));
        assert_eq!(channel.log().await.unwrap().matches("by anna: edit\n+ revoked.dev-1").count(), 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_damaged_files_admits_nobody_until_it_gets_a_list_that_is_not_older() {
    for (files, content) in [
        (&["access.toml"][..], Some("version = 3\nrealm = 'plant'\nopen = true\n")),
        (&["access.sig"], Some("")),
        (&["access.state"], Some("{")),
        (&["access.sig"], None),
        (&["access.sig", "access.toml"], None),
    ] {
        let (dir, mut operator) = (format_1(), Operator::new(""));
        for path in files.iter().map(|file| dir.path().join(file)) {
            content.map_or_else(|| fs::remove_file(&path), |content| fs::write(&path, content)).unwrap();
        }
        let node = start(sinew_node::Settings { open: true, ..config(dir.path()) }).await;
        assert!(!operator.change(&node, Ok).await, "{files:?}: version 2 is too old");
        for listener in [NETWORK, SOCKET] {
            assert!(
                connect(&node, listener, &Identity::generate(), None)
                    .await
                    .unwrap_err()
                    .contains("no valid access list")
            );
        }
        assert_eq!(page(&node, "/readyz").await.0, 503);
        assert!(operator.change(&node, Ok).await);
        operator.device(&node, "dev-3", None).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn without_its_join_file_a_node_starts_only_after_leaving() {
    let dir = format_1();
    let error = async || Node::start_with(config(dir.path())).await.unwrap_err().to_string();
    fs::write(dir.path().join("join"), "sinew1cut").unwrap();
    assert!(error().await.contains("the invite is incomplete or damaged"));
    fs::remove_file(dir.path().join("join")).unwrap();
    assert!(error().await.contains("sinew realm leave"));

    assert!(sinew_node::access::leave(dir.path()).unwrap());
    let node = start(config(dir.path())).await;
    assert_eq!((node.access_state(), node.realm_name()), ("none", "default"));
    assert!(sinew_node::access::leave(dir.path()).unwrap_err().to_string().contains("a node is running"));
}
