//! Permits from real, signed access lists.

use std::sync::Arc;

use parking_lot::Mutex;
use sinew_access::*;
use sinew_wire::PeerId;

/// The refusals that a permit has recorded.
#[derive(Debug, Clone, Default)]
pub(crate) struct Refusals(pub(crate) Arc<Mutex<Vec<String>>>);

impl DenialSink for Refusals {
    fn record(&self, _: &Arc<Permissions>, verb: Verb, subject: &str, decision: Decision<'_>) {
        self.0.lock().push(format!("{verb} {subject}: {}", decision.reason));
    }
}

/// A list with `line` as its line 3.
pub(crate) fn access(line: &str) -> Access {
    let key = RecoveryCode::from_seed([1; 32]).realm_key("plant", 1, [2; 32]).unwrap();
    let list: List = format!("version = 0\nrealm = \"plant\"\n{line}\n").parse().unwrap();
    let signed = key.sign_first(&list, &Note::new("anna", Timestamp::from_unix(1), "test")).unwrap();
    let mut spread = Spread::new(PeerId::from_public_key([9; 32]), key.realm().clone(), Version::default());
    spread.offer(&signed.head().to_string(), &signed.list().to_string()).unwrap();
    spread.access().clone()
}

/// The permit of the client `hall`, whose line has `rules`.
pub(crate) fn permit(rules: &str) -> (Permit, Refusals) {
    let key = SecretKey::from_seed([3; 32]).public();
    let access = access(&format!("clients.hall = {{ key = \"{key}\", {rules} }}"));
    let permissions = access.admit(&Login::Key(key, None), Origin::Encrypted, Timestamp::from_unix(1)).unwrap();
    let refusals = Refusals::default();
    (Permit::new(permissions, Some(Box::new(refusals.clone()))), refusals)
}
