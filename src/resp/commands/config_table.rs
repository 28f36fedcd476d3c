//! The settings of `CONFIG`: whose they are, and how their values are read and written.

use sunstar_acl::PUBSUB_DEFAULT;
use sunstar_base::eviction::{Eviction, POLICIES};
use sunstar_base::settings::{ClusterSettings, KEYSPACE_EVENTS, SPREAD_EVENTS};

use self::Form::{Bytes, Choice, Names, Number, Numbers, Policy, Switch};
use self::Kind::{Cluster, Events, Fixed, Limits, MaxMemory, MinReplicas, Node};
use super::script_kill::{BUSY_THRESHOLD, BUSY_THRESHOLD_MS};
use super::sentinel::FIRST_NAME;
use crate::gateway::Gateway;
use crate::node::{
    ARGUMENT_MAX, Class, LOG_LEVELS, Listener, MASTER_NAMES, Parameter, QUERY_MAX, REPLICA_ROLE,
    SIZE_MIN, WITHOUT_PASSWORD,
};
use crate::pubsub::{each_letter, letters_of, text_of};

/// Bytes of a value that the cluster stores, at most.
const VALUE_MAX: usize = 4 << 10;

const INT_MAX: i64 = i32::MAX as i64;

const NO_INTEGER: &str = "argument couldn't be parsed into an integer";
const NO_BYTES: &str = "argument must be a memory value";

/// Whether a setting is fixed, a node's own or the cluster's.
pub(super) enum Kind {
    /// The setting cannot change, so it can only be set to its current value, which may depend on the client's listener.
    Fixed(fn(&Gateway, Listener) -> String),
    /// Each node has its own value, until `CONFIG REWRITE` makes one the cluster's.
    Node(Parameter, Form),
    /// `client-output-buffer-limit`, which is each node's own as with `Node`.
    Limits,
    /// The cluster stores the setting. The text is its default.
    Cluster(Form, &'static str),
    /// `maxmemory`, which the cluster stores. By default it is the node's `--memory`.
    MaxMemory,
    /// `min-replicas-to-write`, which the cluster stores: at most the followers that have each write before its reply.
    MinReplicas,
    /// `notify-keyspace-events`, which the cluster stores from version 5 on.
    Events,
}

/// The values that a setting may have.
#[derive(Clone, Copy)]
pub(super) enum Form {
    /// A number between these bounds, inclusive.
    Number(i64, i64),
    /// A number of bytes between these bounds, perhaps with a unit.
    Bytes(i64, i64),
    /// The value is `yes` or `no`.
    Switch,
    Choice(&'static [&'static str]),
    Policy,
    /// The value is pairs of numbers, as for `save`.
    Numbers,
    /// The value is one or more words.
    Names,
}

/// What `CONFIG SET` is to assign. This node may lag, so a value is not left out for being the one that it knows.
#[derive(Default)]
pub(super) struct Changes {
    pub(super) parameters: Vec<(Parameter, i64)>,
    pub(super) stored: ClusterSettings,
}

const COUNT: Form = Number(0, i64::MAX);

