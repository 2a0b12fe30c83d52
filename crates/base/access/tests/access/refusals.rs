//! The texts of refusals.

use sinew_access::Refusal;
use sinew_wire::cause::without_advice;
use sinew_wire::{Cause, PeerId};

#[test]
fn the_texts_that_other_releases_read_stay_as_they_are() {
    let sent = sinew_wire::Refusal::from(Refusal::UnknownKey(PeerId::from_public_key([1; 32])));
    let text = sent.to_string();
    assert_eq!(without_advice(&text), "access: the realm does not know this key");
    assert!(sent.is_not_admitted() && sent.cause() == Some(Cause::UnknownKey) && text.contains(" --peer "));
    assert_eq!(sinew_wire::Refusal::from(Refusal::WrongLogin).cause(), Some(Cause::WrongLogin));
    assert_eq!(sinew_wire::Refusal::from(Refusal::NodeExpelled).cause(), Some(Cause::NodeExpelled));
    assert!(!sinew_wire::Refusal::Unavailable("no store".to_owned()).is_not_admitted());
}
