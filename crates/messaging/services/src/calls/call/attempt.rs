//! One attempt to execute a call.

use std::sync::Arc;
use std::time::Instant;

use sinew_observe::CallSeries;
use sinew_wire::PeerId;
use sinew_wire::call::Status;

use crate::calls::id::Attempt;
use crate::calls::link::CallLink;
use crate::calls::procedure::Procedure;
use crate::calls::provider::LocalProvider;
use crate::choice::Pick;

/// What an attempt holds. A call hands it out when the attempt is over, for the router to release.
#[derive(Debug)]
pub(crate) struct AttemptState {
    pub(crate) id: Attempt,
    pub(crate) stage: Stage,
    /// Whether a task is writing the request to its link right now. Nothing else may go there until that is done.
    pub(crate) is_writing: bool,
    /// When the latest request was dispatched.
    pub(crate) sent: Instant,
    /// The instance that this node has chosen.
    pub(crate) pick: Option<Pick>,
    /// Counts the calls to the version of the most recent provider.
    pub(crate) series: Option<Arc<CallSeries>>,
    /// The chosen provider, as an encoded [`sinew_wire::call::Answerer`].
    pub(crate) answerer: Option<Arc<[u8]>>,
}

/// How far an attempt has come.
#[derive(Debug, Clone)]
pub(crate) enum Stage {
    /// A task is choosing its next stage right now.
    Routing,
    /// Waiting until the caller is within its quota `rate` again.
    Paced,
    /// Waiting for a lookup of the providers.
    Resolving(Arc<Procedure>),
    /// Waiting for a link to `node`, which has the instance `target`.
    AwaitingLink { node: PeerId, target: u64 },
    /// In the queue of a local provider.
    Queued { instance: Arc<LocalProvider>, ticket: u64 },
    /// Dispatched to a local provider.
    AtProvider(Arc<LocalProvider>),
    /// Dispatched to another node. An inquiry takes no slot, so it also has this stage at a local provider.
    AtNode(Arc<CallLink>),
    /// Waiting for its child calls, or for the result of an identical call.
    Parent,
    /// Waiting for a provider to appear or become reachable. Fails with `status` when its timer fires.
    AwaitingProvider { procedure: Arc<Procedure>, ticket: u64, status: Status },
}

impl AttemptState {
    pub(super) const fn new(id: Attempt, sent: Instant) -> Self {
        Self { id, stage: Stage::Routing, is_writing: false, sent, pick: None, series: None, answerer: None }
    }
}

impl Stage {
    /// The link that the attempt was dispatched on.
    pub(crate) fn link(&self) -> Option<&Arc<CallLink>> {
        match self {
            Self::AtProvider(instance) => Some(&instance.link),
            Self::AtNode(link) => Some(link),
            _ => None,
        }
    }

    pub(crate) fn is_at(&self, link: &CallLink) -> bool {
        self.link().is_some_and(|at| at.id == link.id)
    }

    pub(crate) const fn is_dispatched(&self) -> bool {
        matches!(self, Self::AtProvider(_) | Self::AtNode(_))
    }
}
