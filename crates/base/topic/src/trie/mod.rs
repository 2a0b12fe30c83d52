mod arena;
mod graph;
mod lengths;
#[cfg(test)]
mod tests;
mod tokens;
mod values;

use std::fmt;
use std::hash::Hash;

use crate::{MAX_TOKENS, Pattern};
use arena::{Arena, Id};
use graph::{Graph, Step};
use lengths::{Length, Lengths};
use tokens::Tokens;
use values::Values;

/// A set of (pattern, value) pairs that finds the values of all patterns which match a topic.
///
/// A value is a small id, for example of a subscription. A pattern may have many values, and a value many patterns.
///
/// # Cost of a match
///
/// A topic of *d* tokens is matched by walking from the root, at each node to the child for the topic's token and to
/// the child for `*`. Every node knows the lengths of the patterns that run through it, and a child is entered only if
/// one of those lengths fits *d*: exactly *d*, or no more than *d* with a `>` at the end.
///
/// So a match visits a node if, and only if, its prefix matches the start of the topic and a pattern of a fitting length
/// runs through it. The length check loses no match, because a length that fits a node also fits all its ancestors. The
/// trie is a tree, so no node is visited twice.
///
/// That is at most 2^(*d*+1) − 1 nodes. Apart from the root, it is also at most *d* nodes for each pattern whose length
/// fits and whose first token matches. Each node takes constant time, plus one call per value found. A match neither
/// recurses nor allocates.
///
/// Patterns that differ in the first token or have the wrong length cost nothing. The worst case is many patterns that
/// match a topic up to a late token. Each costs up to *d* nodes at about 10 ns per node, so the subscription limits
/// bound the total.
///
/// # Memory
///
/// A node takes 32 bytes, and a pattern's values 24. Each edge after a node's first takes about 20 bytes, and each
/// distinct literal token about 50. A million patterns of five tokens, one in five with a wildcard, take 150 MB.
/// Removed nodes and tokens are reused, but the tables never shrink.
#[derive(Clone)]
pub struct PatternTrie<V> {
    graph: Graph,
    tokens: Tokens,
    values: Arena<Values<V>>,
    /// Number of (pattern, value) pairs.
    len: usize,
}

impl<V: Copy + Eq + Hash> PatternTrie<V> {
    /// An empty trie.
    pub fn new() -> Self {
        Self { graph: Graph::new(), tokens: Tokens::default(), values: Arena::new(), len: 0 }
    }

    /// Adds `value` under `pattern`. `false` when it was there already.
    ///
    /// Takes time linear in the pattern.
    pub fn insert(&mut self, pattern: &Pattern, value: V) -> bool {
        let (rest, length) = ending(pattern);
        let mut path = Vec::with_capacity(MAX_TOKENS + 1);
        path.push(Graph::ROOT);
        let mut end = Graph::ROOT;
        for token in steps(pattern) {
            end = self.descend(end, token);
            path.push(end);
        }
        let node = self.graph.node_mut(end);
        let list = if rest { &mut node.rest } else { &mut node.here };
        let added = match *list {
            Some(list) => self.values[list].insert(value),
            None => {
                *list = Some(self.values.insert(Values::One(value)));
                for &id in &path {
                    self.graph.add_length(id, length);
                }
                true
            }
        };
        self.len += usize::from(added);
        added
    }

    /// The child of `parent` for `token`, made if it is not there.
    fn descend(&mut self, parent: Id, token: &[u8]) -> Id {
        if let Some(child) = self.step(token).and_then(|step| self.graph.child(parent, step)) {
            return child;
        }
        let step = if token == b"*" { Step::Star } else { Step::Literal(self.tokens.acquire(token)) };
        self.graph.add_child(parent, step)
    }

    /// The edge for `token`, or `None` for a literal that no pattern uses.
    fn step(&self, token: &[u8]) -> Option<Step> {
        if token == b"*" { Some(Step::Star) } else { self.tokens.find(token).map(Step::Literal) }
    }

    /// Removes `value` from `pattern`. Returns whether it was present.
    ///
    /// Takes time linear in the pattern.
    pub fn remove(&mut self, pattern: &Pattern, value: &V) -> bool {
        self.try_remove(pattern, value).is_some()
    }

    fn try_remove(&mut self, pattern: &Pattern, value: &V) -> Option<()> {
        let (rest, length) = ending(pattern);
        let mut path = Vec::with_capacity(MAX_TOKENS);
        let mut end = Graph::ROOT;
        for token in steps(pattern) {
            let step = self.step(token)?;
            path.push((end, step, token));
            end = self.graph.child(end, step)?;
        }
        let node = self.graph.node_mut(end);
        let list = if rest { &mut node.rest } else { &mut node.here };
        let values = &mut self.values[(*list)?];
        if !values.remove(value) {
            return None;
        }
        self.len -= 1;
        if values.as_slice().is_empty() {
            self.values.remove(list.take()?);
            self.unlink(end, &path, length);
        }
        Some(())
    }

    /// Unregisters a pattern that has lost its last value, and removes the nodes that no other pattern needs. `path`
    /// has the steps from the root to `end`.
    fn unlink(&mut self, end: Id, path: &[(Id, Step, &[u8])], length: Length) {
        let mut needed = self.graph.remove_length(end, length);
        for &(parent, step, token) in path.iter().rev() {
            if !needed {
                self.graph.remove_child(parent, step);
                if step != Step::Star {
                    self.tokens.release(token);
                }
            }
            needed = self.graph.remove_length(parent, length);
        }
    }

