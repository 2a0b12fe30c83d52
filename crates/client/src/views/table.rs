//! The views of a client, by the numbers that they have at the node.

use std::sync::Arc;
use std::time::Duration;

use sinew_connection::clock;
use sinew_wire::view::ViewEvent;
use sinew_wire::{Cause, Control, Refusal};

use crate::error::services::WatchError;
use crate::standing::next_number;
use crate::state::{Shared, State};
use crate::views::shared::SharedView;

/// The least pause before asking a full node again. A random part is added, because many clients are waiting.
const FULL_DELAY: Duration = Duration::from_secs(1);

impl Shared {
    /// Fails if the node breaks the protocol.
    pub(crate) fn on_view_events(&self, number: u32, events: Vec<ViewEvent>) -> Result<(), String> {
        let Some(view) = self.state.lock().views.get(&number).cloned() else { return Ok(()) };
        let now = clock::now();

        let has_ended = view.update(|copy| {
            copy.entries.expire(now);
            for event in events {
                if copy.ended.is_none() {
                    copy.apply(event, now)?;
                }
            }
            Ok::<_, String>(copy.ended.is_some())
        });
        if has_ended? {
            self.with(|state| state.remove_view(&view));
        }
        Ok(())
    }

    pub(crate) fn on_view_ended(self: &Arc<Self>, number: u32, refusal: Refusal) {
        self.with(|state| {
            let Some(view) = state.views.remove(&number) else { return };
            if matches!(refusal, Refusal::Unavailable(_)) {
                view.update(|copy| {
                    copy.suspend(clock::now());
                    copy.may_be_denied |= refusal.cause() == Some(Cause::PermissionsChanged);
                });
                state.add_view(&view);
            } else if matches!(refusal, Refusal::Limit { .. }) && view.copy.lock().is_open {
                // The view keeps its place, so that the next link opens it too.
                state.views.insert(number, view);
                self.reopen_later(number, state.link);
            } else {
                view.update(|copy| copy.end(WatchError::Refused(refusal)));
            }
        });
    }

    /// Asks a full node for a view again, unless the view is closed or the link has ended by then.
    fn reopen_later(self: &Arc<Self>, number: u32, link: u64) {
        let shared = Arc::downgrade(self);
        tokio::spawn(async move {
            tokio::time::sleep(FULL_DELAY.mul_f64(1.0 + rand::random::<f64>())).await;

            shared.upgrade()?.with(|state| {
                let view = state.views.get(&number).filter(|_| state.link == link)?;
                let open = view.begin(number);
                state.send_if_up(&open);
                Some(())
            })
        });
    }
}

impl State {
    /// The view gets a new number each time, so that late events of its previous run are ignored.
    pub(crate) fn add_view(&mut self, view: &Arc<SharedView>) {
        let number = next_number(&mut self.last_view, |number| self.views.contains_key(number));
        self.views.insert(number, Arc::clone(view));
        self.send_if_up(&view.begin(number));
    }

    pub(crate) fn remove_view(&mut self, view: &Arc<SharedView>) {
        let number = self.views.extract_if(|_, other| Arc::ptr_eq(view, other)).next().map(|(number, _)| number);
        if let Some(view) = number {
            self.send_if_up(&Control::CloseView { view });
        }
    }
}
