//! The handlers of `/group/<id>` (group membership), `/placement` (groups, nodes and slot ownership) and `/map` (the
//! shard map).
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
//! | `/map` | GET | | this node's current map, in its stored format: `schema/map-file.md` |
//! | `/map?json` | GET | | that map as JSON |
//!
//! A refusal is a JSON object with `reason`, `message` and `remedy`; its code says whether asking
//! again may help (503), or not (400, 404, 409).
//!
//! Each change is preceded by a read-only query to the same leader. If that leader has failed undetected, only the
//! query is lost. The change is then rejected and can be retried, instead of having an unknown outcome.

use hyper::{Method, StatusCode};
use sunstar_base::GroupId;
use sunstar_placement::BackupEntry;
use sunstar_placement::CatalogueChange::{Note, Schedule};
use sunstar_reactor::{AdminOutcome, GroupOperation, PlacementOperation};

use super::context::{BodyParser, Context};
use super::http::{HttpResponse, binary_response, json, result_response, text};
use super::join_check::check_version;
use super::permission::Permission;
use super::query::{Query, query};

/// Returns the permission required for a POST to `/group/<id>`.
pub(super) fn group_permission(body: &[u8]) -> Permission {
    match GroupOperation::from_json(body) {
        Ok(GroupOperation::Members {}) => Permission::ReadStatus,
        _ => Permission::ChangeCluster,
    }
}

/// Returns the permission required for a POST to `/placement`.
pub(super) fn placement_permission(body: &[u8]) -> Permission {
    match PlacementOperation::from_json(body) {
        Ok(operation) if operation.is_query() => Permission::ReadStatus,
        Ok(PlacementOperation::Backups {
            change: Some(Schedule(Some(_)) | Note(BackupEntry { node: Some(_), .. })),
        }) => Permission::BackUp,
        _ => Permission::ChangeCluster,
    }
}

pub(super) async fn handle_group_request(context: &Context<'_>) -> HttpResponse {
    let name = context.path_param;
    let Ok(group) = name.parse::<GroupId>() else {
        return text(StatusCode::NOT_FOUND, format!("`{name}` is no group: try /group/1\n"));
    };
    let operation =
        match parse_operation(context, GroupOperation::from_json, GroupOperation::Members {}) {
            Ok(operation) => operation,
            Err(cause) => return text(StatusCode::BAD_REQUEST, cause),
        };
    let send_query = |operation, author| {
        query(context.inbox, move |responder| Query::Membership {
            group,
            operation,
            author,
            responder,
        })
    };
    let mut answer = send_query(GroupOperation::Members {}, None).await;
    let is_change = operation != GroupOperation::Members {};
    if is_change && matches!(answer, Some(AdminOutcome::Group(Ok(_)))) {
        answer = send_query(operation, Some(context.author.clone())).await;
    }
    match answer {
        Some(AdminOutcome::Group(answer)) => result_response(&answer),
        _ => text(StatusCode::GATEWAY_TIMEOUT, "the group's leader does not answer\n"),
    }
}

pub(super) async fn handle_placement(context: &Context<'_>) -> HttpResponse {
    let read_only = PlacementOperation::Query { epoch: None };
    let operation = match parse_operation(context, PlacementOperation::from_json, read_only.clone())
    {
        Ok(operation) => operation,
        Err(cause) => return text(StatusCode::BAD_REQUEST, cause),
    };
    if let PlacementOperation::AddNode { node, .. } = operation
        && let Some(active_version) = query(context.inbox, Query::ClusterVersion).await
        && let refused @ Err(_) = check_version(context.request, node, active_version)
    {
        return result_response(&refused);
    }
    let send_query = |operation| {
        let author = context.author.clone();
        query(context.inbox, move |responder| Query::ShardMaster { operation, author, responder })
    };
    let is_change = !operation.is_query();
    let mut answer = send_query(if is_change { read_only } else { operation.clone() }).await;
    if is_change && matches!(answer, Some(AdminOutcome::ShardMaster(Ok(_)))) {
        answer = send_query(operation).await;
    }
    match answer {
        Some(AdminOutcome::ShardMaster(answer)) => result_response(&answer),
        _ => text(StatusCode::GATEWAY_TIMEOUT, "the shard master does not answer\n"),
    }
}

pub(super) async fn handle_get_shard_map(context: &Context<'_>) -> HttpResponse {
    let answered = query(context.inbox, Query::ShardMap);
    let Some(stored) = answered.await else {
        return text(StatusCode::SERVICE_UNAVAILABLE, "core 0 does not answer\n");
    };
    if context.request.uri().query() == Some("json") {
        return json(StatusCode::OK, Some(&stored.to_json()));
    }
    binary_response(stored.encode())
}

/// Parses the operation from a POST body. For a GET, returns `default`.
fn parse_operation<T>(call: &Context<'_>, parse: BodyParser<T>, default: T) -> Result<T, String> {
    let is_post = call.request.method() == Method::POST;
    if is_post { call.parse_body_with("operation", parse) } else { Ok(default) }
}
