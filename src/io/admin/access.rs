//! `/users` and `/reload`.

use hyper::body::Bytes;
use hyper::{Method, Request, StatusCode};
use serde::{Deserialize, Serialize};
use serde_json::json;
use sunstar_acl::Edit;
use sunstar_reactor::{GroupReason, GroupRefusal};

use super::http::{Answer, SILENT, body_of, json, respond, text};
use super::query::{Author, Inbox, Query, query};

/// The body of `POST /users`.
#[derive(Serialize, Deserialize)]
#[serde(tag = "operation", rename_all = "kebab-case", deny_unknown_fields)]
pub enum UserOperation {
    /// `ACL SETUSER`.
    Set {
        /// The user.
        name: String,
        /// The rules to apply.
        rules: Vec<String>,
    },
    /// `ACL DELUSER`.
    Delete {
        /// The user.
        name: String,
    },
}

pub(super) async fn users(request: &Request<Bytes>, inbox: &Inbox) -> Answer {
    let edit = match (request.method(), body_of(request, "operation")) {
        (&Method::GET, _) => {
            return json(
                StatusCode::OK,
                query(inbox, Query::Users).await.map(|it| json!({ "users": it })).as_ref(),
            );
        }
        (&Method::POST, Ok(UserOperation::Set { name, rules })) => {
            Edit::Set(name.into(), rules.into_iter().map(Vec::from).collect())
        }
        (&Method::POST, Ok(UserOperation::Delete { name })) => Edit::Delete(vec![name.into()]),
        (&Method::POST, Err(cause)) => return text(StatusCode::BAD_REQUEST, cause),
        _ => return text(StatusCode::METHOD_NOT_ALLOWED, "GET or POST\n"),
    };
    match query(inbox, |asker| Query::EditUsers { author: Author::of(request), edit, asker }).await
    {
        Some(Ok(deleted)) => respond(&Ok(json!({ "deleted": deleted }))),
        Some(Err(error)) => match error.split_once(' ') {
            Some(("ERR", message)) => {
                refuse(GroupReason::Invalid, message, "the rules are those of ACL SETUSER")
            }
            Some(("TRYAGAIN", message)) => refuse(GroupReason::NotReady, message, "try again"),
            _ => text(StatusCode::GATEWAY_TIMEOUT, error),
        },
        None => text(StatusCode::GATEWAY_TIMEOUT, SILENT),
    }
}

pub(super) async fn reload(request: &Request<Bytes>, inbox: &Inbox) -> Answer {
    if request.method() != Method::POST {
        return text(StatusCode::METHOD_NOT_ALLOWED, "POST\n");
    }
    let Some(reloader) = query(inbox, Query::Reloader).await else {
        return text(StatusCode::SERVICE_UNAVAILABLE, SILENT);
    };
    if let Err(cause) = reloader.reload() {
        return refuse(GroupReason::Invalid, &cause, "nothing was changed");
    }
    // Each core answers this after it has taken the settings.
    let report = query(inbox, |asker| Query::Status { with_hash: false, asker }).await;
    json(StatusCode::OK, report.map(|report| json!({ "node": report.node })).as_ref())
}

fn refuse(reason: GroupReason, message: &str, remedy: &str) -> Answer {
    respond::<()>(&Err(GroupRefusal {
        reason,
        message: message.to_owned(),
        remedy: remedy.to_owned(),
    }))
}
