//! A node without the default features. `.ci/run features` builds and runs these tests.

use std::path::Path;
use std::time::Duration;

use sinew_connection::{Channel, Greeting};
use sinew_link::{Dialer, Identity, LinkConfig};
use sinew_node::{Loader, Node, Settings, StartError};
use sinew_peers::UPLINK_CHANNEL;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::common::{SOON, page, start};

/// The default settings, on ports that the system chooses.
fn on_free_ports() -> Settings {
    let mut settings = Settings {
        listen: Some(vec!["tls://127.0.0.1:0".parse().expect("is an address")]),
        admin: Some(([127, 0, 0, 1], 0).into()),
        ..Settings::default()
    };
    settings.mesh.listen = Some(vec!["/ip4/127.0.0.1/tcp/0".to_owned()]);
    settings
}

#[tokio::test]
async fn the_node_stores_values_and_keeps_the_files_of_the_missing_features() {
    let directory = tempfile::tempdir().expect("a directory");
    let files = ["mqtt-sessions", "roster"].map(|name| directory.path().join(name));
    for file in &files {
        std::fs::write(file, "of another build").expect("is written");
    }

    let node = start(Settings { data_dir: Some(directory.path().to_owned()), ..Settings::embedded("plain") }).await;
    let client = node.client().await.expect("connects");
    client.bucket("lamps").await.expect("is opened").put("hall", "on").await.expect("is stored");
    client.close().await.expect("closes");
    assert_eq!(node.close().await.discarded, 0);

    for file in &files {
        assert_eq!(std::fs::read_to_string(file).expect("is still there"), "of another build");
    }
}

#[tokio::test]
async fn a_setting_of_a_missing_feature_is_refused_with_both_names() {
    let base = || Settings::embedded("refused");
    let mqtt = "mqtt://127.0.0.1:0".parse().expect("is an address");

    for (settings, key, feature) in [
        (Settings { protocol_listeners: vec![mqtt], ..base() }, "protocols.listen", "protocols"),
        (Settings { http_local_port: Some(0), ..base() }, "http.local_port", "protocols"),
        (Settings { tls_login: vec!["email".to_owned()], ..base() }, "tls.login", "protocols"),
        (Settings { mqtt_suback_reasons: false, ..base() }, "mqtt.suback_reasons", "protocols"),
        (Settings { uplink_identity: Some("leaf.id".into()), ..base() }, "uplink.identity", "leaves"),
        (Settings { uplink_send: vec!["a.>".to_owned()], ..base() }, "uplink.send", "leaves"),
    ] {
        let Err(StartError::Config(invalid)) = Node::start_with(settings).await else { panic!("{key} is accepted") };
        let expected = format!("{key}: this program was built without the feature {feature} of sinew-node");
        assert_eq!(invalid.to_string(), expected);
    }
}

#[test]
fn a_file_may_name_the_default_limit_for_messages() {
    let text = format!("limits.max_message_bytes = {}", sinew_wire::MAX_PAYLOAD);
    let loader = Loader::new(Settings::default()).toml(Path::new("sinew.toml"), &text).expect("is read");
    loader.finish().expect("sets no limit for MQTT");
}

#[tokio::test]
async fn a_leaf_learns_why_it_is_refused() {
    let hub = start(on_free_ports()).await;
    let dialer = Dialer::new(Identity::generate(), LinkConfig::default());
    let greeting = Greeting::new(dialer.dial(&hub.client_addresses()[0]).await.expect("the node listens"), SOON);

    let opened = Channel::open(greeting, "default", UPLINK_CHANNEL, CancellationToken::new()).await;
    let refusal = opened.expect_err("the node is no hub").to_string();
    assert!(refusal.contains("without the feature leaves"), "{refusal}");
}

#[tokio::test]
async fn the_node_answers_the_survey_of_another() {
    let answering = start(on_free_ports()).await;
    let client = answering.client().await.expect("connects");
    let _serving = client.serve("echo").handler(async |request| Ok(request.body)).await.expect("is served");

    let mut settings = on_free_ports();
    settings.mesh.bootstrap = answering.mesh_addresses();
    let asking = start(settings).await;

    let is_listed = async {
        while !page(&asking, "/api/v1/load").await.1.contains("\"echo\"") {
            sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(SOON, is_listed).await.expect("the load has the other node's procedure");
}
