//! A node without the feature `protocols`. It has no such listener, because validation refuses their settings, and it
//! does not open the file of the MQTT sessions.

#![expect(clippy::unused_async, reason = "the signatures are those of the module with the feature")]

use std::sync::Arc;

use sinew_core::Budget;
use sinew_link::{Identity, ListenAddress};
use sinew_observe::{Readings, Route};
use sinew_peers::{Gateway, OnLeaf};
use sinew_survey::Survey;

use crate::handles::Handles;
use crate::health::Tasks;
use crate::realm::Realm;
use crate::{Settings, StartError, StorageError};

#[derive(Debug)]
pub(crate) struct Protocols;

pub(crate) type ProtocolListeners = Protocols;
pub(crate) type ProtocolServer = Protocols;

impl Protocols {
    pub(crate) async fn bind(_: &Settings, _: &Identity) -> Result<Self, StartError> {
        Ok(Self)
    }

    pub(crate) fn console(&self) -> Option<String> {
        None
    }

    pub(crate) async fn open(
        self,
        _: &Settings,
        _: &Gateway,
        _: &Realm,
        _: &Arc<Budget>,
    ) -> Result<Self, StorageError> {
        Ok(self)
    }

    pub(crate) fn addresses(&self) -> Vec<ListenAddress> {
        Vec::new()
    }

    pub(crate) fn serve(
        self,
        _: &Arc<Handles>,
        _: Survey,
        _: OnLeaf,
        _: &Readings,
        _: &mut Tasks,
    ) -> (Self, Vec<Route>) {
        (self, Vec::new())
    }

    pub(crate) async fn finish_requests(&self) {}
}
