//! Finds the filters that may share a topic with a pattern, without looking at the others.

use std::collections::BTreeSet;

use sinew_topic::Pattern;

/// Patterns with the ids of their consumers or streams. Each token ends with a dot, so that the sorted texts form a tree.
#[derive(Debug, Default)]
pub(crate) struct SortedFilters(BTreeSet<(String, u64)>);

impl SortedFilters {
    pub(crate) fn insert(&mut self, pattern: &Pattern, id: u64) {
        self.0.insert(([pattern.as_str(), "."].concat(), id));
    }

    pub(crate) fn remove(&mut self, pattern: &Pattern, id: u64) {
        self.0.remove(&([pattern.as_str(), "."].concat(), id));
    }

    /// Whether `accepts` holds for one of the candidates, among which are all that overlap `pattern`.
    pub(crate) fn any_near(&self, pattern: &Pattern, accepts: &dyn Fn(u64) -> bool) -> bool {
        let tokens: Vec<_> = pattern.tokens().collect();
        self.search("", &tokens, accepts)
    }

    /// Looks at the texts that begin with `start`, for those that go on as `tokens` do.
    fn search(&self, start: &str, tokens: &[&str], accepts: &dyn Fn(u64) -> bool) -> bool {
        let mut below = self.0.range((start.to_owned(), 0)..).take_while(|(text, _)| text.starts_with(start));
        let descend = |token: &str, rest: &[&str]| self.search(&format!("{start}{token}."), rest, accepts);

        match tokens {
            [] => below.take_while(|(text, _)| text == start).any(|(_, id)| accepts(*id)),
            [">", ..] => below.any(|(_, id)| accepts(*id)),
            ["*", rest @ ..] => descend(">", &[]) || self.tokens_after(start).any(|token| descend(token, rest)),
            [token, rest @ ..] => {
                below.next().is_some() && (descend(">", &[]) || descend("*", rest) || descend(token, rest))
            }
        }
    }

    fn tokens_after<'a>(&'a self, start: &'a str) -> impl Iterator<Item = &'a str> {
        let first_from = move |from: (String, u64)| -> Option<&'a str> {
            let (text, _) = self.0.range(from..).next()?;
            text.strip_prefix(start)?.split('.').next()
        };

        // The slash is the character after the dot.
        let first = first_from((start.to_owned(), u64::MAX));
        std::iter::successors(first, move |token| first_from((format!("{start}{token}/"), 0)))
    }
}
