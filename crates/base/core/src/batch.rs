/// One or more messages that are queued as a unit.
///
/// A queue relies on two rules: every message has at least one byte, and splitting preserves the total size.
pub trait Batch: Sized {
    /// How many messages it holds, at least 1.
    fn messages(&self) -> usize;

    /// Its size in bytes, as counted against a queue's limit.
    fn bytes(&self) -> usize;

    /// Takes the first `n` messages off and returns them. Called with `0 < n < messages()`.
    fn split_front(&mut self, n: usize) -> Self;

    /// How many leading messages fit into `bytes`: 0 when not even the first does, at most [`Batch::messages`].
    fn messages_within(&self, bytes: usize) -> usize;
}

/// The first `n` messages of a batch, and the rest if there is one. `n` is at least 1.
pub(crate) fn split<B: Batch>(mut batch: B, n: usize) -> (B, Option<B>) {
    if n >= batch.messages() {
        return (batch, None);
    }
    let front = batch.split_front(n);
    (front, Some(batch))
}

/// The smallest number of leading messages that add up to `bytes`, or all messages if the batch is smaller.
pub(crate) fn messages_covering<B: Batch>(batch: &B, bytes: usize) -> usize {
    match bytes.checked_sub(1) {
        None => 0,
        Some(_) if bytes >= batch.bytes() => batch.messages(),
        Some(less) => batch.messages_within(less).saturating_add(1),
    }
}
