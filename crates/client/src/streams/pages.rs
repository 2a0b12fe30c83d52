//! Fetches several pages with one request, so that the node sends the next while the application takes the first.
//!
//! This is only a shortcut. After any trouble the reader asks for a single page, which retries and reports errors.

use std::time::{Duration, Instant};

use bytes::Bytes;
use sinew_connection::clock;
use sinew_wire::stream::Response;
use tokio::sync::mpsc;

/// The pages of one request, at first and far from the store.
pub(super) const PAGES: u8 = 4;
const MAX_PAGES: u8 = 16;

/// A reader that has to wait this long for a request's first page is far from the store.
const FAR: Duration = Duration::from_millis(10);

/// A request's other pages should take no longer. On a slow link they delay the client's other requests.
const REQUEST_TIME: Duration = Duration::from_secs(2);

/// The reader's end of a request.
#[derive(Debug)]
pub(super) struct Pages {
    /// The id of the request, once it is sent.
    pub(super) id: u64,
    responses: mpsc::Receiver<(Response, Bytes)>,
    count: u8,
    /// When the reader began to wait for the first page, and when it got it.
    awaited: Option<Instant>,
    begun: Option<Instant>,
    left: u8,
}

/// The connection's end of a request.
#[derive(Debug)]
pub(super) struct PageSender {
    responses: mpsc::Sender<(Response, Bytes)>,
    left: u8,
}

pub(super) fn channel(count: u8) -> (PageSender, Pages) {
    let (sender, responses) = mpsc::channel(count.into());
    (
        PageSender { responses: sender, left: count },
        Pages { id: 0, responses, count, awaited: None, begun: None, left: count },
    )
}

impl Pages {
    /// The next page, or `None` if no more will come. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<(Response, Bytes)> {
        self.awaited.get_or_insert_with(clock::now);
        let page = self.responses.recv().await?;
        self.begun.get_or_insert_with(clock::now);
        self.left -= 1;
        Some(page)
    }

    /// The number of pages to ask for after these.
    pub(super) fn next_count(&self) -> u8 {
        match self.awaited.zip(self.begun) {
            Some((awaited, begun)) if begun - awaited >= FAR => {
                let fitting = f64::from(self.count - 1) * REQUEST_TIME.div_duration_f64(clock::since(begun));
                (fitting as u8).clamp(PAGES, MAX_PAGES)
            }
            _ => PAGES,
        }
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
            let (sender, pages) = channel(PAGES);
            let open = responses.into_iter().try_fold(sender, |sender, response| sender.send(response, Bytes::new()));
            assert!(open.is_none());
            assert_eq!(pages.responses.len(), passed_on);
        }
    }
}
