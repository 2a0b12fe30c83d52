//! A signed access list for the benchmarks.

use sinew_access::{Access, Error, Invite, Note, RecoveryCode, SecretKey, Spread, Timestamp, Version};

/// A list with a revocation and a role with allows and a deny, and the invite `dev` for that role.
pub(crate) fn access_list() -> Result<(Access, Invite), Error> {
    let (key, secret) =
        (RecoveryCode::from_seed([1; 32]).realm_key("bench", 1, [2; 32])?, SecretKey::from_seed([3; 32]));
    let list = format!(
        "version = 0\nrealm = 'bench'\nrevoked.dev-lost = {{}}\ninvites.dev = {{ key = '{}', role = 'r' }}\n\
         roles.r = {{ publish = ['own.{{name}}.>', 'sensors.>', '*'], subscribe = ['>'], deny.publish = ['secret'] }}",
        secret.public()
    );
    let signed = key.sign_first(&list.parse()?, &Note::new("bench", Timestamp::from_unix(0), "new"))?;
    let mut spread = Spread::new(secret.public(), key.realm().clone(), Version::default());
    spread.offer(&signed.head().to_string(), &signed.list().to_string())?;
    Ok((spread.access().clone(), Invite::new(secret, key.realm().clone(), Version::default(), Vec::new())?))
}
