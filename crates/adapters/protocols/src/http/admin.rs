//! The paths for operators: clients, denials and the statistics of the realm.

use axum::http::StatusCode;
use axum::response::Response;
use serde_json::{Value, json};
use sinew_access::{Operation, Permit, Target};
use sinew_connection::End;
use sinew_observe::{View, Viewers};
use sinew_survey::Survey;
use sinew_survey::question::{Question, Rows};

use super::asked::{Asked, number};
use super::error::{HttpError, done, ok};
use super::events::unbuffered;
use crate::connection::Remote;
use crate::session::ClientSession;

/// Where no list is enforced, other hosts get only what a line grants them: the admin server asks them for its token.
pub(super) fn is_admin(permit: &Permit, remote: Remote) -> bool {
    let is_local = remote.address.ip().to_canonical().is_loopback();
    let is_granted = !permit.is_unrestricted() && permit.permissions().grants(Operation::Admin, Target::REALM);
    is_granted || is_local && !permit.is_enforced()
}

pub(super) fn refusal(permit: &Permit) -> HttpError {
    let reason = permit.authorize(Operation::Admin, Target::REALM).err().map(|denied| denied.0);
    let otherwise = || "from another host this needs a login of the access list with manage for $admin".to_owned();
    HttpError(StatusCode::FORBIDDEN, reason.unwrap_or_else(otherwise))
}

pub(super) async fn clients(survey: &Survey, asked: Asked) -> Result<Response, HttpError> {
    let (text, limit) = (asked.parameters.text("q").unwrap_or_default().to_owned(), asked.parameters.limit()?);
    let backlog = |row: &Value| [&row["missed"], &row["queued"]].map(Value::as_u64);
    let question = Question::Clients { text, limit };
    Ok(of_all_nodes(survey, "clients", question, limit, |a, b| backlog(b).cmp(&backlog(a))).await)
}

pub(super) async fn denials(survey: &Survey, asked: Asked) -> Result<Response, HttpError> {
    let limit = asked.parameters.limit()?;
    let newest_first = |a: &Value, b: &Value| b["last"].as_str().cmp(&a["last"].as_str());
    Ok(of_all_nodes(survey, "denials", Question::Denials { limit }, limit, newest_first).await)
}

async fn of_all_nodes(
    survey: &Survey,
    name: &str,
    question: Question,
    limit: usize,
    order: impl Fn(&Value, &Value) -> std::cmp::Ordering,
) -> Response {
    let answers = survey.ask::<Rows>(survey.members(), &question).await;
    let (mut all, mut total) = (Vec::new(), 0_usize);
    for (node, rows) in answers.given {
        total = total.saturating_add(rows.total);
        all.extend(rows.rows.into_iter().filter(Value::is_object).map(|mut row| {
            (row["node"], row["node_name"]) = (node.id.to_string().into(), node.name.as_str().into());
            row
        }));
    }
    all.sort_by(order);
    all.truncate(limit);
    ok(&json!({ name: all, "total": total, "missing": answers.missing }))
}

pub(super) async fn disconnect(survey: &Survey, asked: Asked) -> Result<Response, HttpError> {
    let (node, session, mut members) = (asked.name, number(&asked.second)?, survey.members());
    members.retain(|member| member.name == node || member.id.to_string() == node);
    if members.len() > 1 {
        return Err(HttpError(StatusCode::CONFLICT, format!("several nodes have the name {node}: use the id")));
    }
    let answers = survey.ask::<bool>(members, &Question::Disconnect { session }).await;
    match answers.given.first() {
        Some((_, true)) => Ok(done()),
        None if !answers.missing.is_empty() => {
            Err(HttpError(StatusCode::SERVICE_UNAVAILABLE, format!("{node} does not answer")))
        }
        _ => Err(HttpError(StatusCode::NOT_FOUND, format!("there is no client {session} on a node {node}"))),
    }
}

pub(super) fn live(
    mut session: ClientSession,
    remote: Remote,
    viewers: &Viewers,
    asked: &Asked,
) -> Result<Response, HttpError> {
    let admission = session.admission().clone();
    let stopped = async move {
        let permission_lost = async {
            while let (seen, true) = (admission.permit().generation(), is_admin(admission.permit(), remote)) {
                admission.changed(seen).await;
            }
        };
        tokio::select! {
            reason = session.closed() => session.ended(&End::Closed(reason)),
            () = permission_lost => {}
        }
    };
    let full = || HttpError(StatusCode::SERVICE_UNAVAILABLE, format!("the node has {} viewers already", viewers.max()));
    viewers.respond(asked.request.headers(), stopped, || {}).map(unbuffered).ok_or_else(full)
}

pub(super) async fn history(view: View) -> Result<Response, HttpError> {
    Ok(ok(&tokio::task::spawn_blocking(move || view()).await.map_err(|_| HttpError::draining())?))
}
