//! `CONFIG`. Cluster-wide settings are edited like ACL users; node-local settings are broadcast to the node's cores.
//!
//! This node's copy of the cluster's settings may be stale. So every value that a client sets is sent to the shard
//! master, even if it seems unchanged.

use sunstar_acl::{DEFAULT_USER, Edit};
use sunstar_base::Time;
use sunstar_base::settings::ClusterSettings;
use sunstar_wire::pubsub::KeyspaceEventsConfig;
use tracing::level_filters::LevelFilter;

use super::acl::edit_users;
use super::config_table::{
    ConfigChanges, all_settings, invalid_settings, settings_with_aliases, value_of,
};
use crate::connection::Connection;
use crate::context::CoreQuery;
use crate::gateway::Gateway;
use crate::node::{AcceptingListener, ChangeTime, LOG_LEVELS, Parameter, ParameterChange};
use crate::protocol::{Args, Handled, SYNTAX_ERROR, WriteFields, patterns};

pub(super) fn get(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    let found =
        patterns::filter_by_patterns(args.iter_from(2), settings_with_aliases(), |(name, _)| {
            *name
        })?;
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
        return Err(SYNTAX_ERROR.into());
    }
    let password = (2..args.len()).step_by(2).find(|&at| args.is_word(at, "requirepass"));
    let is_open = gateway.acl.acl().users().default_user().needs_no_password();
    if password.is_some_and(|at| !is_open || !args.at(at + 1).is_empty()) {
        return set_password(gateway, state, args);
    }
    let ConfigChanges { node_parameters, cluster_settings } =
        parse_changes(gateway, state.client.listener, args)?;
    let query = config_set_query(gateway, node_parameters, true);
    if password.is_some() {
        store_and_broadcast(gateway, state, Edit::ClearRequirepass(cluster_settings), query)
    } else if cluster_settings.is_empty() {
        Ok(gateway.run_on_cores(state, query))
    } else {
        store_and_broadcast(gateway, state, Edit::ConfigSet(cluster_settings), query)
    }
}

/// Stores a change of cluster-wide settings, and then broadcasts `query` to this node's cores.
fn store_and_broadcast(
    gateway: &mut Gateway,
    state: &mut Connection,
    edit: Edit,
    query: CoreQuery,
) -> Handled {
    let status = edit_users(gateway, state, edit)?;
    gateway.broadcasts.unsent.back_mut().expect("it was just asked").follow_up = Some(query);
    Ok(status)
}

fn config_set_query(
    gateway: &Gateway,
    parameters: Vec<(Parameter, i64)>,
    is_node_local: bool,
) -> CoreQuery {
    let changed_at = new_change_time(gateway);
    let assign =
        |(parameter, value)| ParameterChange { parameter, value, changed_at, is_node_local };
    CoreQuery::SetConfig(parameters.into_iter().map(assign).collect())
}

/// Returns the timestamp for a setting that changes now. It is always later than that of the startup values.
fn new_change_time(gateway: &Gateway) -> ChangeTime {
    ChangeTime(gateway.cx.now.max(Time(1)), gateway.cx.settings.core)
}

/// `CONFIG SET requirepass`, which sets the default user's only password.
fn set_password(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    if args.len() > 4 {
        let error = "ERR requirepass concerns the whole cluster: set it in a command of its own";
        return Err(error.into());
    }
    let rule = if args.at(3).is_empty() { b"nopass".to_vec() } else { [b">", args.at(3)].concat() };
    edit_users(gateway, state, Edit::Set(DEFAULT_USER.to_vec(), vec![b"resetpass".to_vec(), rule]))
}

