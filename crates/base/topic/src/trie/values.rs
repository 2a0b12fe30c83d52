use std::hash::Hash;

use hashbrown::HashMap;

/// A longer list gets an index.
const MAX_SCANNED: usize = 64;

/// The values under one pattern. Most patterns have one, which then needs no allocation.
#[derive(Debug, Clone, Default)]
pub(super) enum Values<V> {
    /// A free arena slot.
    #[default]
    None,
    One(V),
    Few(Vec<V>),
    /// All devices of a fleet may subscribe to one topic, and come or go together.
    Many(Box<Indexed<V>>),
}

#[derive(Debug, Clone)]
pub(super) struct Indexed<V> {
    values: Vec<V>,
    positions: HashMap<V, usize>,
}

impl<V: Copy + Eq + Hash> Values<V> {
    fn of(values: Vec<V>) -> Self {
        match values[..] {
            [only] => Self::One(only),
            _ if values.len() <= MAX_SCANNED => Self::Few(values),
            _ => Self::Many(Box::new(Indexed { positions: values.iter().copied().zip(0..).collect(), values })),
        }
    }

    pub(super) fn as_slice(&self) -> &[V] {
        match self {
            Self::None => &[],
            Self::One(value) => std::slice::from_ref(value),
            Self::Few(values) => values,
            Self::Many(many) => &many.values,
        }
    }

    fn position(&self, value: &V) -> Option<usize> {
        match self {
            Self::Many(many) => many.positions.get(value).copied(),
            _ => self.as_slice().iter().position(|held| held == value),
        }
    }

    /// Adds `value`; `false` when it is there already.
    pub(super) fn insert(&mut self, value: V) -> bool {
        if self.position(&value).is_some() {
            return false;
        }
        match self {
            Self::None => *self = Self::One(value),
            Self::One(first) => *self = Self::Few(vec![*first, value]),
            Self::Few(values) => {
                values.push(value);
                *self = Self::of(std::mem::take(values));
            }
            Self::Many(many) => {
                many.positions.insert(value, many.values.len());
                many.values.push(value);
            }
        }
        true
    }

    /// Takes `value` out; `false` when it is not there.
    pub(super) fn remove(&mut self, value: &V) -> bool {
        let Some(at) = self.position(value) else { return false };
        match self {
            Self::None | Self::One(_) => *self = Self::None,
            Self::Few(values) => {
                values.swap_remove(at);
                *self = Self::of(std::mem::take(values));
            }
            Self::Many(many) => {
                let Indexed { values, positions } = &mut **many;
                positions.remove(&values.swap_remove(at));
                positions.extend(values.get(at).map(|moved| (*moved, at)));
                // Releases the memory of a list that was once much longer.
                if values.len() < values.capacity() / 4 {
                    *self = Self::of(values.clone());
                }
            }
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::collections::BTreeSet;
    use std::hash::Hasher;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_is_a_set_while_it_grows_and_shrinks(waves in vec(vec(0..200_u8, 0..600), 1..6)) {
            let (mut values, mut model) = (Values::default(), BTreeSet::new());
            for (wave, adds) in waves.into_iter().zip([true, false].into_iter().cycle()) {
                for value in wave {
                    match adds {
                        true => prop_assert_eq!(values.insert(value), model.insert(value)),
                        false => prop_assert_eq!(values.remove(&value), model.remove(&value)),
                    }
                }
                let mut held = values.as_slice().to_vec();
                held.sort_unstable();
                prop_assert!(held.iter().eq(&model), "{held:?}");
            }
        }
    }

    /// A value that counts its comparisons.
    #[derive(Clone, Copy, Eq)]
    struct Counted<'a>(usize, &'a Cell<usize>);

    impl PartialEq for Counted<'_> {
        fn eq(&self, other: &Self) -> bool {
            self.1.set(self.1.get() + 1);
            self.0 == other.0
        }
    }

    impl Hash for Counted<'_> {
        fn hash<H: Hasher>(&self, state: &mut H) {
            self.0.hash(state);
        }
    }

    #[test]
    fn a_long_list_is_not_scanned() {
        const COUNT: usize = 10_000;
        let (comparisons, mut values) = (Cell::new(0), Values::default());
        assert!((0..COUNT).all(|number| values.insert(Counted(number, &comparisons))));
        assert!((0..COUNT).all(|number| values.remove(&Counted(number, &comparisons))));
        assert!(comparisons.get() < 10 * COUNT, "{comparisons:?}");
    }
}
