//! Imports files from memory, and logs in to the result.

use std::path::Path;
use std::sync::Arc;

use sinew_access::*;
use sinew_import::{Impact, MemoryHost, Options, Plan, import};

/// The output of `mosquitto_passwd` for the password `open sesame`.
pub(crate) const HASH: &str =
    "$7$101$V3tgLNYCRSDDgkfM$uZe/lpYY0/k+iCroUseozEV9/FWFDd7N1UQ7wGxB3Jh7vvuVKGemNXXZ+dhoEGn8vnJfoVLmn9uQt3oluRh4aw==";

/// Paths are relative to `/etc/server`. The first file is the main one.
pub(crate) fn import_with(files: &[(&str, impl AsRef<[u8]>)], options: &Options) -> Result<Plan, sinew_import::Error> {
    let path = |name| Path::new("/etc/server").join(name);
    let contents = files.iter().map(|(name, content)| (path(name), content.as_ref().to_vec())).collect();
    let host = MemoryHost { files: contents, variables: [("SECRET".to_owned(), "from env".to_owned())].into() };
    import(&path(&files[0].0), options, &host)
}

#[track_caller]
pub(crate) fn plan(files: &[(&str, impl AsRef<[u8]>)]) -> Plan {
    import_with(files, &Options::default()).unwrap()
}

#[track_caller]
pub(crate) fn error(files: &[(&str, &str)]) -> String {
    import_with(files, &Options::default()).unwrap_err().to_string().replace("/etc/server/", "")
}

pub(crate) fn settings(plan: &Plan) -> Vec<String> {
    plan.settings.iter().map(ToString::to_string).collect()
}

/// Asserts that the remarks with this impact start as expected.
#[track_caller]
pub(crate) fn assert_remarks(plan: &Plan, impact: Impact, expected: &[&str]) {
    let remarks = plan.remarks.iter().filter(|remark| remark.impact == impact);
    let remarks: Vec<_> = remarks.map(|remark| remark.to_string().replace("/etc/server/", "")).collect();
    let matches =
        remarks.len() == expected.len() && remarks.iter().zip(expected).all(|(is, start)| is.starts_with(start));
    assert!(matches, "{remarks:#?}");
}

pub(crate) fn list(plan: &Plan) -> List {
    plan.logins.as_ref().unwrap().add_to(&"version = 0\nrealm = 'home'".parse().unwrap(), || [7; 32]).unwrap()
}

/// A node that enforces the plan's list.
pub(crate) struct Node(Access);

impl Node {
    pub(crate) fn new(plan: &Plan) -> Self {
        let key = RecoveryCode::from_seed([1; 32]).realm_key("home", 1, [2; 32]).unwrap();
        let signed = key.sign_first(&list(plan), &Note::new("test", Timestamp::from_unix(0), "import")).unwrap();
        let mut spread = Spread::new(SecretKey::from_seed([3; 32]).public(), key.realm().clone(), Version::default());
        spread.offer(&signed.head().to_string(), &signed.list().to_string()).unwrap();
        Self(spread.access().clone())
    }

    /// The client identifier is `plug`.
    pub(crate) fn admit(&self, login: Login<'_>, origin: Origin) -> Option<Arc<Permissions>> {
        self.0.admit_as(&login, Some("plug"), origin, Timestamp::from_unix(0)).ok()
    }

    pub(crate) fn user(&self, name: &str, secret: &str) -> Option<Arc<Permissions>> {
        self.admit(Login::Secret { name, secret }, Origin::Plaintext)
    }
}

/// For each topic, `w` if the client may publish and `r` if it may receive.
pub(crate) fn rights<const N: usize>(client: &Permissions, topics: [&str; N]) -> [String; N] {
    topics.map(|topic| {
        let may = |verb| {
            if topic.starts_with("_INBOX.") { client.check_reply(verb, topic).allowed } else { client.may(verb, topic) }
        };
        [(Verb::Subscribe, 'r'), (Verb::Publish, 'w')]
            .into_iter()
            .filter(|(verb, _)| may(*verb))
            .map(|(_, c)| c)
            .collect()
    })
}
