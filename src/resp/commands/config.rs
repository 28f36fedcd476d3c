//! `CONFIG`. The cluster's settings are edited like its users, and a node's own are sent to its cores.
//!
//! This node's copy of the cluster's settings may be old. So every value that a client names goes to the shard master,
//! also one that seems to be in force.

use sunstar_acl::{DEFAULT_USER, Edit};
use sunstar_base::Time;
use sunstar_base::settings::{ClusterSettings, KEYSPACE_EVENTS};
use sunstar_wire::pubsub::Notifications;
use tracing::level_filters::LevelFilter;

use super::acl::edit_users;
use super::config_table::{Changes, Setting, names, settings, unusable_settings, value_of};
use crate::connection::Connection;
use crate::context::Question;
use crate::gateway::Gateway;
use crate::node::{Assignment, LOG_LEVELS, Listener, Parameter, Stamp};
use crate::protocol::{Args, Handled, SYNTAX, WriteFields, patterns};
use crate::pubsub::letters_of;

const TOO_OLD: &str =
    "ERR storing a setting needs cluster version 5: finish the upgrade of all nodes";

pub(super) fn get(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    let found = patterns::select(args.from(2), names(), |(name, _)| *name)?;
    let listener = state.client.listener;
    Ok(state.reply(|writer| {
        writer.map(found.len());
        for (name, setting) in found {
            writer.text_field(name, value_of(gateway, listener, setting));
        }
    }))
}

/// `CONFIG SET` changes all the settings that it names, or none.
pub(super) fn set(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    if !args.len().is_multiple_of(2) {
        return Err(SYNTAX.into());
    }
    let password = (2..args.len()).step_by(2).find(|&at| args.is(at, "requirepass"));
    let is_open = gateway.access.guard().users().default_user().needs_no_password();
    if password.is_some_and(|at| !is_open || !args.at(at + 1).is_empty()) {
        return set_password(gateway, state, args);
    }
    let Changes { parameters, stored } = read_changes(gateway, state.client.listener, args)?;
    let question = assignments(gateway, parameters, true);
    if !can_store(gateway) {
        set_without_storing(gateway, state, &stored, question)
    } else if password.is_some() {
        store(gateway, state, Edit::Unlock(stored), question)
    } else if stored.is_empty() {
        Ok(gateway.broadcast(state, question))
    } else {
        store(gateway, state, Edit::Configure(stored), question)
    }
}

/// Whether the cluster stores settings. A node may have stored ones before it has learnt the cluster's version.
fn can_store(gateway: &Gateway) -> bool {
    gateway.cx.rules.has_settings() || !gateway.cx.stored.is_empty()
}

/// Has the cluster store an edit, and then this node's cores take `question`.
fn store(gateway: &mut Gateway, state: &mut Connection, edit: Edit, question: Question) -> Handled {
    let verdict = edit_users(gateway, state, edit)?;
    gateway.inquiries.asked.back_mut().expect("it was just asked").then = Some(question);
    Ok(verdict)
}

/// Before cluster version 5, the classes of keyspace events pass from node to node, and the cluster's other settings have
/// their defaults.
fn set_without_storing(
    gateway: &mut Gateway,
    state: &mut Connection,
    named: &ClusterSettings,
    question: Question,
) -> Handled {
    let differs = |setting @ (name, _): Setting| {
        let present = || value_of(gateway, state.client.listener, setting);
        *name != KEYSPACE_EVENTS && named.get(name).is_some_and(|value| value != present())
    };
    if settings().any(differs) {
        return Err(TOO_OLD.into());
    }
    let verdict = gateway.broadcast(state, question);
    if let Some(text) = named.get(KEYSPACE_EVENTS) {
        let letters = letters_of(text).expect("it was read");
        gateway.pubsub.set_notifications(&mut gateway.cx, &mut gateway.inquiries, letters);
    }
    Ok(verdict)
}

fn assignments(gateway: &Gateway, parameters: Vec<(Parameter, i64)>, is_own: bool) -> Question {
    let stamp = stamp(gateway);
    let assign = |(parameter, value)| Assignment { parameter, value, stamp, is_own };
    Question::Change(parameters.into_iter().map(assign).collect())
}

/// The stamp of a change that is made now. It is later than the stamp of the values that the node starts with.
fn stamp(gateway: &Gateway) -> Stamp {
    Stamp(gateway.cx.now.max(Time(1)), gateway.cx.settings.core)
}

