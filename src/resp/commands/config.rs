//! `CONFIG`: settings of Redis that mean something here. What cannot be otherwise cannot be set, unless to
//! what it is.

use sunstar_acl::{DEFAULT_USER, Edit};

use self::Kind::{Events, Fixed, Limits, Number, OfListener, Size, Switch};
use super::acl::edit_users;
use crate::connection::Connection;
use crate::context::Question;
use crate::gateway::Gateway;
use crate::node::{
    ARGUMENT_MAX, Assignment, Class, Listener, Parameter, QUERY_MAX, SIZE_MIN, Stamp,
};
use crate::protocol::{Args, Verdict, patterns};
use crate::pubsub::{NOTIFY, letters_of, text_of};

/// How a setting is read and written.
pub(crate) enum Kind {
    /// As it is.
    Fixed(fn(&Gateway) -> String),
    /// As it is on the listener that the client came by.
    OfListener(fn(Listener) -> String),
    /// A number from the first to the second.
    Number(Parameter, i64, i64),
    /// Bytes, perhaps with a unit, up to so many.
    Size(Parameter, i64),
    /// `yes` or `no`.
    Switch(Parameter),
    /// Limits of clients of each class.
    Limits,
    /// Classes of keyspace events.
    Events,
}

/// By name.
const SETTINGS: &[(&str, Kind)] = &[
    // Every write is in the log of most replicas, durably, before it is answered.
    ("appendfsync", Fixed(|_| "always".to_owned())),
    ("appendonly", Fixed(|_| "yes".to_owned())),
    ("client-output-buffer-limit", Limits),
    ("client-query-buffer-limit", Size(Parameter::QueryMax, QUERY_MAX)),
    ("cluster-enabled", OfListener(|listener| yes_no(!listener.mode.forwards()))),
    ("databases", Fixed(|_| sunstar_base::limits::DATABASES.to_string())),
    ("dir", Fixed(|gateway| gateway.cx.settings.directory.clone())),
    ("latency-monitor-threshold", Number(Parameter::LatencyMillis, 0, i64::MAX)),
    ("latency-tracking", Switch(Parameter::LatencyTracking)),
    ("maxclients", Number(Parameter::ClientsMax, 1, 4_294_967_295)),
    ("maxmemory", Fixed(|gateway| gateway.cx.settings.memory.to_string())),
    ("maxmemory-policy", Fixed(|_| "noeviction".to_owned())),
    (NOTIFY, Events),
    ("port", OfListener(|listener| listener.port.to_string())),
    ("protected-mode", Fixed(|gateway| yes_no(gateway.access.guard().policy().protected_mode))),
    ("proto-max-bulk-len", Size(Parameter::ArgumentMax, ARGUMENT_MAX)),
    ("requirepass", Fixed(|_| String::new())),
    ("save", Fixed(|_| String::new())),
    ("slowlog-log-slower-than", Number(Parameter::SlowMicros, -1, i64::MAX)),
    ("slowlog-max-len", Number(Parameter::SlowCommandsMax, 0, i64::MAX)),
    ("tcp-keepalive", Fixed(|gateway| gateway.cx.settings.keepalive_seconds.to_string())),
    ("timeout", Number(Parameter::IdleSeconds, 0, 2_147_483_647)),
];

fn yes_no(truth: bool) -> String {
    if truth { "yes" } else { "no" }.to_owned()
}

impl Kind {
    /// The value, as `CONFIG GET` says it.
    fn value(&self, gateway: &Gateway, listener: Listener) -> String {
        let parameters = &gateway.cx.stats.parameters;
        match self {
            Fixed(read) => read(gateway),
            OfListener(read) => read(listener),
            Number(parameter, ..) | Size(parameter, _) => parameters.get(*parameter).to_string(),
            Switch(parameter) => yes_no(parameters.get(*parameter) != 0),
            Events => text_of(gateway.pubsub.notifications),
            Limits => {
                let classes = Class::ALL.map(|class| {
                    let [hard, soft, seconds] = class.limits().map(|limit| parameters.get(limit));
                    format!("{} {hard} {soft} {seconds}", class.name())
                });
                classes.join(" ")
            }
        }
    }

    /// What is to change for the value to be `text`, as it is written in a configuration file.
    fn read(
        &self,
        gateway: &Gateway,
        listener: Listener,
        text: &str,
    ) -> Result<Vec<(Parameter, i64)>, String> {
        match self {
            Fixed(_) | OfListener(_) if self.value(gateway, listener) == text => Ok(Vec::new()),
            Fixed(_) | OfListener(_) => Err("can't set immutable config".to_owned()),
            Number(parameter, min, max) => match text.parse::<i64>() {
                Ok(value) if (*min..=*max).contains(&value) => Ok(vec![(*parameter, value)]),
                Ok(_) => Err(format!("argument must be between {min} and {max} inclusive")),
                Err(_) => Err("argument couldn't be parsed into an integer".to_owned()),
            },
            Size(parameter, max) => match bytes(text) {
                Some(value) if (SIZE_MIN..=*max).contains(&value) => Ok(vec![(*parameter, value)]),
                Some(_) => Err(format!("argument must be between {SIZE_MIN} and {max} inclusive")),
                None => Err("argument must be a memory value".to_owned()),
            },
            Switch(parameter) => match text.to_ascii_lowercase().as_str() {
                "yes" => Ok(vec![(*parameter, 1)]),
                "no" => Ok(vec![(*parameter, 0)]),
                _ => Err("argument must be 'yes' or 'no'".to_owned()),
            },
            Events => letters_of(text).map(|_| Vec::new()).map_err(str::to_owned),
            Limits => read_limits(text).map_err(str::to_owned),
        }
    }
}