/// The settings that have an effect here, by name.
const EFFECTIVE: &[(&str, Kind)] = &[
    (PUBSUB_DEFAULT, Cluster(Choice(&["allchannels", "resetchannels"]), "resetchannels")),
    ("acllog-max-len", Node(Parameter::RefusalsMax, COUNT)),
    // Every write is in the log of most replicas, durably, before it is answered.
    ("appendfsync", Fixed(|_, _| "always".to_owned())),
    ("appendonly", Fixed(|_, _| "yes".to_owned())),
    ("bind", Fixed(|_, listener| listener.ip.to_string())),
    (BUSY_THRESHOLD, Cluster(COUNT, BUSY_THRESHOLD_MS)),
    ("client-output-buffer-limit", Limits),
    ("client-query-buffer-limit", Node(Parameter::QueryMax, Bytes(SIZE_MIN, QUERY_MAX))),
    ("cluster-enabled", Fixed(|_, listener| yes_no(!listener.mode.forwards()))),
    ("cluster-require-full-coverage", Fixed(|_, _| yes_no(false))),
    ("databases", Fixed(|_, _| sunstar_base::limits::DATABASES.to_string())),
    ("dir", Fixed(|gateway, _| gateway.cx.settings.directory.clone())),
    ("io-threads", Fixed(|gateway, _| gateway.cx.settings.smp.to_string())),
    ("latency-monitor-threshold", Node(Parameter::LatencyMillis, COUNT)),
    ("latency-tracking", Node(Parameter::LatencyTracking, Switch)),
    ("lfu-decay-time", Cluster(Number(0, INT_MAX), "1")),
    ("lfu-log-factor", Cluster(Number(0, INT_MAX), "10")),
    ("loglevel", Node(Parameter::LogLevel, Choice(&LOG_LEVELS))),
    ("maxclients", Node(Parameter::ClientsMax, Number(1, 4_294_967_295))),
    ("maxmemory", MaxMemory),
    ("maxmemory-clients", Fixed(|_, _| "0".to_owned())),
    ("maxmemory-policy", Cluster(Policy, "noeviction")),
    ("maxmemory-samples", Cluster(Number(1, Eviction::SAMPLES_MAX as i64), "5")),
    ("min-replicas-to-write", MinReplicas),
    (KEYSPACE_EVENTS, Events),
    ("port", Fixed(|_, listener| listener.port.to_string())),
    ("protected-mode", Fixed(|it, _| yes_no(it.access.guard().policy().protected_mode))),
    ("proto-max-bulk-len", Node(Parameter::ArgumentMax, Bytes(SIZE_MIN, ARGUMENT_MAX))),
    ("replicaof", Fixed(|_, _| String::new())),
    ("requirepass", Fixed(|_, _| String::new())),
    (MASTER_NAMES, Cluster(Names, FIRST_NAME)),
    (REPLICA_ROLE, Cluster(Switch, "no")),
    (WITHOUT_PASSWORD, Cluster(Switch, "no")),
    ("slaveof", Fixed(|_, _| String::new())),
    ("slowlog-log-slower-than", Node(Parameter::SlowMicros, Number(-1, i64::MAX))),
    ("slowlog-max-len", Node(Parameter::SlowCommandsMax, COUNT)),
    ("tcp-keepalive", Node(Parameter::KeepaliveSeconds, Number(0, INT_MAX))),
    ("timeout", Node(Parameter::IdleSeconds, Number(0, INT_MAX))),
];

const _: () =
    assert!(Eviction::SAMPLES == 5 && Eviction::LOG_FACTOR == 10 && Eviction::DECAY_MINUTES == 1);

/// The settings for parts of Redis that have no counterpart here. Tools read and set them, so they are stored.
const WITHOUT_EFFECT: &[(&str, Kind)] = &[
    ("activedefrag", Cluster(Switch, "no")),
    ("activerehashing", Cluster(Switch, "yes")),
    ("auto-aof-rewrite-min-size", Cluster(Bytes(0, i64::MAX), "67108864")),
    ("auto-aof-rewrite-percentage", Cluster(Number(0, INT_MAX), "100")),
    ("dynamic-hz", Cluster(Switch, "yes")),
    ("hash-max-listpack-entries", Cluster(COUNT, "512")),
    ("hash-max-listpack-value", Cluster(Bytes(0, i64::MAX), "64")),
    ("hll-sparse-max-bytes", Cluster(Bytes(0, i64::MAX), "3000")),
    ("hz", Cluster(Number(0, INT_MAX), "100")),
    ("lazyfree-lazy-eviction", Cluster(Switch, "no")),
    ("lazyfree-lazy-expire", Cluster(Switch, "no")),
    ("lazyfree-lazy-server-del", Cluster(Switch, "no")),
    ("lazyfree-lazy-user-del", Cluster(Switch, "no")),
    ("lazyfree-lazy-user-flush", Cluster(Switch, "no")),
    ("list-compress-depth", Cluster(Number(0, INT_MAX), "0")),
    ("list-max-listpack-size", Cluster(Number(-INT_MAX - 1, INT_MAX), "-2")),
    ("maxmemory-eviction-tenacity", Cluster(Number(0, 100), "10")),
    ("min-replicas-max-lag", Cluster(Number(0, INT_MAX), "10")),
    ("rdbcompression", Cluster(Switch, "no")),
    ("repl-backlog-size", Cluster(Bytes(1, i64::MAX), "1048576")),
    ("replica-read-only", Cluster(Switch, "yes")),
    ("sanitize-dump-payload", Cluster(Choice(&["no", "yes", "clients"]), "yes")),
    ("save", Cluster(Numbers, "")),
    ("set-max-intset-entries", Cluster(COUNT, "512")),
    ("set-max-listpack-entries", Cluster(COUNT, "128")),
    ("set-max-listpack-value", Cluster(COUNT, "64")),
    ("stop-writes-on-bgsave-error", Cluster(Switch, "yes")),
    ("stream-node-max-bytes", Cluster(Bytes(0, i64::MAX), "4096")),
    ("stream-node-max-entries", Cluster(COUNT, "100")),
    ("zset-max-listpack-entries", Cluster(COUNT, "128")),
    ("zset-max-listpack-value", Cluster(Bytes(0, i64::MAX), "64")),
];

