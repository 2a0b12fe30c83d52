//! The load of the procedures in the whole realm, as JSON and as metrics.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use sinew_observe::Readings;
use sinew_observe::api::{Load, Loads};

use crate::links::Member;

/// The most procedures that the gauges name. The least busy ones are summed up as [`OTHERS`].
const MAX_LABELS: usize = 256;

/// No procedure can have this name.
const OTHERS: &str = "*";

/// What each node has reported about its part of the load.
#[derive(Debug)]
pub(crate) struct RealmLoad {
    parts: Vec<(Member, BTreeMap<String, Load>)>,
    /// The names of the nodes whose parts are unknown.
    missing: Vec<String>,
}

impl RealmLoad {
    pub(crate) const fn new(parts: Vec<(Member, BTreeMap<String, Load>)>, missing: Vec<String>) -> Self {
        Self { parts, missing }
    }

    pub(crate) fn add_missing(&mut self, name: String) {
        if !self.missing.contains(&name) {
            self.missing.push(name);
        }
    }

    /// The sums by procedure, and the names of the nodes that they lack.
    pub(crate) fn into_sums(self) -> (BTreeMap<String, Load>, Vec<String>) {
        (self.sums(), self.missing)
    }

    pub(crate) fn into_json(self) -> Value {
        let (sums, missing) = self.into_sums();
        json!(Loads { procedures: Some(sums), missing: Some(missing) })
    }

    /// The names differ from those of a node's own metrics, so that no sum over all targets counts a call twice.
    pub(crate) fn export(&self, page: &Readings) {
        let busiest = self.busiest();
        let gauge = |name, help, value: fn(&Load) -> u64| {
            let rows: Vec<_> = busiest.iter().map(|(procedure, load)| ([procedure.clone()], value(load))).collect();
            page.gauges_by(name, help, ["procedure"], move || rows.clone());
        };
        gauge("realm_procedure_running_calls", "Calls that the realm's providers are running", |load| load.running);
        gauge("realm_procedure_free_slots", "Further calls that the realm's providers could start", |load| load.free);
        gauge("realm_procedure_waiting_calls", "Calls that wait for a slot or a provider", |load| load.waiting);

        let rows = self.unserved();
        let help = "Calls that found no provider, by the node of their caller";
        page.counters_by("realm_procedure_no_provider", help, ["procedure", "node"], move || rows.clone());

        let count = self.missing.len() as u64;
        page.gauge("realm_missing_nodes", "Nodes that the figures of this page lack", move || count);

        // Two nodes may have one name, and two series may not.
        let names: BTreeSet<_> = self.missing.iter().cloned().collect();
        let rows = move || names.iter().map(|name| ([name.clone()], 1)).collect();
        page.gauges_by("realm_node_missing", "1 for each node that the figures of this page lack", ["name"], rows);
    }

    fn sums(&self) -> BTreeMap<String, Load> {
        let mut sums: BTreeMap<String, Load> = BTreeMap::new();
        for (name, part) in self.parts.iter().flat_map(|(_, loads)| loads) {
            let sum = sums.entry(name.clone()).or_default();
            *sum = add(*sum, *part);
        }
        sums
    }

    /// All gauges name the same procedures, so that a query can add them.
    fn busiest(&self) -> Vec<(String, Load)> {
        let mut sums: Vec<_> = self.sums().into_iter().collect();
        sums.sort_by_key(|(_, load)| Reverse((load.running.saturating_add(load.waiting), load.free)));

        let others = sums.split_off(sums.len().min(MAX_LABELS));
        sums.extend(others.into_iter().map(|(_, load)| load).reduce(add).map(|sum| (OTHERS.to_owned(), sum)));
        sums
    }

    /// A sum would fall whenever a node leaves, and Prometheus would take what remains for new calls.
    fn unserved(&self) -> Vec<([String; 2], u64)> {
        let mut rows = Vec::new();
        for (member, loads) in &self.parts {
            let counted = loads.iter().filter(|(_, load)| load.no_provider > 0).take(MAX_LABELS);
            rows.extend(counted.map(|(name, load)| ([name.clone(), member.id.to_string()], load.no_provider)));
        }
        rows
    }
}

const fn add(one: Load, other: Load) -> Load {
    Load {
        running: one.running.saturating_add(other.running),
        free: one.free.saturating_add(other.free),
        waiting: one.waiting.saturating_add(other.waiting),
        no_provider: one.no_provider.saturating_add(other.no_provider),
    }
}

#[cfg(test)]
mod tests {
    use sinew_observe::{Registry, encode};
    use sinew_wire::PeerId;

    use super::*;

    #[test]
    fn the_gauges_name_the_busiest_procedures_and_lose_no_call() {
        let part = |node| {
            let loads = (0..300).map(|n| (format!("p{n}"), Load { waiting: n, ..Load::default() }));
            (Member { id: PeerId::from_public_key([node; 32]), name: "worker".to_owned() }, loads.collect())
        };
        let mut registry = Registry::default();
        RealmLoad::new(vec![part(1), part(2)], vec!["twin".to_owned(); 2]).export(&Readings::new(&mut registry));

        let text = encode(&registry);
        let waiting: Vec<_> =
            text.lines().filter_map(|line| line.strip_prefix("sinew_realm_procedure_waiting_calls")).collect();
        assert_eq!(waiting.len(), MAX_LABELS + 1);
        assert_eq!([waiting[0], waiting[MAX_LABELS]], [r#"{procedure="p299"} 598"#, r#"{procedure="*"} 1892"#]);
        assert!(text.contains("sinew_realm_missing_nodes 2\n") && text.matches("twin").count() == 1, "{text}");
    }
}
