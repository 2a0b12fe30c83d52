//! Asks all nodes what only each of them knows: its topics and their last messages, its clients, its denials, and its
//! calls to the providers of a service. The node that asks checks the client's permissions.
//!
//! Every node answers, also one that serves no console itself.

mod answer;
pub mod index;
pub mod json;
mod links;
mod load;
pub mod question;
pub mod shown;
mod topics;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use serde::de::DeserializeOwned;
use sinew_observe::api::Load;
use sinew_observe::{Readings, Route};
use sinew_peers::Gateway;
use sinew_services::find::Discovery;
use sinew_wire::PeerId;
use tokio::runtime::Handle;

use self::answer::Answerer;
use self::links::Links;
pub use self::links::Member;
use self::load::RealmLoad;
use self::question::Question;
pub use self::topics::Topics;

/// How often the node frees what nobody has asked for in a while.
const TIDY_INTERVAL: Duration = Duration::from_secs(10);

/// How long a node has for an answer that a client waits for.
const PATIENCE: Duration = Duration::from_secs(2);

/// A node's part in the surveys of its realm, until its [`Gateway`] drains. Clones share it.
#[derive(Debug, Clone)]
pub struct Survey {
    links: Arc<Links>,
    topics: Arc<Topics>,
    discovery: Discovery,
}

/// The answers to one question.
#[derive(Debug)]
pub struct Answers<T> {
    pub given: Vec<(Member, T)>,
    /// The names of the nodes that are silent.
    pub missing: Vec<String>,
}

impl Survey {
    /// Starts answering other nodes. `name` is this node's. Needs a tokio runtime.
    pub fn start(gateway: &Gateway, node: PeerId, name: String) -> Self {
        let answerer = Arc::new(Answerer::new(gateway.clone()));
        let links = Arc::new(Links::new(Member { id: node, name }, gateway.services().mesh, Arc::clone(&answerer)));
        links.serve(gateway.draining());
        let topics = Arc::new(Topics::new(Arc::clone(&links), gateway.services().pubsub));
        let survey = Self { links, topics, discovery: gateway.services().discovery };
        let this = survey.clone();
        tokio::spawn(gateway.draining().run_until_cancelled_owned(async move {
            loop {
                tokio::time::sleep(TIDY_INTERVAL).await;
                answerer.tidy().await;
                this.links.tidy();
                this.topics.tidy().await;
            }
        }));
        survey
    }

    /// Registers the metrics.
    pub fn export(&self, readings: &Readings) {
        let topics = Arc::clone(&self.topics);
        let help = "Times that a topic was left out of the full listing of topics";
        readings.counter("topics_unlisted", help, move || topics.unlisted());
    }

    /// The admin routes with the load of each procedure in the realm, as JSON and as metrics.
    pub fn load_routes(&self) -> [Route; 2] {
        let survey = self.clone();
        let load = move || Handle::current().block_on(survey.load());
        let for_metrics = load.clone();
        [
            Route::with_query("/api/v1/load", move |_| Ok(load().into_json())),
            Route::metrics("/metrics/realm", move |page| for_metrics().export(page)),
        ]
    }

    async fn load(&self) -> RealmLoad {
        let unlisted = self.discovery.unlisted_nodes().await;
        let mut load = self.ask_for_load().await;

        // A node that has failed is not asked any more, but its providers may still be running.
        let members = self.members();
        for node in unlisted {
            let member = members.iter().find(|member| member.id == node);
            load.add_missing(member.map_or_else(|| node.short().to_string(), |member| member.name.clone()));
        }
        load
    }

    /// The load of each procedure, summed over the realm, and the names of the nodes that the sums lack.
    pub async fn loads(&self) -> (BTreeMap<String, Load>, Vec<String>) {
        self.ask_for_load().await.into_sums()
    }

    async fn ask_for_load(&self) -> RealmLoad {
        let Answers { given, missing } = self.ask(self.members(), &Question::Load).await;
        RealmLoad::new(given, missing)
    }

    /// The topics of all nodes.
    pub const fn topics(&self) -> &Arc<Topics> {
        &self.topics
    }

    /// This node first.
    pub fn members(&self) -> Vec<Member> {
        self.links.members()
    }

    pub async fn ask<T: DeserializeOwned + Send + 'static>(
        &self,
        members: Vec<Member>,
        question: &Question,
    ) -> Answers<T> {
        let results = join_all(members.iter().map(|member| self.links.ask(member.id, question, PATIENCE))).await;
        let mut answers = Answers { given: Vec::new(), missing: Vec::new() };
        for (member, result) in members.into_iter().zip(results) {
            match result {
                Some(answer) => answers.given.push((member, answer)),
                None => answers.missing.push(member.name),
            }
        }
        answers
    }
}
