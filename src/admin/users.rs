//! The handlers of `/users` and `/reload`.

use std::collections::BTreeMap;

use hyper::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::json;
use sunstar_acl::Edit;
use sunstar_base::restore::COMPLETE_RUN_SETTING;
use sunstar_base::settings::ClusterSettings;
use sunstar_reactor::GroupError;
use sunstar_resp::validate_setting;

use super::context::Context;
use super::http::{CORE_UNRESPONSIVE, HttpResponse, json, refusal, result_response, text};
use super::monitoring::node_report;
use super::query::{Query, query};
use super::reload::UnappliedSetting;

/// The body of `POST /users`.
#[derive(Serialize, Deserialize)]
#[serde(tag = "operation", rename_all = "kebab-case", deny_unknown_fields)]
pub enum UserOperation {
    /// Creates or modifies a user, like `ACL SETUSER`.
    Set {
        /// The user's name.
        name: String,
        /// The ACL rules to apply.
        rules: Vec<String>,
    },
    /// Deletes a user, like `ACL DELUSER`.
    Delete {
        /// The user's name.
        name: String,
    },
    /// Stores settings for the whole cluster, all or none. They are checked as by `CONFIG SET`.
    Configure {
        /// The settings' values, by name.
        settings: BTreeMap<String, String>,
    },
    /// Stores a backup's settings and users in one step, which completes a restore.
    Restore {
        /// The run of the restore that has closed the cluster.
        run: u64,
        /// The settings' values, by name.
        settings: BTreeMap<String, String>,
        /// Each user's name and ACL rules.
        users: Vec<(String, Vec<String>)>,
    },
}

pub(super) async fn handle_get_users(context: &Context<'_>) -> HttpResponse {
    let source = query(context.inbox, Query::BackupInputs).await;
    json(StatusCode::OK, source.map(|it| it.users_and_settings).as_ref())
}

pub(super) async fn edit_users(context: &Context<'_>) -> HttpResponse {
    let to_bytes = |rules: Vec<String>| rules.into_iter().map(Vec::from).collect();
    let edit = match context.parse_json_body("operation") {
        Ok(UserOperation::Set { name, rules }) => Ok(Edit::Set(name.into(), to_bytes(rules))),
        Ok(UserOperation::Delete { name }) => Ok(Edit::DeleteUsers(vec![name.into()])),
        Ok(UserOperation::Configure { settings }) => {
            checked_settings(&settings).map(Edit::ConfigSet)
        }
        Ok(UserOperation::Restore { run, settings, users }) => {
            checked_settings(&settings).map(|mut settings| {
                settings.set(COMPLETE_RUN_SETTING, &run.to_string());
                let users = users.into_iter().map(|(name, rules)| (name.into(), to_bytes(rules)));
                Edit::Restore(settings, users.collect())
            })
        }
        Err(cause) => return text(StatusCode::BAD_REQUEST, cause),
    };
    let edit = match edit {
        Ok(edit) => edit,
        Err(cause) => {
            let remedy = "nothing was changed; the values are those of CONFIG SET";
            return reject(GroupError::Invalid, &cause, remedy);
        }
    };
    let author = context.author.clone();
    match query(context.inbox, |responder| Query::EditUsers { author, edit, responder }).await {
        Some(Ok(deleted)) => result_response(&Ok(json!({ "deleted": deleted }))),
        Some(Err(error)) => match error.split_once(' ') {
            Some(("ERR", message)) => {
                reject(GroupError::Invalid, message, "the rules are those of ACL SETUSER")
            }
            Some(("TRYAGAIN", message)) => reject(GroupError::NotReady, message, "try again"),
            _ => text(StatusCode::GATEWAY_TIMEOUT, error),
        },
        None => text(StatusCode::GATEWAY_TIMEOUT, CORE_UNRESPONSIVE),
    }
}

/// Checks `settings` as `CONFIG SET` does, and returns them as they are stored.
fn checked_settings(settings: &BTreeMap<String, String>) -> Result<ClusterSettings, String> {
    let mut changes = ClusterSettings::default();
    for (name, value) in settings {
        let (name, value) =
            validate_setting(name, value).map_err(|reason| format!("{name}: {reason}"))?;
        changes.set(name, &value);
    }
    Ok(changes)
}

pub(super) async fn handle_reload(&Context { inbox, .. }: &Context<'_>) -> HttpResponse {
    let Some(reload) = query(inbox, Query::GetReloadJob).await else {
        return text(StatusCode::SERVICE_UNAVAILABLE, CORE_UNRESPONSIVE);
    };
    let mut unchanged = match reload() {
        Ok(unchanged) => unchanged,
        Err(cause) => return reject(GroupError::Invalid, &cause, "nothing was changed"),
    };
    if query(inbox, Query::IsPasswordIgnored).await == Some(true) {
        unchanged.push(UnappliedSetting::password_ignored_notice());
    }
    // The status query acts as a barrier: each core answers it only after applying the new settings.
    let report = node_report(inbox, false).await;
    let body = report.map(|report| json!({ "node": report.node, "unchanged": unchanged }));
    json(StatusCode::OK, body.as_ref())
}

fn reject(reason: GroupError, message: &str, remedy: &str) -> HttpResponse {
    result_response::<()>(&Err(refusal(reason, message.to_owned(), remedy)))
}
