//! Messages as rows of CSV (RFC 4180), in which a spreadsheet finds no formula.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;

/// Without it, Excel does not read the file as UTF-8.
pub(super) const BYTE_ORDER_MARK: &str = "\u{feff}";

pub(super) const HEADER: &str = "time,topic,payload,payload_b64\n";

/// A row without its line break. A payload that is not text goes into the last column.
pub(super) fn row(time: &str, topic: &str, payload: &[u8]) -> String {
    let topic = cell(topic);
    match str::from_utf8(payload) {
        Ok(text) if !text.contains('\0') => format!("{time},{topic},{},", cell(text)),
        _ => format!("{time},{topic},,{}", cell(&BASE64.encode(payload))),
    }
}

fn cell(text: &str) -> String {
    if text.parse::<f64>().is_ok_and(f64::is_finite) {
        return text.to_owned();
    }

    // Quotes alone do not stop a formula. An apostrophe gets one too, so that a program can always remove the first.
    let is_marked = text.trim_start().starts_with(['=', '+', '-', '@']) || text.starts_with(['\'', '\t', '\r']);
    let mark = if is_marked { "'" } else { "" };
    format!("\"{mark}{}\"", text.replace('"', "\"\""))
}
