//! Sets and shows which requests a stream answers.

use sinew_wire::stream::{Rejection, Replies, Response, StreamKind};

use crate::state::State;

impl State {
    /// The value that applies to a stream.
    pub fn replies(&self, name: &str) -> Result<Response, Rejection> {
        let stream = self.named(name)?;
        Ok(Response::Replies(Box::new(stream.config.clone()), stream.catalog_row().replies(stream.replies)))
    }

    pub(crate) fn set_replies(&mut self, name: &str, replies: Replies) -> Result<(), Rejection> {
        let stream = self.named(name)?;
        if stream.config.kind == StreamKind::Bucket && replies != Replies::Always {
            return Err(Rejection::Invalid("a bucket always replies".to_owned()));
        }
        if stream.catalog_row().replies(Some(replies)) != replies {
            return Err(Rejection::Conflict(format!("{name} never replies while it has no-ack; --ack ends that")));
        }

        self.edit(stream.id).0.replies = Some(replies);
        self.topics_changed = true;
        Ok(())
    }
}