/// The older names of settings, each with the current name.
const ALIASES: &[(&str, &str)] = &[
    ("hash-max-ziplist-entries", "hash-max-listpack-entries"),
    ("hash-max-ziplist-value", "hash-max-listpack-value"),
    ("list-max-ziplist-size", "list-max-listpack-size"),
    ("lua-time-limit", "busy-reply-threshold"),
    ("min-slaves-max-lag", "min-replicas-max-lag"),
    ("min-slaves-to-write", "min-replicas-to-write"),
    ("slave-read-only", "replica-read-only"),
    ("zset-max-ziplist-entries", "zset-max-listpack-entries"),
    ("zset-max-ziplist-value", "zset-max-listpack-value"),
];

pub(super) type Setting = &'static (&'static str, Kind);

pub(super) fn settings() -> impl Iterator<Item = Setting> {
    EFFECTIVE.iter().chain(WITHOUT_EFFECT)
}

/// Every name that a client may use, with its setting.
pub(super) fn names() -> impl Iterator<Item = (&'static str, Setting)> {
    let aliases =
        ALIASES.iter().filter_map(|&(old, new)| Some((old, settings().find(|it| it.0 == new)?)));
    settings().map(|setting| (setting.0, setting)).chain(aliases)
}

/// The name and the value under which the cluster stores a setting that comes by another way than `CONFIG SET`.
///
/// # Errors
/// Why `CONFIG SET` would not store it.
pub fn checked_setting(name: &str, text: &str) -> Result<(&'static str, String), String> {
    const SPREAD: Setting = &(SPREAD_EVENTS, Cluster(Switch, "no"));
    let mut all = names().chain([(SPREAD_EVENTS, SPREAD)]);
    let found = all.find(|(known, _)| known.eq_ignore_ascii_case(name));
    let (_, (name, kind)) = found.ok_or("there is no such setting")?;
    Ok((name, kind.read(text)?))
}

/// The names of the stored settings whose values nodes pass over, each with the reason.
pub fn unusable_settings(stored: &ClusterSettings) -> impl Iterator<Item = (&'static str, String)> {
    settings().filter_map(|(name, kind)| {
        let text = stored.get(name)?;
        match kind.read(text) {
            // Any order of letters will do, and an unknown letter selects nothing.
            _ if matches!(kind, Events) => None,
            Ok(value) if value == text => None,
            Ok(value) => Some((*name, format!("it must be stored as {value}"))),
            Err(why) => Some((*name, why)),
        }
    })
}

fn yes_no(truth: bool) -> String {
    if truth { "yes" } else { "no" }.to_owned()
}