/// `CONFIG SET requirepass`, which sets the default user's only password.
fn set_password(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    if args.len() > 4 {
        return Err(
            "ERR requirepass concerns the whole cluster: set it in a command of its own".into()
        );
    }
    let rule = if args.at(3).is_empty() { b"nopass".to_vec() } else { [b">", args.at(3)].concat() };
    edit_users(gateway, state, Edit::Set(DEFAULT_USER.to_vec(), vec![b"resetpass".to_vec(), rule]))
}

fn read_changes(gateway: &Gateway, listener: Listener, args: Args<'_>) -> Result<Changes, String> {
    let mut found = Vec::new();
    for at in (2..args.len()).step_by(2) {
        let known = names().find(|(name, _)| args.is(at, name));
        let (name, setting) = known.ok_or_else(|| {
            format!(
                "ERR Unknown option or number of arguments for CONFIG SET - '{}'",
                args.text(at)
            )
        })?;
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

/// Has the cluster store what was set on this node. What the node has only taken from the cluster may be outdated.
pub(super) fn rewrite(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Handled {
    let Changes { mut parameters, mut stored } = Changes::default();
    for setting @ (name, kind) in settings().filter(|(_, kind)| kind.is_set_here(gateway)) {
        let value = value_of(gateway, state.client.listener, setting);
        parameters.extend(kind.parameters(&value).unwrap_or_default());
        stored.set(name, &value);
    }
    if !can_store(gateway) && (!stored.is_empty() || gateway.pubsub.notifications.letters != 0) {
        return Err(TOO_OLD.into());
    }
    if stored.is_empty() {
        return Ok(state.ok());
    }
    let question = assignments(gateway, parameters, false);
    store(gateway, state, Edit::Configure(stored), question)
}

/// Applies this version of the cluster's settings. A node's own value gives way only to a stored one that has changed.
pub(crate) fn follow_settings(gateway: &mut Gateway, version: u64, stored: &ClusterSettings) {
    let (unusable, mut usable) =
        (unusable_settings(stored).collect::<Vec<_>>(), ClusterSettings::default());
    for (name, value) in stored.iter().filter(|(name, _)| unusable.iter().all(|it| it.0 != *name)) {
        usable.set(name, value);
    }
    let (before, stamp) =
        (std::mem::replace(&mut gateway.cx.stored, usable.clone()), stamp(gateway));
    for (name, kind) in settings() {
        let text = usable.get(name).filter(|&text| before.get(name) != Some(text));
        for (parameter, value) in text.and_then(|it| kind.parameters(it).ok()).unwrap_or_default() {
            gateway.cx.change_parameter(Assignment { parameter, value, stamp, is_own: false });
        }
    }
    let events = &mut gateway.pubsub.notifications;
    *events = Notifications::stored(version, stored).unwrap_or_default().max(*events);
}

impl Gateway {
    /// The current `tcp-keepalive`: the seconds of silence after which TCP probes a new client's connection; 0: never.
    pub const fn keepalive_seconds(&self) -> u64 {
        self.cx.stats.parameters.amount(Parameter::KeepaliveSeconds)
    }

    /// Sets the level that the node's own settings give its log. `CONFIG GET loglevel` shows that until it is set.
    pub fn see_log_level(&mut self, level: LevelFilter) {
        let position = match level {
            LevelFilter::TRACE => 0,
            LevelFilter::DEBUG => 1,
            LevelFilter::INFO => 2,
            LevelFilter::OFF => 4,
            _ => 3,
        };
        self.cx.stats.parameters.preset(Parameter::LogLevel, position);
    }

    /// The log filter for `loglevel`, once that was set. Tools set it as they would for Redis, so it never silences the audit.
    pub fn log_filter(&self) -> Option<&'static str> {
        const FILTERS: [&str; LOG_LEVELS.len()] = [
            "info,sunstar=trace",
            "info,sunstar=debug",
            "info",
            "warn,sunstar::audit=info",
            "off,sunstar::audit=info",
        ];
        let parameters = &self.cx.stats.parameters;
        parameters
            .is_changed(Parameter::LogLevel)
            .then(|| FILTERS[parameters.size(Parameter::LogLevel)])
    }

    /// The settings that were made before the cluster could store them, if it now can and has not.
    pub fn unstored_settings(&self) -> Option<ClusterSettings> {
        let Notifications { letters, spread, .. } = self.pubsub.notifications;
        if letters == 0 || !can_store(self) || self.cx.stored.get(KEYSPACE_EVENTS).is_some() {
            return None;
        }
        let mut changes = Changes::default();
        changes.add_events(letters, spread);
        Some(changes.stored)
    }
}