/// Reads `class hard soft seconds`, as often as there are classes to be changed.
fn read_limits(text: &str) -> Result<Vec<(Parameter, i64)>, &'static str> {
    let words: Vec<&str> = text.split_whitespace().collect();
    if words.is_empty() || !words.len().is_multiple_of(4) {
        return Err("Wrong number of arguments in buffer limit configuration.");
    }
    let mut changes = Vec::new();
    for limits in words.chunks(4) {
        let class = match limits[0].to_ascii_lowercase().as_str() {
            "normal" => Class::Normal,
            "slave" | "replica" => Class::Replica,
            "pubsub" => Class::Listener,
            _ => return Err("Invalid client class specified in buffer limit configuration."),
        };
        let seconds = limits[3].parse().ok().filter(|&seconds: &i64| seconds >= 0);
        let values = [bytes(limits[1]), bytes(limits[2]), seconds];
        for (parameter, value) in class.limits().into_iter().zip(values) {
            let error =
                "Error in hard, soft or soft_seconds setting in buffer limit configuration.";
            changes.push((parameter, value.ok_or(error)?));
        }
    }
    Ok(changes)
}

/// An amount of memory: a number and perhaps a unit, `kb` being 1024 bytes and `k` 1000.
fn bytes(text: &str) -> Option<i64> {
    let digits = text.find(|letter: char| !letter.is_ascii_digit()).unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let factor = match unit.to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "k" => 1_000,
        "kb" => 1 << 10,
        "m" => 1_000_000,
        "mb" => 1 << 20,
        "g" => 1_000_000_000,
        "gb" => 1 << 30,
        _ => return None,
    };
    number.parse::<i64>().ok()?.checked_mul(factor)
}

pub(super) fn get(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let found = match patterns::select(args.from(2), SETTINGS.iter(), |(name, _)| *name) {
        Ok(found) => found,
        Err(error) => return state.fail(error),
    };
    let listener = state.client.listener;
    state.reply(|writer| {
        writer.map(found.len());
        for (name, kind) in found {
            writer.text(name);
            writer.text(&kind.value(gateway, listener));
        }
    })
}

/// All settings are changed, on all cores, or none.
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
        Ok(changes) => {
            let stamp = Stamp(gateway.cx.now, gateway.cx.settings.core);
            let changes = changes.into_iter();
            let change = |(parameter, value)| Assignment { parameter, value, stamp };
            let question = Question::Change(changes.map(change).collect());
            let verdict = gateway.broadcast(state, question);
            if let Some(at) = (2..args.len()).step_by(2).find(|&at| args.is(at, NOTIFY)) {
                gateway.pubsub.set_notifications(
                    &mut gateway.cx,
                    &mut gateway.inquiries,
                    letters_of(&args.text(at + 1)).expect("it was read"),
                );
            }
            verdict
        }
        Err(error) => state.fail(&error),
    }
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

fn read_changes(
    gateway: &Gateway,
    listener: Listener,
    args: Args<'_>,
) -> Result<Vec<(Parameter, i64)>, String> {
    let mut found = Vec::new();
    for at in (2..args.len()).step_by(2) {
        let Some((name, kind)) = SETTINGS.iter().find(|(name, _)| args.is(at, name)) else {
            let name = args.text(at);
            return Err(format!(
                "ERR Unknown option or number of arguments for CONFIG SET - '{name}'"
            ));
        };
        found.push((*name, kind, args.text(at + 1)));
    }
    let failed = |name: &str, why: &str| {
        format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {why}")
    };
    let mut changes = Vec::new();
    for (at, (name, kind, text)) in found.iter().enumerate() {
        if found[..at].iter().any(|(other, ..)| other == name) {
            return Err(failed(name, "duplicate parameter"));
        }
        changes.extend(kind.read(gateway, listener, text).map_err(|why| failed(name, &why))?);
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

pub(super) fn rewrite(_: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    state.fail("ERR The server is running without a config file")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_in_order() {
        assert!(SETTINGS.is_sorted_by(|one, other| one.0 < other.0));
    }

    #[test]
    fn limits_are_read_with_their_units() {
        assert_eq!(
            ["7", "2k", "2kb", "1GB", "1x", "", "-1"].map(bytes),
            [Some(7), Some(2_000), Some(2_048), Some(1 << 30), None, None, None]
        );
        let changes = read_limits("normal 1mb 512kb 9").expect("three limits");
        let expected = [1 << 20, 512 << 10, 9];
        assert_eq!(changes, Class::Normal.limits().into_iter().zip(expected).collect::<Vec<_>>());
        assert!(read_limits("normal 1mb 1mb").is_err() && read_limits("nobody 1 1 1").is_err());
    }
}
