//! The routes of the administration port.
//!
//! | path | answer |
//! |---|---|
//! | `/livez` | 200 while the process serves |
//! | `/readyz` | 200 when every group with a replica here has a leader, else 503 and why; at a first start, who is awaited; 503 if the node was removed |
//! | `/health` | the same as JSON, with reasons |
//! | `/status` | everything as JSON; `?hash=1` with state hashes, O(state) |
//! | `/group/<id>` | who belongs to a group, and changing that: see `cluster` |
//! | `/placement`, `/map` | who owns what, and changing that: see `cluster` |
//! | `/member/<node>` | who a node is, and putting another incarnation in its place: see `replacement` |
//! | `/users`, `/reload` | the users, and reading the settings again: see `access` |
//!
//! Each takes a right (`rights`). What answers to GET answers to HEAD. Web pages of other sites can change nothing: see `pages`.

use hyper::body::Bytes;
use hyper::{Method, Request, StatusCode};
use serde::Serialize;

use super::http::{Answer, SILENT, json, text};
use super::pages::Names;
use super::query::{Inbox, Query, query};
use super::report::NodeReport;
use super::{access, cluster, replacement};

pub(super) async fn answer(mut request: Request<Bytes>, names: Names, inbox: Inbox) -> Answer {
    if request.method() == Method::HEAD {
        // What is sent of the answer then, `hyper` knows.
        *request.method_mut() = Method::GET;
    }
    if request.method() != Method::GET
        && let Some(refusal) = names.refusal(request.headers())
    {
        return text(StatusCode::FORBIDDEN, refusal);
    }
    if let Some(name) = request.uri().path().strip_prefix("/group/").map(str::to_owned) {
        return cluster::group(&name, request, &inbox).await;
    }
    if let Some(name) = request.uri().path().strip_prefix("/member/").map(str::to_owned) {
        return replacement::member(&name, request, &inbox).await;
    }
    match request.uri().path() {
        "/placement" => return cluster::placement(request, &inbox).await,
        "/users" => return access::users(&request, &inbox).await,
        "/reload" => return access::reload(&request, &inbox).await,
        _ => {}
    }
    if request.method() != Method::GET {
        return text(StatusCode::METHOD_NOT_ALLOWED, "only GET is served here\n");
    }
    let with_hash =
        request.uri().query().is_some_and(|query| query.split('&').any(|part| part == "hash=1"));
    match request.uri().path() {
        "/livez" => text(StatusCode::OK, "ok\n"),
        "/map" => cluster::map(request.uri().query(), &inbox).await,
        "/readyz" => ready(status(&inbox, false).await),
        "/health" => health(status(&inbox, false).await),
        "/status" => json(StatusCode::OK, status(&inbox, with_hash).await.as_ref()),
        _ => text(
            StatusCode::NOT_FOUND,
            "try /livez, /readyz, /health, /status, /placement, /map, /group/1 or /member/n2\n",
        ),
    }
}

/// The node's status; nothing if a core does not answer.
async fn status(inbox: &Inbox, with_hash: bool) -> Option<NodeReport> {
    query(inbox, |asker| Query::Status { with_hash, asker }).await
}

fn ready(report: Option<NodeReport>) -> Answer {
    match report.map(|report| report.reasons()) {
        Some(reasons) if reasons.is_empty() => text(StatusCode::OK, "ready\n"),
        Some(reasons) => text(StatusCode::SERVICE_UNAVAILABLE, format!("{}\n", reasons.join("\n"))),
        None => text(StatusCode::SERVICE_UNAVAILABLE, SILENT),
    }
}

fn health(report: Option<NodeReport>) -> Answer {
    #[derive(Serialize)]
    struct Health {
        healthy: bool,
        reasons: Vec<String>,
        warnings: Vec<String>,
    }
    let warnings = report.as_ref().map(NodeReport::warnings).unwrap_or_default();
    let reasons = report.map_or_else(|| vec![SILENT.to_owned()], |report| report.reasons());
    let code = if reasons.is_empty() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    json(code, Some(&Health { healthy: reasons.is_empty(), reasons, warnings }))
}
