//! `GET /topics` and `GET /peek`: looking at topics without subscribing.

use std::sync::Arc;
use std::time::Instant;

use axum::response::Response;
use hashbrown::HashSet;
use serde_json::{Value, json};
use sinew_access::{Permit, Verb};
use sinew_pubsub::PubSub;
use sinew_survey::index::{Page, Row};
use sinew_survey::question::{Last, Question};
use sinew_survey::{Survey, shown};
use sinew_topic::{Pattern, Topic};

use super::asked::{Asked, pattern};
use super::error::{HttpError, ok};

/// Topics in one peek, and the most bytes of each payload if there are several.
const MAX_PEEKED: usize = 200;
const MAX_PREVIEW: usize = 4 << 10;

pub(super) async fn list(
    survey: &Survey,
    pubsub: &PubSub,
    permit: &Permit,
    asked: Asked,
) -> Result<Response, HttpError> {
    let [under, text, after] =
        ["under", "q", "after"].map(|name| asked.parameters.text(name).unwrap_or_default().to_owned());
    if !text.is_empty() {
        asked.parameters.refuse(&["under"], "a search covers all topics")?;
    }
    let (limit, permit, permissions) = (asked.parameters.limit()?, permit.clone(), permit.permissions());
    // A client that may read nothing must not make the nodes record.
    if permissions.is_enforced() && permissions.allowed(Verb::Subscribe).next().is_none() {
        return Ok(ok(&json!({ "rows": [], "next": null, "topics": 0, "full": false, "missing": [] })));
    }
    let missing = survey.topics().update().await;
    let pubsub = pubsub.clone();
    let surveyed = Arc::clone(survey.topics());
    let read = survey.topics().with_index(move |index| {
        let (is_visible, now) = (|topic: &str| permit.may(Verb::Subscribe, topic), Instant::now());
        let Page { rows, has_more, topics } = match text.as_str() {
            "" => index.children(&under, &after, limit, is_visible, now),
            text => {
                let fits = filter(text);
                index.search(&after, limit, |topic| fits(topic) && is_visible(topic), now)
            }
        };
        let next = rows.last().filter(|_| has_more).map(|row| row.name.clone());
        let with_listeners = |row: Row| {
            let listeners = Topic::parse(&row.name).ok().filter(|_| row.is_topic).map(|topic| pubsub.listeners(&topic));
            let views = row.is_topic.then(|| surveyed.views_of(&row.name));
            let mut row = json!(row);
            row["views"] = views.into();
            row["listeners"] = listeners.into();
            row
        };
        let rows: Value = rows.into_iter().map(with_listeners).collect();
        json!({ "rows": rows, "next": next, "topics": topics, "full": index.is_full(), "missing": missing })
    });
    Ok(ok(&read.await.ok_or_else(HttpError::draining)?))
}

/// A text with wildcards is a pattern. Any other is a part of the name, in either case.
fn filter(text: &str) -> impl Fn(&str) -> bool {
    let (pattern, part) =
        (Pattern::parse(&pattern(text)).ok().filter(|pattern| !pattern.is_literal()), text.to_lowercase());
    move |topic| pattern.as_ref().map_or_else(|| topic.to_lowercase().contains(&part), |pattern| pattern.matches(topic))
}

pub(super) async fn peek(
    survey: &Survey,
    pubsub: &PubSub,
    permit: &Permit,
    asked: Asked,
) -> Result<Response, HttpError> {
    let names: Vec<String> = asked.parameters.all("topic").map(str::to_owned).collect();
    if !(1..=MAX_PEEKED).contains(&names.len()) {
        return Err(HttpError::bad_request(format!("name 1 to {MAX_PEEKED} topics, like topic=a.b&topic=a.c")));
    }
    let mut topics = Vec::new();
    for name in &names {
        topics.push(Topic::parse(name).map_err(|error| HttpError::bad_request(format!("topic {name:?}: {error}")))?);
        permit.check(Verb::Subscribe, name).map_err(sinew_wire::Refusal::from)?;
    }
    let mut preview = asked.parameters.preview()?;
    if names.len() > 1 {
        preview = Some(preview.unwrap_or(MAX_PREVIEW).min(MAX_PREVIEW));
    }
    let (mut missing, wanted) = (survey.topics().update().await, names.clone());
    let nodes = survey
        .topics()
        .with_index(move |index| wanted.iter().flat_map(|topic| index.publishing(topic)).collect::<HashSet<_>>());
    let (nodes, mut members) = (nodes.await.ok_or_else(HttpError::draining)?, survey.members());
    members.retain(|member| nodes.contains(&member.id) && !missing.contains(&member.name));
    let answers = survey.ask::<Vec<Last>>(members, &Question::Values { topics: names, preview }).await;
    missing.extend(answers.missing);

    let value = |topic: &Topic| {
        let seen = answers.given.iter().flat_map(|(node, all)| all.iter().map(move |last| (node, last)));
        let newest = seen.filter(|(_, last)| last.topic == topic.as_str()).min_by_key(|(_, last)| last.age_ms);
        let retained = pubsub.retained_value(topic, Instant::now());
        json!({
            "topic": topic.as_str(),
            "listeners": pubsub.listeners(topic),
            "views": survey.topics().views_of(topic.as_str()),
            "last": newest.map(|(_, last)| &last.message),
            "age_ms": newest.map(|(_, last)| last.age_ms),
            "node": newest.map(|(node, _)| &node.name),
            "retained": retained.and_then(|value| shown::last(topic.as_str(), &value, true, preview)),
        })
    };
    Ok(ok(&json!({ "values": topics.iter().map(value).collect::<Value>(), "missing": missing })))
}
