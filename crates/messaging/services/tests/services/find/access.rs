//! Permissions for announcing, looking up, listing and watching.

use std::time::Duration;

use sinew_services::find::{DiscoveryConfig, Watched};
use sinew_wire::{LookupOutcome, Refusal};

use super::alone::{UNRESTRICTED, owner, spec, start};
use crate::permits::permit;

#[tokio::test]
async fn a_lease_needs_the_permission_serve() {
    let (discovery, _changes) = start(DiscoveryConfig::default());
    let (client, refusals) = permit("serve = ['a.*'], call = ['b']");
    assert!(matches!(discovery.announce(&client, owner(1), spec(1, "b")), Err(Refusal::Denied(_))));
    assert!(!discovery.is_announced("b"));
    discovery.announce(&client, owner(1), spec(2, "a.x")).expect("is allowed");
    discovery.announce(&client, owner(1), spec(3, "a.y")).expect("is allowed");
    client.replace(permit("serve = ['a.*'], deny = { serve = ['a.y'] }").0.permissions());
    assert!(matches!(discovery.denied_leases(&client, 1)[..], [(3, Refusal::Denied(_))]));
    assert_eq!(*refusals.0.lock(), ["serve b: line 3 does not allow it", "serve a.y: line 3 denies a.y"]);
}

#[tokio::test]
async fn a_client_sees_only_what_it_may_call() {
    let (discovery, _changes) = start(DiscoveryConfig::default());
    for (name, lease) in ["a.1", "a.2", "a.3", "bb.1", "bb.2", "bb.3", "c"].into_iter().zip(1..) {
        discovery.announce(&UNRESTRICTED, owner(1), spec(lease, name)).expect("has room");
    }
    let (client, refusals) = permit("call = ['bb.*'], deny = { call = ['bb.2'] }");
    for (after, name, more) in [(None, "bb.1", true), (Some("bb.1"), "bb.3", false)] {
        let page = discovery.list(&client, after, 1);
        assert_eq!((page.0[0].name.as_str(), page.0.len(), page.1), (name, 1, more));
    }
    for prefix in ["", "b", "bb."] {
        let seen = discovery.watch(&client, prefix).expect(prefix).take(100);
        assert_eq!(seen, ["bb.1", "bb.3"].map(|name| Watched::Changed { name: name.into(), instances: 1 }));
    }
    assert!(matches!(discovery.watch(&client, "a."), Err(Refusal::Denied(_))));
    assert!(matches!(discovery.lookup(&client, "bb.1", Duration::ZERO).await, LookupOutcome::Found(_)));
    assert!(matches!(
        discovery.lookup(&client, "bb.2", Duration::ZERO).await,
        LookupOutcome::Refused(Refusal::Denied(_))
    ));
    assert_eq!(*refusals.0.lock(), ["call a.>: line 3 does not allow it", "call bb.2: line 3 denies bb.2"]);
}
