//! A list, encoded as its differences from one that the receiver has. [`Spread`](crate::Spread) documents the format.

use std::collections::BTreeMap;

use crate::MAX_LIST_BYTES;
use crate::list::List;

fn texts(list: Option<&List>) -> Vec<&str> {
    list.into_iter().flat_map(List::texts).collect()
}

pub(crate) fn encode(base: Option<&List>, new: &List) -> String {
    let base = texts(base);
    let positions: BTreeMap<&str, usize> = base.iter().copied().zip(0..).collect();
    let (mut lines, mut delta) = (new.texts().peekable(), String::new());
    while let Some(line) = lines.next() {
        delta += &match positions.get(line) {
            None => format!("+{line}\n"),
            Some(&start) => {
                let more = base.iter().skip(start + 1).take_while(|old| lines.next_if_eq(*old).is_some()).count();
                format!("={start} {}\n", start + 1 + more)
            }
        };
    }
    delta
}

/// The text of the new list. `None` if `delta` is malformed or expands beyond the size limit.
pub(crate) fn decode(base: Option<&List>, delta: &str) -> Option<String> {
    let (base, mut text) = (texts(base), String::new());
    let mut push = |line: &str| (text.len() + line.len() < 2 * MAX_LIST_BYTES).then(|| text.extend([line, "\n"]));
    for step in delta.lines() {
        if let Some(line) = step.strip_prefix('+') {
            push(line)?;
        } else {
            let (start, end) = step.strip_prefix('=')?.split_once(' ')?;
            base.get(start.parse::<usize>().ok()?..end.parse().ok()?)?.iter().try_for_each(|line| push(line))?;
        }
    }
    Some(text)
}