fn parse_changes(
    gateway: &Gateway,
    listener: AcceptingListener,
    args: Args<'_>,
) -> Result<ConfigChanges, String> {
    let mut found = Vec::new();
    for at in (2..args.len()).step_by(2) {
        let known = settings_with_aliases().find(|(name, _)| args.is_word(at, name));
        let (name, setting) = known.ok_or_else(|| {
            let option = args.text(at);
            format!("ERR Unknown option or number of arguments for CONFIG SET - '{option}'")
        })?;
        found.push((name, setting, args.text(at + 1)));
    }
    let failed = |name: &str, reason: &str| {
        format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {reason}")
    };
    let mut changes = ConfigChanges::default();
    for (at, (name, setting, text)) in found.iter().enumerate() {
        if found[..at].iter().any(|(_, other, _)| other.0 == setting.0) {
            return Err(failed(name, "duplicate parameter"));
        }
        changes.add(gateway, listener, setting, text).map_err(|reason| failed(name, &reason))?;
    }
    Ok(changes)
}

/// `CONFIG REWRITE` stores the values that were set on this node, but not inherited ones, which may be stale.
pub(super) fn config_rewrite(
    gateway: &mut Gateway,
    state: &mut Connection,
    _: Args<'_>,
) -> Handled {
    let ConfigChanges { mut node_parameters, mut cluster_settings } = ConfigChanges::default();
    let overridden = all_settings().filter(|(_, kind)| kind.has_local_override(gateway));
    for setting @ (name, kind) in overridden {
        let value = value_of(gateway, state.client.listener, setting);
        node_parameters.extend(kind.parse_parameters(&value).unwrap_or_default());
        cluster_settings.set(name, &value);
    }
    if cluster_settings.is_empty() {
        return Ok(state.reply_ok());
    }
    let query = config_set_query(gateway, node_parameters, false);
    store_and_broadcast(gateway, state, Edit::ConfigSet(cluster_settings), query)
}

/// Applies `version` of the cluster-wide settings. A value set on this node alone is overwritten only if the
/// cluster-wide value has changed since the previous version.
pub(crate) fn apply_settings(gateway: &mut Gateway, version: u64, stored: &ClusterSettings) {
    let (unusable, mut usable) =
        (invalid_settings(stored).collect::<Vec<_>>(), ClusterSettings::default());
    for (name, value) in stored.iter().filter(|(name, _)| unusable.iter().all(|it| it.0 != *name)) {
        usable.set(name, value);
    }
    let before = std::mem::replace(&mut gateway.cx.cluster_settings, usable.clone());
    let changed_at = new_change_time(gateway);
    for (name, kind) in all_settings() {
        let text = usable.get(name).filter(|&text| before.get(name) != Some(text));
        let values = text.and_then(|it| kind.parse_parameters(it).ok());
        for (parameter, value) in values.unwrap_or_default() {
            let change = ParameterChange { parameter, value, changed_at, is_node_local: false };
            gateway.cx.change_parameter(change);
        }
    }
    let events = &mut gateway.pubsub.keyspace_events_config;
    *events = KeyspaceEventsConfig::from_settings(version, stored).unwrap_or_default().max(*events);
}

impl Gateway {
    /// The current `tcp-keepalive`: the seconds of silence after which TCP probes a new client's connection; 0: never.
    pub const fn keepalive_seconds(&self) -> u64 {
        self.cx.stats.node_parameters.get_u64(Parameter::KeepaliveSeconds)
    }

    /// Sets the node's configured log level, which `CONFIG GET loglevel` shows until `CONFIG SET` changes it.
    pub fn set_configured_log_level(&mut self, level: LevelFilter) {
        let position = match level {
            LevelFilter::TRACE => 0,
            LevelFilter::DEBUG => 1,
            LevelFilter::INFO => 2,
            LevelFilter::OFF => 4,
            _ => 3,
        };
        self.cx.stats.node_parameters.set_initial(Parameter::LogLevel, position);
    }

    /// Returns the log filter if `loglevel` was set. Tools set it as they would for Redis, so it never silences the
    /// audit log.
    pub fn log_filter(&self) -> Option<&'static str> {
        const FILTERS: [&str; LOG_LEVELS.len()] = [
            "info,sunstar=trace",
            "info,sunstar=debug",
            "info",
            "warn,sunstar::audit=info",
            "off,sunstar::audit=info",
        ];
        let parameters = &self.cx.stats.node_parameters;
        let is_changed = parameters.is_changed(Parameter::LogLevel);
        is_changed.then(|| FILTERS[parameters.get_usize(Parameter::LogLevel)])
    }
}
