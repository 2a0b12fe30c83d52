//! Files as editors save them, and files with random damage.

use proptest::prelude::*;
use sinew_import::Options;

use crate::support::*;
use crate::{any_input, mosquitto, nats};

#[test]
fn the_way_a_file_was_saved_changes_nothing() {
    let ways: [fn(&str) -> Vec<u8>; 6] = [
        |text| format!("\u{feff}{}", text.replace('\n', "\r\n")).into(),
        |text| text.replace('\n', "\r").into(),
        |text| text.replace('\n', " \t\n\t").into(),
        |text| text.trim_end().into(),
        |text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        // Latin-1, which only a comment needs here.
        |text| text.chars().map(|c| c as u8).collect(),
    ];
    for clean in [mosquitto::files(), nats::files()] {
        let result = |plan: sinew_import::Plan| (settings(&plan), list(&plan).to_string(), plan.remarks);
        for save in ways {
            let saved: Vec<_> = clean.iter().map(|(name, text)| (*name, save(text))).collect();
            assert_eq!(result(plan(&saved)), result(plan(&clean)));
        }
    }
}

#[test]
fn a_name_in_another_encoding_is_refused() {
    let files = [("a.conf", &b"acl_file acl"[..]), ("acl", b"\ntopic deny K\xfcche/#")];
    let error = import_with(&files, &Options::default()).unwrap_err();
    assert_eq!(error.to_string(), "/etc/server/acl:2: this is not UTF-8: save the file as UTF-8");
}

const SAMPLES: [&[u8]; 2] = [
    include_bytes!("../../../../../fuzz/seeds/import/mosquitto"),
    include_bytes!("../../../../../fuzz/seeds/import/nats"),
];

proptest! {
    #[test]
    fn damage_causes_no_panic(sample in 0..2_usize, edits in prop::collection::vec(any::<(usize, usize)>(), 0..6)) {
        let (mut input, bytes) = (SAMPLES[sample].to_vec(), b"{}[]()\"'\\$#%/:\n \0\xc3\xffx0");
        for (at, byte) in edits {
            let at = at % input.len();
            input[at] = bytes[byte % bytes.len()];
        }
        any_input::exercise(&input);
    }
}
