use std::collections::BTreeSet;
use std::sync::Arc;

use hashbrown::HashSet;

/// Tracks which local names are published in the DHT. At most `max` are, and the others wait.
#[derive(Debug, Default)]
pub(crate) struct DhtNames {
    max: usize,
    /// Whether nobody needs the names in the DHT, so that all wait.
    is_unused: bool,
    /// Published, or about to be.
    provided: HashSet<Arc<str>>,
    waiting: BTreeSet<Arc<str>>,
    /// Names whose publication failed. The overlay keeps retrying them, so they must be unpublished too.
    tried: HashSet<Arc<str>>,
    /// Names to unpublish. They count towards `max` until then.
    stopping: HashSet<Arc<str>>,
}

impl DhtNames {
    pub(crate) fn new(max: usize) -> Self {
        Self { max, ..Self::default() }
    }

    /// Records whether a name has local instances.
    pub(crate) fn set(&mut self, name: &Arc<str>, present: bool) {
        if !present {
            self.waiting.remove(name);
            if self.provided.remove(name) | self.tried.remove(name) {
                self.stopping.insert(Arc::clone(name));
            }
        } else if !self.is_unused && self.stopping.remove(name) {
            self.waiting.remove(name);
            self.provided.insert(Arc::clone(name));
        } else if !self.provided.contains(name) {
            self.waiting.insert(Arc::clone(name));
        }
    }

    /// Starts publishing the names, or takes them all back.
    pub(crate) fn set_used(&mut self, is_used: bool) {
        self.is_unused = !is_used;
        if self.is_unused {
            self.waiting.extend(self.provided.iter().cloned());
            self.stopping.extend(self.provided.drain().chain(self.tried.drain()));
        }
    }

    /// The next name to publish, if the limit allows.
    pub(crate) fn next(&mut self) -> Option<Arc<str>> {
        if self.is_unused || self.provided.len() + self.stopping.len() >= self.max {
            return None;
        }
        let name = self.waiting.pop_first()?;
        self.provided.insert(Arc::clone(&name));
        Some(name)
    }

    /// Takes the names to unpublish.
    pub(crate) fn stops(&mut self) -> impl Iterator<Item = Arc<str>> {
        self.stopping.drain()
    }

    /// Requeues a name whose publication failed, if it still has instances.
    pub(crate) fn failed(&mut self, name: &Arc<str>) {
        if self.provided.remove(name) {
            self.waiting.insert(Arc::clone(name));
            self.tried.insert(Arc::clone(name));
        }
    }

    pub(crate) fn provided(&self) -> usize {
        self.provided.len()
    }

    /// The names that should be published, and are not.
    pub(crate) fn waiting(&self) -> usize {
        if self.is_unused { 0 } else { self.waiting.len() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_beyond_the_limit_wait_to_be_published() {
        let mut names = DhtNames::new(2);
        let [a, b, c]: [Arc<str>; 3] = ["a".into(), "b".into(), "c".into()];
        [&a, &b, &c].into_iter().for_each(|name| names.set(name, true));
        assert_eq!([names.next(), names.next(), names.next()], [Some(a.clone()), Some(b.clone()), None]);
        assert_eq!((names.provided(), names.waiting()), (2, 1));
        names.set(&a, true);
        assert_eq!(names.waiting(), 1, "it is there already");

        names.set(&a, false);
        assert_eq!(names.next(), None, "its place is not free yet");
        assert_eq!(names.stops().collect::<Vec<_>>(), [Arc::clone(&a)]);
        assert_eq!(names.next(), Some(c.clone()));

        names.set(&b, false);
        names.set(&b, true);
        assert_eq!(names.stops().count(), 0, "it has come back before it was taken back");

        names.failed(&b);
        assert_eq!((names.waiting(), names.next()), (1, Some(b)));
        names.set(&c, false);
        names.failed(&c);
        assert_eq!(names.waiting(), 0, "nobody wants it any more");
    }

    #[test]
    fn a_failed_publication_is_withdrawn_too() {
        let mut names = DhtNames::new(1);
        let name: Arc<str> = "a".into();
        names.set(&name, true);
        assert_eq!(names.next().as_ref(), Some(&name));
        names.failed(&name);
        names.set(&name, false);
        assert_eq!(names.stops().collect::<Vec<_>>(), [name]);
    }
}
