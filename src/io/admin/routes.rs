//! The routes of the administration port.
//!
//! | path | answer |
//! |---|---|
//! | `/`, `/overview` | the status page, and the whole cluster as JSON for it |
//! | `/metrics` | for Prometheus; `?groups=1` adds series per group |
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

use super::http::{Answer, json, text};
use super::monitoring::{self, status};
use super::pages::Names;
use super::query::Inbox;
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
    let has = |option| {
        request.uri().query().is_some_and(|query| query.split('&').any(|part| part == option))
    };
    match request.uri().path() {
        "/" => monitoring::page(),
        "/overview" => monitoring::overview(&inbox).await,
        "/metrics" => monitoring::metrics(&inbox, has("groups=1")).await,
        "/livez" => text(StatusCode::OK, "ok\n"),
        "/map" => cluster::map(request.uri().query(), &inbox).await,
        "/readyz" => monitoring::ready(&inbox).await,
        "/health" => monitoring::health(&inbox).await,
        "/status" => json(StatusCode::OK, status(&inbox, has("hash=1")).await.as_ref()),
        _ => text(
            StatusCode::NOT_FOUND,
            "try /, /metrics, /livez, /readyz, /health, /status, /placement, /map, /group/1 or /member/n2\n",
        ),
    }
}
