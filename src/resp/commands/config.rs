//! `CONFIG`. The cluster's settings are edited like its users, and a node's own are sent to its cores.

use sunstar_acl::{DEFAULT_USER, Edit};
use sunstar_base::Time;
use sunstar_base::settings::{ClusterSettings, KEYSPACE_EVENTS, SPREAD_EVENTS};
use sunstar_wire::pubsub::Notifications;

use super::acl::edit_users;
use super::config_table::{Changes, names, settings, value_of};
use crate::connection::Connection;
use crate::context::Question;
use crate::gateway::Gateway;
use crate::node::{Assignment, Listener, Stamp};
use crate::protocol::{Args, Verdict, patterns};
use crate::pubsub::letters_of;

const TOO_OLD: &str =
    "ERR storing a setting needs cluster version 5: finish the upgrade of all nodes";

pub(super) fn get(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let found = match patterns::select(args.from(2), names(), |(name, _)| *name) {
        Ok(found) => found,
        Err(error) => return state.fail(error),
    };
    let listener = state.client.listener;
    state.reply(|writer| {
        writer.map(found.len());
        for (name, setting) in found {
            writer.text(name);
            writer.text(&value_of(gateway, listener, setting));
        }
    })
}

/// All settings are changed, or none.
pub(super) fn set(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    if !args.len().is_multiple_of(2) {
        return state.fail("ERR syntax error");
    }
    let changes_password = |at: usize| {
        let stays_open = args.at(at + 1).is_empty()
            && gateway.access.guard().users().default_user().needs_no_password();
        args.is(at, "requirepass") && !stays_open
    };
    if (2..args.len()).step_by(2).any(changes_password) {
        return set_password(gateway, state, args);
    }
    match read_changes(gateway, state.client.listener, args) {
        Ok(changes) => apply(gateway, state, changes),
        Err(error) => state.fail(&error),
    }
}

fn apply(
    gateway: &mut Gateway,
    state: &mut Connection,
    Changes { parameters, stored }: Changes,
) -> Verdict {
    let stamp = stamp(gateway);
    let assign = |(parameter, value)| Assignment { parameter, value, stamp };
    let question = Question::Change(parameters.into_iter().map(assign).collect());
    if stored.is_empty() {
        return gateway.broadcast(state, question);
    }
    if gateway.cx.version.has_settings() {
        let verdict = edit_users(gateway, state, Edit::Configure(stored));
        if verdict == Verdict::Begun {
            gateway.inquiries.asked.back_mut().expect("it was just asked").then = Some(question);
        }
        return verdict;
    }
    // Earlier versions only pass the classes of keyspace events from node to node.
    if !stored.iter().all(|(name, _)| [KEYSPACE_EVENTS, SPREAD_EVENTS].contains(&name)) {
        return state.fail(TOO_OLD);
    }
    let letters = letters_of(stored.get(KEYSPACE_EVENTS).unwrap_or_default()).expect("it was read");
    let verdict = gateway.broadcast(state, question);
    gateway.pubsub.set_notifications(&mut gateway.cx, &mut gateway.inquiries, letters);
    verdict
}

/// Later than that of the values which the node starts with.
fn stamp(gateway: &Gateway) -> Stamp {
    Stamp(gateway.cx.now.max(Time(1)), gateway.cx.settings.core)
}

/// `requirepass` is the default user's only password.
fn set_password(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    if args.len() > 4 {
        return state
            .fail("ERR requirepass concerns the whole cluster: set it in a command of its own");
    }
    let rule = if args.at(3).is_empty() { b"nopass".to_vec() } else { [b">", args.at(3)].concat() };
    edit_users(gateway, state, Edit::Set(DEFAULT_USER.to_vec(), vec![b"resetpass".to_vec(), rule]))
}

fn read_changes(gateway: &Gateway, listener: Listener, args: Args<'_>) -> Result<Changes, String> {
    let mut found = Vec::new();
    for at in (2..args.len()).step_by(2) {
        let Some((name, setting)) = names().find(|(name, _)| args.is(at, name)) else {
            let name = args.text(at);
            return Err(format!(
                "ERR Unknown option or number of arguments for CONFIG SET - '{name}'"
            ));
        };
        found.push((name, setting, args.text(at + 1)));
    }
    let failed = |name: &str, why: &str| {
        format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {why}")
    };
    let mut changes = Changes::default();
    for (at, (name, setting, text)) in found.iter().enumerate() {
        if found[..at].iter().any(|(_, other, _)| other.0 == setting.0) {
            return Err(failed(name, "duplicate parameter"));
        }
        changes.add(gateway, listener, setting, text).map_err(|why| failed(name, &why))?;
    }
    Ok(changes)
}

pub(super) fn reset_statistics(
    gateway: &mut Gateway,
    state: &mut Connection,
    _: Args<'_>,
) -> Verdict {
    gateway.broadcast(state, Question::ForgetStatistics)
}

/// Has the cluster store what was set on this node.
pub(super) fn rewrite(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let mut changes = Changes::default();
    for setting @ (name, _) in settings().filter(|(_, kind)| kind.is_set_here(gateway)) {
        let value = value_of(gateway, state.client.listener, setting);
        if gateway.cx.stored.get(name) != Some(&value) {
            changes.stored.set(name, &value);
        }
    }
    // They may have been set before the upgrade to version 5.
    if gateway.cx.stored.get(KEYSPACE_EVENTS).is_none() {
        changes.add_events(gateway, gateway.pubsub.notifications.letters);
    }
    if !changes.stored.is_empty() && !gateway.cx.version.has_settings() {
        return state.fail(TOO_OLD);
    }
    apply(gateway, state, changes)
}

/// Goes by this version of the cluster's settings. A node's own value gives way only to one that is new.
pub(crate) fn follow_settings(gateway: &mut Gateway, version: u64, stored: &ClusterSettings) {
    let (before, stamp) =
        (std::mem::replace(&mut gateway.cx.stored, stored.clone()), stamp(gateway));
    for (name, kind) in settings() {
        let text = stored.get(name).filter(|&text| before.get(name) != Some(text));
        for (parameter, value) in text.and_then(|it| kind.parameters(it).ok()).unwrap_or_default() {
            gateway.cx.change_parameter(Assignment { parameter, value, stamp });
        }
    }
    let events = &mut gateway.pubsub.notifications;
    *events = Notifications::stored(version, stored).unwrap_or_default().max(*events);
}
