//! Prints a list as JSON lines or as an aligned table.

use std::io::{self, Write};

use serde::Serialize;
use serde_json::Value;
use tabwriter::TabWriter;

use crate::human::clean;
use crate::output::Output;

/// How a list is shown.
pub(crate) struct Listing<'a, const N: usize> {
    pub(crate) head: [&'a str; N],
    /// The message for an empty list.
    pub(crate) nothing: &'a str,
}

impl<const N: usize> Listing<'_, N> {
    /// Prints `json` of each row with `--json`, otherwise a table of their `cells`.
    pub(crate) fn print<R, J: Serialize>(
        &self,
        output: Output,
        rows: impl IntoIterator<Item = R>,
        json: impl Fn(&R) -> J,
        cells: impl Fn(&R) -> [String; N],
    ) -> io::Result<()> {
        let mut rows = rows.into_iter().peekable();
        if output.is_json() {
            return rows.try_for_each(|row| output.result(&json(&row), ""));
        }
        if rows.peek().is_none() {
            output.say(self.nothing);
            return Ok(());
        }
        let lines: Vec<_> = rows.map(|row| cells(&row).map(|cell| clean(&cell))).collect();
        output.result(&Value::Null, table(self.head, &lines))
    }
}

/// Formats a table with a header. The last column is not padded.
fn table<const N: usize>(head: [&str; N], rows: &[[String; N]]) -> String {
    let mut writer = TabWriter::new(Vec::new()).minwidth(0);
    for line in std::iter::once(head.join("\t")).chain(rows.iter().map(|row| row.join("\t"))) {
        writeln!(writer, "{line}").expect("a Vec takes every write");
    }
    let aligned = writer.into_inner().expect("a Vec takes every write");
    String::from_utf8_lossy(&aligned).trim_end().lines().map(str::trim_end).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_line_up() {
        let rows = [["a", "1"], ["longer", ""], ["東京", "2"]].map(|row| row.map(str::to_owned));
        assert_eq!(table(["NAME", "N"], &rows), "NAME    N\na       1\nlonger\n東京    2");
    }
}
