//! Turns an application's error into the text that is sent or stored.

use std::error::Error;

/// The text of an error, followed by the texts of those sources that it does not contain already.
pub(crate) fn with_sources(error: &dyn Error) -> String {
    let mut whole = error.to_string();
    for source in std::iter::successors(error.source(), |&error| error.source()) {
        let text = source.to_string();
        if !whole.contains(&text) {
            whole = format!("{whole}: {text}");
        }
    }
    whole
}