/// A setting's value, as `CONFIG GET` says it.
pub(super) fn value_of(gateway: &Gateway, listener: Listener, (name, kind): Setting) -> String {
    let (parameters, stored) = (&gateway.cx.stats.parameters, gateway.cx.stored.get(name));
    match kind {
        Fixed(read) => read(gateway, listener),
        Node(parameter, Switch) => yes_no(parameters.get(*parameter) != 0),
        Node(parameter, Choice(choices)) => choices[parameters.size(*parameter)].to_owned(),
        Node(parameter, _) => parameters.get(*parameter).to_string(),
        Limits => {
            let classes = Class::ALL.map(|class| {
                let [hard, soft, seconds] = class.limits().map(|limit| parameters.get(limit));
                format!("{} {hard} {soft} {seconds}", class.name())
            });
            classes.join(" ")
        }
        Cluster(_, default) => stored.unwrap_or(default).to_owned(),
        MaxMemory => stored.map_or_else(|| gateway.cx.settings.memory.to_string(), str::to_owned),
        // The value is capped, because groups may have shrunk since it was stored.
        MinReplicas => {
            let wanted = stored.and_then(|it| it.parse().ok()).unwrap_or(0);
            gateway.cx.view.replicas_written().min(wanted).to_string()
        }
        Events => text_of(gateway.pubsub.notifications),
    }
}

impl Kind {
    /// Whether a client has given this node a value that the cluster has not stored.
    pub(super) fn is_set_here(&self, gateway: &Gateway) -> bool {
        let is_own = |parameter| gateway.cx.stats.parameters.is_own(parameter);
        match self {
            Node(parameter, _) => is_own(*parameter),
            Limits => Class::ALL.into_iter().flat_map(Class::limits).any(is_own),
            _ => false,
        }
    }

    /// The value as the cluster stores it, or Redis' words for what is wrong with it.
    fn read(&self, text: &str) -> Result<String, String> {
        match self {
            Fixed(_) => Err("can't set immutable config".to_owned()),
            _ if text.len() > VALUE_MAX => {
                Err(format!("argument must have at most {VALUE_MAX} bytes"))
            }
            Node(_, form) | Cluster(form, _) => form.read(text),
            Limits => Ok(read_limits(text).map(|_| text.to_owned())?),
            MaxMemory => Bytes(0, i64::MAX).read(text),
            MinReplicas => Number(0, INT_MAX).read(text),
            Events => Ok(each_letter(letters_of(text)?)),
        }
    }

    /// The values of the node's own parameters that `text` sets.
    pub(super) fn parameters(&self, text: &str) -> Result<Vec<(Parameter, i64)>, String> {
        match self {
            Node(parameter, Choice(choices)) => {
                let value = self.read(text)?;
                let found = (0..).zip(*choices).filter(|(_, choice)| **choice == value);
                Ok(found.map(|(position, _)| (*parameter, position)).collect())
            }
            Node(parameter, _) => {
                let value = self.read(text)?;
                Ok(vec![(*parameter, value.parse().unwrap_or((value == "yes").into()))])
            }
            Limits => read_limits(text).map_err(str::to_owned),
            _ => Ok(Vec::new()),
        }
    }
}

impl Changes {
    /// Adds what is to change for a setting's value to be `text`, as it is written in a configuration file.
    pub(super) fn add(
        &mut self,
        gateway: &Gateway,
        listener: Listener,
        setting @ (name, kind): Setting,
        text: &str,
    ) -> Result<(), String> {
        let replicas = gateway.cx.view.replicas_written();
        match kind {
            Fixed(_) if value_of(gateway, listener, setting).eq_ignore_ascii_case(text) => {}
            // Older programs would ignore these two settings.
            _ if (*name == PUBSUB_DEFAULT || matches!(kind, MinReplicas))
                && !gateway.cx.rules.has_provisioning_settings() =>
            {
                if kind.read(text)? != value_of(gateway, listener, setting) {
                    return Err(
                        "it needs cluster version 6: finish the upgrade of all nodes".to_owned()
                    );
                }
            }
            MinReplicas if text.parse().is_ok_and(|it: usize| it > replicas) => {
                return Err(format!(
                    "argument must be at most {replicas}, the other replicas in a majority of the smallest group: raise the number of replicas first"
                ));
            }
            Node(..) | Limits => self.parameters.extend(kind.parameters(text)?),
            Events => self.add_events(letters_of(text)?, gateway.cx.listeners.has_plain()),
            _ => self.stored.set(name, &kind.read(text)?),
        }
        Ok(())
    }

