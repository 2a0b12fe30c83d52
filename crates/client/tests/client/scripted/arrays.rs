//! A node of release 0.2.0 gets arrays as JSON.

use sinew_client::PublishError;
use sinew_client::arrays::Array;
use sinew_wire::{Features, Welcome};

use super::peer::Node;

#[tokio::test]
async fn the_client_converts_for_a_node_that_knows_no_arrays() {
    let mut node = Node::on_unix().await;
    let welcome = Welcome { features: node.welcome().features.without(Features::RELEASE_0_3_0), ..node.welcome() };
    let (client, mut peer) = node.connected_by(node.builder(), welcome).await;
    let array = Array::from(vec![1_u8, 2]);

    let refused = client.message("a").json(&Array::from(vec![f32::NAN])).publish().await;
    assert!(matches!(refused, Err(PublishError::Encode(_))), "{refused:?}");

    client.message("a").json(&array).publish().await.expect("publishes");
    let sent = peer.next_publish().await.messages.remove(0);
    assert_eq!((&sent.payload[..], sent.headers.len()), (&b"[1,2]"[..], 0));

    tokio::select! {
        result = client.call_typed::<_, ()>("a", &array) => panic!("nobody has answered: {result:?}"),
        request = peer.next_request() => assert_eq!((&request.body[..], request.headers.len()), (&b"[1,2]"[..], 0)),
    }
}
