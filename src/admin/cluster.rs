//! `/group/<id>` of the administration port: who belongs to a group, and changing that; `/placement`: what
//! groups and nodes there are and who owns what, and changing that; `/map`: the shard map.
//!
//! ```text
//! GET, POST ──▶ connection's task ──inbox──▶ core 0 ──mesh──▶ the group's core: its reactor
//!                      ◀──────────────────────────────────────── answer, by ticket
//! ```
//!
//! | path | method | body | answer |
//! |---|---|---|---|
//! | `/group/<id>` | GET | | the members, as the leader sees them |
//! | `/group/<id>` | POST | an operation: `{"operation":"add","node":4}` | the members once the operation has begun |
//! | `/placement` | GET | | the newest map, as the shard master has it |
//! | `/placement` | POST | an operation: `{"operation":"join","groups":2}` | the map of the epoch that the operation began |
//! | `/map` | GET | | the map that this node goes by, as it is kept: `schema/map-file.md` |
//! | `/map?json` | GET | | that map as JSON |
//!
//! A refusal is a JSON object with `reason`, `message` and `remedy`; its code says whether asking
//! again may help (503), or not (400, 404, 409).
//!
//! A change follows a question to the same leader. If that leader is dead and not yet known to be, it is the question
//! that gets lost: the change is then refused as not done, and can be sent again, instead of having an unknown outcome.

use hyper::{Method, StatusCode};
use sunstar_base::GroupId;
use sunstar_placement::{BackupEntry, CatalogueChange};
use sunstar_reactor::{AdminOutcome, GroupOperation, PlacementOperation};

use super::call::{Call, Parser};
use super::http::{Answer, bytes, json, respond, text};
use super::joiners::check_version;
use super::query::{Query, query};
use super::rights::Right;

/// The right that a POST to `/group/<id>` takes.
pub(super) fn group_right(body: &[u8]) -> Right {
    match GroupOperation::from_json(body) {
        Ok(GroupOperation::Members {}) => Right::Look,
        _ => Right::Change,
    }
}

/// The right that a POST to `/placement` takes.
pub(super) fn placement_right(body: &[u8]) -> Right {
    match PlacementOperation::from_json(body) {
        Ok(operation) if operation.is_question() => Right::Look,
        Ok(PlacementOperation::Backups {
            change:
                Some(
                    CatalogueChange::Schedule(Some(_))
                    | CatalogueChange::Note(BackupEntry { node: Some(_), .. }),
                ),
        }) => Right::BackUp,
        _ => Right::Change,
    }
}

/// Answers a request to `/group/<id>`.
pub(super) async fn group(call: &Call<'_>) -> Answer {
    let name = call.parameter;
    let Ok(group) = name.parse::<GroupId>() else {
        return text(StatusCode::NOT_FOUND, format!("`{name}` is no group: try /group/1\n"));
    };
    let operation = match operation_of(call, GroupOperation::from_json, GroupOperation::Members {})
    {
        Ok(operation) => operation,
        Err(cause) => return text(StatusCode::BAD_REQUEST, cause),
    };
    let ask = |operation, author| {
        query(call.inbox, move |asker| Query::Group { group, operation, author, asker })
    };
    let mut answer = ask(GroupOperation::Members {}, None).await;
    let is_change = operation != GroupOperation::Members {};
    if is_change && matches!(answer, Some(AdminOutcome::Group(Ok(_)))) {
        answer = ask(operation, Some(call.author.clone())).await;
    }
    match answer {
        Some(AdminOutcome::Group(answer)) => respond(&answer),
        _ => text(StatusCode::GATEWAY_TIMEOUT, "the group's leader does not answer\n"),
    }
}

/// Answers a request to `/placement`.
pub(super) async fn placement(call: &Call<'_>) -> Answer {
    let question = PlacementOperation::Query { epoch: None };
    let operation = match operation_of(call, PlacementOperation::from_json, question.clone()) {
        Ok(operation) => operation,
        Err(cause) => return text(StatusCode::BAD_REQUEST, cause),
    };
    if let PlacementOperation::AddNode { node, .. } = operation
        && let Some(in_force) = query(call.inbox, Query::Version).await
        && let refused @ Err(_) = check_version(call.request, node, in_force)
    {
        return respond(&refused);
    }
    let ask = |operation| {
        let author = call.author.clone();
        query(call.inbox, move |asker| Query::Master { operation, author, asker })
    };
    let is_change = !operation.is_question();
    let mut answer = ask(if is_change { question } else { operation.clone() }).await;
    if is_change && matches!(answer, Some(AdminOutcome::Placement(Ok(_)))) {
        answer = ask(operation).await;
    }
    match answer {
        Some(AdminOutcome::Placement(answer)) => respond(&answer),
        _ => text(StatusCode::GATEWAY_TIMEOUT, "the shard master does not answer\n"),
    }
}

/// Answers a request to `/map`.
pub(super) async fn map(call: &Call<'_>) -> Answer {
    let answered = query(call.inbox, Query::Map);
    let Some(kept) = answered.await else {
        return text(StatusCode::SERVICE_UNAVAILABLE, "core 0 does not answer\n");
    };
    if call.request.uri().query() == Some("json") {
        return json(StatusCode::OK, Some(&kept.to_json()));
    }
    bytes(kept.encode())
}

/// The operation in the body of a POST, or `question` for a GET.
fn operation_of<T>(call: &Call<'_>, parse: Parser<T>, question: T) -> Result<T, String> {
    if call.request.method() == Method::POST {
        call.body_by("operation", parse)
    } else {
        Ok(question)
    }
}
