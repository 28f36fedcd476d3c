//! `/group/<id>` of the administration port: who belongs to a group, and changing that; `/placement`: what
//! groups and nodes there are and who owns what, and changing that; `/map`: the shard map.
//!
//! ```text
//! GET, POST ──▶ connection's task ──inbox──▶ core 0 ──mesh──▶ home core of the group: its reactor
//!                      ◀──────────────────────────────────────── answer, by ticket
//! ```
//!
//! | path | method | body | answer |
//! |---|---|---|---|
//! | `/group/<id>` | GET | | the members, as the leader sees them |
//! | `/group/<id>` | POST | an operation: `{"operation":"add","node":4}` | the same, the operation having begun |
//! | `/placement` | GET | | the newest map, as the shard master has it |
//! | `/placement` | POST | an operation: `{"operation":"join","groups":2}` | the same, in the epoch that it began |
//! | `/map` | GET | | the map that this node goes by, as it is kept: `schema/map-file.md` |
//! | `/map?json` | GET | | the same as JSON |
//!
//! A refusal is a JSON object with `reason`, `message` and `remedy`; its code says whether asking
//! again may help (503), or not (400, 404, 409).

use hyper::body::Bytes;
use hyper::{Method, Request, StatusCode};
use sunstar_base::GroupId;
use sunstar_reactor::{AdminOutcome, GroupOperation, PlacementOperation};

use super::http::{Answer, body_of, bytes, json, respond, text};
use super::query::{Author, Inbox, Query, query};

/// Answers a request to `/group/<name>`.
pub(super) async fn group(name: &str, request: Request<Bytes>, inbox: &Inbox) -> Answer {
    let Ok(group) = name.parse::<GroupId>() else {
        return text(StatusCode::NOT_FOUND, format!("`{name}` is no group: try /group/1\n"));
    };
    let operation = match *request.method() {
        Method::GET => GroupOperation::Members {},
        Method::POST => match body_of::<GroupOperation>(&request, "operation") {
            Ok(operation) => operation,
            Err(cause) => return text(StatusCode::BAD_REQUEST, cause),
        },
        _ => return text(StatusCode::METHOD_NOT_ALLOWED, "GET or POST\n"),
    };
    let author = (operation != GroupOperation::Members {}).then(|| Author::of(&request));
    let answered = query(inbox, move |asker| Query::Group { group, operation, author, asker });
    match answered.await {
        Some(AdminOutcome::Group(answer)) => respond(&answer),
        _ => text(StatusCode::GATEWAY_TIMEOUT, "the group's leader does not answer\n"),
    }
}

/// Answers a request to `/placement`.
pub(super) async fn placement(request: Request<Bytes>, inbox: &Inbox) -> Answer {
    let operation = match *request.method() {
        Method::GET => PlacementOperation::Query { epoch: None },
        Method::POST => match body_of::<PlacementOperation>(&request, "operation") {
            Ok(operation) => operation,
            Err(cause) => return text(StatusCode::BAD_REQUEST, cause),
        },
        _ => return text(StatusCode::METHOD_NOT_ALLOWED, "GET or POST\n"),
    };
    let answered =
        query(inbox, move |asker| Query::Master { operation, author: Author::of(&request), asker });
    match answered.await {
        Some(AdminOutcome::Placement(answer)) => respond(&answer),
        _ => text(StatusCode::GATEWAY_TIMEOUT, "the shard master does not answer\n"),
    }
}

/// Answers a request to `/map`.
pub(super) async fn map(format: Option<&str>, inbox: &Inbox) -> Answer {
    let answered = query(inbox, Query::Map);
    let Some(kept) = answered.await else {
        return text(StatusCode::SERVICE_UNAVAILABLE, "core 0 does not answer\n");
    };
    if format == Some("json") {
        return json(StatusCode::OK, Some(&kept.to_json()));
    }
    bytes(kept.encode())
}