    /// Calls `found` with each value of each pattern that matches `topic`, in no particular order. A value that is
    /// under several matching patterns comes once for each.
    ///
    /// The result is unspecified unless `topic` is [valid](crate::validate_topic). See [the cost of a
    /// match](Self#cost-of-a-match).
    pub fn for_each_match(&self, topic: &str, found: impl FnMut(V)) {
        self.walk(topic, found);
    }

    /// The values of all patterns that match `topic`, as [`for_each_match`](Self::for_each_match) finds them.
    pub fn matches(&self, topic: &str) -> Vec<V> {
        let mut values = Vec::new();
        self.for_each_match(topic, |value| values.push(value));
        values
    }

    /// The values under exactly this pattern.
    pub fn get(&self, pattern: &Pattern) -> &[V] {
        let mut end = Graph::ROOT;
        for token in steps(pattern) {
            match self.step(token).and_then(|step| self.graph.child(end, step)) {
                Some(child) => end = child,
                None => return &[],
            }
        }
        let node = self.graph.node(end);
        let list = if ending(pattern).0 { node.rest } else { node.here };
        list.map_or(&[], |list| self.values[list].as_slice())
    }

    /// Does the match, and counts the nodes that it enters.
    fn walk(&self, topic: &str, mut found: impl FnMut(V)) -> usize {
        if self.is_empty() {
            return 0;
        }
        let depth_of_topic = 1 + topic.bytes().filter(|&byte| byte == b'.').count();
        if depth_of_topic > MAX_TOKENS {
            return 0;
        }
        let wanted = Lengths::matching(depth_of_topic);
        let fits = |id: &Id| self.graph.node(*id).lengths.overlaps(wanted);
        if !fits(&Graph::ROOT) {
            return 0;
        }
        let mut tokens = [None; MAX_TOKENS];
        for (slot, token) in tokens.iter_mut().zip(split(topic)) {
            *slot = self.tokens.find(token);
        }

        let reserved = crate::is_reserved(topic);
        // Each step pops one node and pushes at most two of the next level, so this size is enough.
        let mut stack = [(Graph::ROOT, 0); MAX_TOKENS + 1];
        let mut waiting = 1;
        let mut entered = 0;
        while waiting > 0 {
            waiting -= 1;
            let (id, depth) = stack[waiting];
            entered += 1;
            let node = self.graph.node(id);
            if depth == depth_of_topic {
                self.report(node.here, &mut found);
                continue;
            }
            let literal = tokens[depth].and_then(|token| self.graph.literal(id, token));
            let mut star = node.star;
            if depth == 0 && reserved {
                star = None;
            } else {
                self.report(node.rest, &mut found);
            }
            for child in [literal, star].into_iter().flatten().filter(fits) {
                stack[waiting] = (child, depth + 1);
                waiting += 1;
            }
        }
        entered
    }

    fn report(&self, list: Option<Id>, found: &mut impl FnMut(V)) {
        if let Some(list) = list {
            self.values[list].as_slice().iter().copied().for_each(found);
        }
    }

    /// All (pattern, value) pairs, in no particular order.
    ///
    /// Slow: nodes do not know their parents, so it first indexes the whole trie to reconstruct the patterns.
    pub fn iter(&self) -> impl Iterator<Item = (Pattern, V)> + '_ {
        let parents = self.graph.parents();
        let texts = self.tokens.texts();
        let endings = self.graph.nodes().flat_map(|(id, node)| [(id, node.here, None), (id, node.rest, Some(">"))]);
        endings
            .filter_map(|(id, list, last)| Some((id, list?, last)))
            .map(move |(id, list, last)| (pattern_of(id, last, &parents, &texts), list))
            .flat_map(|(pattern, list)| self.values[list].as_slice().iter().map(move |&value| (pattern.clone(), value)))
    }

    /// How many (pattern, value) pairs it holds.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether it holds nothing.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// How many nodes it has: one, the root, when it is empty.
    pub fn node_count(&self) -> usize {
        self.graph.node_count()
    }
}

impl<V: Copy + Eq + Hash> Default for PatternTrie<V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<V: Copy + Eq + Hash> fmt::Debug for PatternTrie<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PatternTrie").field("len", &self.len).field("nodes", &self.node_count()).finish_non_exhaustive()
    }
}

/// Reconstructs the pattern that leads to a node, with `last` appended if given.
fn pattern_of(mut id: Id, last: Option<&str>, parents: &[Option<(Id, Step)>], texts: &[&str]) -> Pattern {
    let mut tokens: Vec<_> = last.into_iter().collect();
    while let Some((parent, step)) = parents[id.index()] {
        tokens.push(match step {
            Step::Star => "*",
            Step::Literal(token) => texts[token.index()],
        });
        id = parent;
    }
    debug_assert_eq!(id, Graph::ROOT);
    tokens.reverse();
    Pattern::trusted(tokens.join("."))
}

/// The tokens of a name as bytes, which split faster than a `str`.
fn split(name: &str) -> impl Iterator<Item = &[u8]> {
    name.as_bytes().split(|&byte| byte == b'.')
}

/// The tokens of a pattern that correspond to edges: all except `>`.
fn steps(pattern: &Pattern) -> impl Iterator<Item = &[u8]> {
    split(pattern.as_str()).filter(|token| *token != b">")
}

/// Whether a pattern ends with `>`, and its length.
fn ending(pattern: &Pattern) -> (bool, Length) {
    let rest = pattern.as_str().ends_with('>');
    (rest, Length::new(split(pattern.as_str()).count(), rest))
}
