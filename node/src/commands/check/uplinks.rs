//! What is wrong with the links to other realms.

use super::report::{Finding, State};
use super::samples::Samples;

/// The node's own uplink. An absent leaf is no fault of its hub.
pub(super) fn offline(samples: &Samples) -> Option<Finding> {
    let mut rows = samples.rows("sinew_uplinks", "to").zip(samples.rows("sinew_uplinks", "state"));
    let is_offline = rows.any(|((to, count), (state, _))| to == "hub" && state == "offline" && count > 0.0);
    is_offline.then(|| Finding::new("uplink", State::Warning, "the uplink is offline: see `sinew uplinks`"))
}

/// Copies of streams that fail, in a leaf or in its hub.
pub(super) fn stalled(samples: &Samples) -> Option<Finding> {
    let detail = match flagged(samples, "sinew_copy_stalled")? {
        (first, 0) => format!("the copy of {first} is stalled: see `sinew uplinks`"),
        (first, others) => format!("the copies of {first} and {others} more are stalled: see `sinew uplinks`"),
    };
    Some(Finding::new("copies", State::Warning, detail))
}

/// Copies that have found a loss in the last hour.
pub(super) fn lossy(samples: &Samples) -> Option<Finding> {
    let copies = match flagged(samples, "sinew_copy_lossy")? {
        (first, 0) => format!("the copy of {first} has"),
        (first, others) => format!("the copies of {first} and {others} more have"),
    };
    Some(Finding::new("copy_losses", State::Warning, format!("{copies} missed messages: see `sinew uplinks`")))
}

/// Retained values that only their receiver still has.
pub(super) fn lost_retained(samples: &Samples) -> Option<Finding> {
    let links = samples.value("sinew_uplinks_with_lost_retained")?;
    let detail = "one end of an uplink has lost retained values: see `sinew uplinks`";
    (links > 0.0).then(|| Finding::new("lost_retained", State::Warning, detail))
}

/// The first copy for which a metric is not 0, and the number of others.
fn flagged(samples: &Samples, metric: &'static str) -> Option<(String, usize)> {
    let rows = samples.rows(metric, "stream").zip(samples.rows(metric, "name"));
    let mut streams = rows.filter(|((_, value), _)| *value > 0.0);
    let first = streams.next().map(|((stream, _), (link, _))| format!("{stream} (link {link})"))?;
    Some((first, streams.count()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_offline_link_to_the_hub_warns() {
        let state = |hub: &str, count: u32| {
            let leaves = "sinew_uplinks{to=\"leaf\",state=\"offline\"} 1";
            let page = format!("{leaves}\nsinew_uplinks{{to=\"hub\",state=\"{hub}\"}} {count}");
            offline(&Samples::parse(&page)).map(|finding| finding.state)
        };
        assert_eq!(state("offline", 1), Some(State::Warning));
        assert_eq!([state("offline", 0), state("up", 1), state("reconnecting", 1), state("standby", 1)], [None; 4]);
        assert!(offline(&Samples::default()).is_none());
    }

    #[test]
    fn a_stalled_copy_warns_and_is_named() {
        let found = |config: u32, log: u32| {
            let page = format!(
                "sinew_copy_stalled{{name=\"anna\",stream=\"config\"}} {config}\n\
                 sinew_copy_stalled{{name=\"anna\",stream=\"log\"}} {log}\n"
            );
            stalled(&Samples::parse(&page)).map(|finding| (finding.state, finding.detail))
        };
        let warning = |text: &str| Some((State::Warning, format!("{text} stalled: see `sinew uplinks`")));
        assert_eq!(found(0, 0), None);
        assert_eq!(found(0, 1), warning("the copy of log (link anna) is"));
        assert_eq!(found(1, 1), warning("the copies of config (link anna) and 1 more are"));
        assert!(stalled(&Samples::default()).is_none());
    }
}