    /// Adds the classes of keyspace events, and whether those go to all nodes.
    pub(super) fn add_events(&mut self, letters: u128, spread: bool) {
        self.stored.set(KEYSPACE_EVENTS, &each_letter(letters));
        self.stored.set(SPREAD_EVENTS, &yes_no(spread));
    }
}

impl Form {
    /// The value as it is stored and shown, or Redis' words for what is wrong with it.
    fn read(self, text: &str) -> Result<String, String> {
        let within = |value: i64, min, max| {
            let error = format!("argument must be between {min} and {max} inclusive");
            (min..=max).contains(&value).then(|| value.to_string()).ok_or(error)
        };
        let one_of = |choices: &[&str]| {
            let error = format!("argument(s) must be one of the following: {}", choices.join(", "));
            let found = choices.iter().find(|it| it.eq_ignore_ascii_case(text));
            found.map(ToString::to_string).ok_or(error)
        };
        let words: Vec<&str> = text.split_whitespace().collect();
        match self {
            Number(min, max) => within(text.parse().or(Err(NO_INTEGER))?, min, max),
            Bytes(min, max) => within(bytes(text).ok_or(NO_BYTES)?, min, max),
            Switch => one_of(&["yes", "no"]).or(Err("argument must be 'yes' or 'no'".to_owned())),
            Choice(choices) => one_of(choices),
            Policy => one_of(&POLICIES.map(|(name, _)| name)),
            Numbers
                if words.len() % 2 == 1 || words.iter().any(|it| it.parse::<u64>().is_err()) =>
            {
                Err("Invalid save parameters".to_owned())
            }
            Names if words.is_empty() => {
                Err("argument must be one or more names, with spaces between".to_owned())
            }
            Numbers | Names => Ok(words.join(" ")),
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
            "pubsub" => Class::PubSub,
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_in_order_and_their_defaults_are_valid() {
        for table in [EFFECTIVE, WITHOUT_EFFECT] {
            assert!(table.is_sorted_by(|one, other| one.0 < other.0));
        }
        assert_eq!(names().count(), settings().count() + ALIASES.len());
        for (name, kind) in settings() {
            if let Cluster(form, default) = kind {
                assert_eq!(form.read(default).as_deref(), Ok(*default), "{name}");
            }
        }
    }

    #[test]
    fn every_way_in_is_checked_as_config_set_is() {
        for (name, text, stored) in [
            ("MAXMEMORY", "2kb", ("maxmemory", "2048")),
            ("lua-time-limit", "07", ("busy-reply-threshold", "7")),
            (KEYSPACE_EVENTS, "KA", (KEYSPACE_EVENTS, "g$lshzxetdK")),
            (SPREAD_EVENTS, "YES", (SPREAD_EVENTS, "yes")),
        ] {
            assert_eq!(checked_setting(name, text), Ok((stored.0, stored.1.to_owned())));
        }
        for (name, text) in [
            ("maxmemory-samples", "65"),
            ("maxclients", "0"),
            ("client-output-buffer-limit", "normal"),
            ("requirepass", "secret"),
            ("nosuch", "1"),
        ] {
            assert!(checked_setting(name, text).is_err(), "{name}");
        }
    }

    #[test]
    fn eviction_passes_over_exactly_the_values_that_the_table_calls_unusable() {
        let rule = |it: &ClusterSettings| (Eviction::of(it), sunstar_base::eviction::maxmemory(it));
        let mut plain = ClusterSettings::default();
        plain.set("maxmemory-policy", "allkeys-lfu");
        let texts = "-1 2 +2 02 2kb x 64 65 2147483647 2147483648 4294967295 9223372036854775808";
        for name in ["maxmemory", "maxmemory-samples", "lfu-log-factor", "lfu-decay-time"] {
            for text in texts.split(' ') {
                let mut stored = plain.clone();
                stored.set(name, text);
                let is_unusable = unusable_settings(&stored).next().is_some();
                assert_eq!(rule(&stored) == rule(&plain), is_unusable, "{name} {text}");
            }
        }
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
