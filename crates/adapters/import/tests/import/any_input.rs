//! Imports arbitrary bytes. The fuzz target runs this too.

use std::path::Path;

use sinew_access::List;
use sinew_import::{Format, MemoryHost, Options, import};

/// Zero bytes divide the input into the main file and the files that it can name.
pub(crate) fn exercise(input: &[u8]) {
    let names = ["/c/main", "/c/acl", "/c/passwd", "/c/d/a.conf"].map(Into::into);
    let files = names.into_iter().zip(input.split(|byte| *byte == 0).map(<[u8]>::to_vec)).collect();
    let host = MemoryHost { files, variables: [("V".to_owned(), "[$V]".to_owned())].into() };
    let empty: List = "version = 0\nrealm = 'a'".parse().expect("a list");
    for format in [None, Some(Format::Mosquitto), Some(Format::Nats)] {
        let Ok(plan) = import(Path::new("/c/main"), &Options { format, account: None }, &host) else { continue };
        // Remarks become comments in the configuration, which a line break would end.
        assert!(plan.remarks.iter().all(|remark| !remark.to_string().contains(char::is_control)));
        let is_open = plan.settings.iter().any(|setting| setting.key == "open");
        assert!(!is_open || plan.logins.is_none());
        let _too_long = plan.logins.map(|logins| logins.add_to(&empty, || [0; 32]));
    }
}
