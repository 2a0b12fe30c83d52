//! Sets [fences](crate::fence) behind a publisher's runs, and lets its runs wait for those of another publisher.

use super::{Publisher, Waiting};
use crate::fence::{Fence, Post};

impl Publisher {
    /// The fence for a write on these topics, unless the write cannot overtake any earlier run. It is passed when those
    /// runs are stored, and are queued for the subscribers that the write will reach.
    pub fn fence_for<'a>(&mut self, topics: impl Iterator<Item = &'a str> + Clone) -> Option<Fence> {
        let is_written = |name: &str| topics.clone().any(|topic| topic == name);
        let is_related = |waiting: &Waiting| match waiting {
            Waiting::Run(work) => work.run.names().any(|name| is_written(name) || self.hub.intake.may_store(name)),
            Waiting::Rest(..) | Waiting::Post(..) => true,
            Waiting::Credit(_) | Waiting::Barrier(_) | Waiting::Behind(_) => false,
        };

        // A slow subscriber of another topic must not delay the write.
        let is_undelivered = self.waiting.iter().rev().any(is_related)
            || self.delivery.blocked_slice().is_some_and(|slice| slice.run().names().any(is_written))
            || topics.clone().any(|topic| self.delivery.has_parked_on(topic))
            || self.delivery.workers_pending();
        if !is_undelivered && self.spans.is_empty() {
            return None;
        }

        let (fence, post) = Fence::with_post();
        match is_undelivered {
            true => self.put(post),
            false => self.spans.put(post),
        }
        Some(fence)
    }

    /// Whether some runs are not in their subscribers' queues yet.
    pub fn has_undelivered(&self) -> bool {
        self.is_blocked() || self.delivery.has_parked() || self.delivery.workers_pending()
    }

    /// Like [`Self::has_undelivered`], but it takes no lock, and so is `true` once a delivery worker was used.
    #[inline]
    pub(crate) fn may_have_undelivered(&self) -> bool {
        self.is_blocked() || self.delivery.has_parked() || self.delivery.has_used_workers()
    }

    /// Keeps a post until all runs so far are queued for their subscribers, and stored.
    pub fn put(&mut self, post: Post) {
        if self.is_blocked() || self.delivery.workers_pending() {
            self.waiting.push_back(Waiting::Post(post));
        } else {
            self.put_behind_parked(post);
        }
    }

    pub(super) fn put_behind_parked(&mut self, post: Post) {
        match self.delivery.has_parked() {
            true => self.late_posts.push_back((self.delivery.parked_runs(), post)),
            false => self.spans.put(post),
        }
    }

    pub(super) fn pass_late_posts(&mut self) {
        while self.late_posts.front().is_some_and(|(runs, _)| !self.delivery.has_parked_any_of(*runs))
            && let Some((_, post)) = self.late_posts.pop_front()
        {
            self.spans.put(post);
        }
    }

    /// Blocks the runs that are submitted from now on, until the fence of another publisher is passed.
    pub fn wait_behind(&mut self, fence: Fence) {
        let (passed, woken) = (fence.passed(), self.woken());
        tokio::spawn(async move {
            passed.await;
            woken.notify_one();
        });
        self.waiting.push_back(Waiting::Behind(fence));
    }
}
