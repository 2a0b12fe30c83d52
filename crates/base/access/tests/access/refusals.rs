//! The texts of refusals.

use sinew_access::Refusal;
use sinew_wire::PeerId;

#[test]
fn the_texts_that_other_releases_read_stay_as_they_are() {
    let sent = sinew_wire::Refusal::from(Refusal::UnknownKey(PeerId::from_public_key([1; 32])));
    let text = sent.to_string();
    assert_eq!(Refusal::cause_in(&text), "access: the realm does not know this key");
    assert!(sent.is_not_admitted() && Refusal::is_unknown_key(&text) && text.contains(" --peer "));
    assert!(!Refusal::is_unknown_key(&Refusal::WrongLogin.to_string()));
    assert!(!sinew_wire::Refusal::Unavailable("no store".to_owned()).is_not_admitted());
}
