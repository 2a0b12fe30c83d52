//! Keeps a client's order between its plain publishes and its writes, which take different paths through the node.
//!
//! A message that is about to change the path first asks the other path for a [`Fence`], and waits for it.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::watch;

/// A place in the order of a publisher's runs. It is *passed* once the runs before it cannot be overtaken any more.
#[derive(Debug)]
pub struct Fence(watch::Receiver<()>);

/// Keeps its [`Fence`] from being passed, until it is dropped.
#[derive(Debug)]
pub struct Post(watch::Sender<()>);

impl Fence {
    /// A fence, and the post to give to [`Publisher::put`](crate::Publisher::put).
    pub fn with_post() -> (Self, Post) {
        let (post, fence) = watch::channel(());
        (Self(fence), Post(post))
    }

    /// Whether it has been passed.
    pub fn is_passed(&self) -> bool {
        self.0.has_changed().is_err()
    }

    /// Waits until it has been passed.
    pub fn passed(&self) -> impl Future<Output = ()> + Send + Sync + use<> {
        let mut fence = self.0.clone();
        async move { while fence.changed().await.is_ok() {} }
    }
}

/// A publisher's messages in the intake, in *spans* between its fences.
#[derive(Debug, Default)]
pub(crate) struct Spans {
    /// Allocated with the first message on a stored topic.
    open: Option<Arc<Mutex<OpenSpans>>>,
    /// The span that takes further messages.
    current: Weak<Span>,
}

#[derive(Debug, Default)]
struct OpenSpans {
    /// Whether each span has left the intake, and the posts behind it. The first span has not.
    spans: VecDeque<(bool, Vec<Post>)>,
    /// The number of the first span.
    first: u64,
}

/// Each message of a span holds this until it has left the intake.
#[derive(Debug)]
pub(crate) struct Span {
    open: Arc<Mutex<OpenSpans>>,
    number: u64,
}

impl Spans {
    pub(crate) fn current(&mut self) -> Arc<Span> {
        self.current.upgrade().unwrap_or_else(|| {
            let open = self.open.get_or_insert_default();
            let mut locked = open.lock();
            let span = Arc::new(Span { open: Arc::clone(open), number: locked.first + locked.spans.len() as u64 });

            locked.spans.push_back((false, Vec::new()));
            self.current = Arc::downgrade(&span);
            span
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.open.as_ref().is_none_or(|open| open.lock().spans.is_empty())
    }

    /// Keeps the post until all messages so far have left the intake. Later ones don't delay it.
    pub(crate) fn put(&mut self, post: Post) {
        self.current = Weak::new();

        let Some(mut open) = self.open.as_ref().map(|open| open.lock()) else { return };
        let Some((_, posts)) = open.spans.back_mut() else { return };
        // A client repeats its writes for as long as the store is away.
        if posts.len() == posts.capacity() {
            posts.retain(|post| !post.0.is_closed());
        }
        posts.push(post);
    }
}

impl Drop for Span {
    fn drop(&mut self) {
        let mut open = self.open.lock();
        let index = (self.number - open.first) as usize;
        open.spans[index].0 = true;

        while open.spans.front().is_some_and(|(has_left, _)| *has_left) {
            open.spans.pop_front();
            open.first += 1;
        }
    }
}

#[test]
fn a_fence_waits_for_all_earlier_spans_and_for_no_later_one() {
    let mut spans = Spans::default();
    let mut message_and_fence = || {
        let (message, (fence, post)) = (spans.current(), Fence::with_post());
        spans.put(post);
        (message, fence)
    };
    let [(first, _), (second, fence), (third, last_fence)] = std::array::from_fn(|_| message_and_fence());

    drop(second);
    assert!(!fence.is_passed());
    drop(first);
    assert!(fence.is_passed() && !last_fence.is_passed());
    drop(third);
    assert!(last_fence.is_passed() && spans.is_empty());
}
