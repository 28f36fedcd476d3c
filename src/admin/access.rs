//! `/users` and `/reload`.

use std::collections::BTreeMap;

use hyper::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::json;
use sunstar_acl::Edit;
use sunstar_base::settings::ClusterSettings;
use sunstar_reactor::{GroupReason, GroupRefusal};
use sunstar_resp::checked_setting;

use super::call::Call;
use super::http::{Answer, SILENT, json, respond, text};
use super::query::{Detail, Query, query};
use super::reload::Unchanged;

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
    /// Stores settings for the whole cluster, all or none. They are checked as by `CONFIG SET`.
    Configure {
        /// The settings' values, by name.
        settings: BTreeMap<String, String>,
    },
}

pub(super) async fn users(call: &Call<'_>) -> Answer {
    json(StatusCode::OK, query(call.inbox, Query::Source).await.map(|it| it.roster).as_ref())
}

pub(super) async fn edit_users(call: &Call<'_>) -> Answer {
    let edit = match call.body("operation") {
        Ok(UserOperation::Set { name, rules }) => {
            Edit::Set(name.into(), rules.into_iter().map(Vec::from).collect())
        }
        Ok(UserOperation::Delete { name }) => Edit::Delete(vec![name.into()]),
        Ok(UserOperation::Configure { settings }) => {
            if query(call.inbox, Query::Source).await.is_none_or(|it| it.roster.settings.is_none())
            {
                return refuse(
                    GroupReason::Refused,
                    "settings need version 5 of the cluster",
                    "finish the upgrade",
                );
            }
            let mut changes = ClusterSettings::default();
            for (name, value) in &settings {
                match checked_setting(name, value) {
                    Ok((name, value)) => changes.set(name, &value),
                    Err(why) => {
                        let remedy = "nothing was changed; the values are those of CONFIG SET";
                        return refuse(GroupReason::Invalid, &format!("{name}: {why}"), remedy);
                    }
                }
            }
            Edit::Configure(changes)
        }
        Err(cause) => return text(StatusCode::BAD_REQUEST, cause),
    };
    let author = call.author.clone();
    match query(call.inbox, |asker| Query::EditUsers { author, edit, asker }).await {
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

pub(super) async fn reload(&Call { inbox, .. }: &Call<'_>) -> Answer {
    let Some(reload) = query(inbox, Query::Reloader).await else {
        return text(StatusCode::SERVICE_UNAVAILABLE, SILENT);
    };
    let mut unchanged = match reload() {
        Ok(unchanged) => unchanged,
        Err(cause) => return refuse(GroupReason::Invalid, &cause, "nothing was changed"),
    };
    if query(inbox, Query::IgnoresPassword).await == Some(true) {
        unchanged.push(Unchanged::password());
    }
    // Each core reports its status only after it has taken the new settings.
    let report = query(inbox, |asker| Query::Status { detail: Detail::None, asker }).await;
    let answer = report.map(|report| json!({ "node": report.node, "unchanged": unchanged }));
    json(StatusCode::OK, answer.as_ref())
}

fn refuse(reason: GroupReason, message: &str, remedy: &str) -> Answer {
    respond::<()>(&Err(GroupRefusal {
        reason,
        message: message.to_owned(),
        remedy: remedy.to_owned(),
    }))
}
