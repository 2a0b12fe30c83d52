//! Fetches several pages with one request, so that the node sends the next while the application takes the first.
//!
//! This is only a shortcut. After any trouble the reader asks for a single page, which retries and reports errors.

use bytes::Bytes;
use sinew_wire::stream::Response;
use tokio::sync::mpsc;

/// The pages of one request.
pub(super) const PAGES: u8 = 4;

/// The reader's end of a request.
#[derive(Debug)]
pub(super) struct Pages {
    responses: mpsc::Receiver<(Response, Bytes)>,
    left: u8,
}

/// The connection's end of a request.
#[derive(Debug)]
pub(super) struct PageSender {
    responses: mpsc::Sender<(Response, Bytes)>,
    left: u8,
}

pub(super) fn channel() -> (PageSender, Pages) {
    let (sender, receiver) = mpsc::channel(PAGES.into());
    (PageSender { responses: sender, left: PAGES }, Pages { responses: receiver, left: PAGES })
}

impl Pages {
    /// The next page, or `None` if no more will come. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<(Response, Bytes)> {
        let page = self.responses.recv().await?;
        self.left -= 1;
        Some(page)
    }

    pub(super) const fn are_taken(&self) -> bool {
        self.left == 0
    }
}

impl PageSender {
    /// Passes a page on. Returns itself if another may follow.
    pub(super) fn send(mut self, response: Response, entries: Bytes) -> Option<Self> {
        let Response::Page(page) = &response else { return None };
        self.left = if page.at_end { 0 } else { self.left - 1 };
        self.responses.try_send((response, entries)).ok()?;
        (self.left > 0).then_some(self)
    }
}

#[cfg(test)]
mod tests {
    use sinew_wire::stream::Page;

    use super::*;

    #[test]
    fn pages_end_with_their_number_the_stream_or_any_other_response() {
        let page = |at_end| Response::Page(Page { at_end, ..Page::default() });
        for (responses, passed_on) in [
            (vec![page(false); 9], PAGES.into()),
            (vec![page(false), page(true), page(false)], 2),
            (vec![page(false), Response::unavailable("full"), page(false)], 1),
            (vec![Response::Done, page(false)], 0),
        ] {
            let (sender, pages) = channel();
            let open = responses.into_iter().try_fold(sender, |sender, response| sender.send(response, Bytes::new()));
            assert!(open.is_none());
            assert_eq!(pages.responses.len(), passed_on);
        }
    }
}
