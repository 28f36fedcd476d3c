//! The table of `CONFIG` settings: their scope, and how their values are parsed and formatted.

use sunstar_acl::PUBSUB_DEFAULT_SETTING;
use sunstar_base::eviction::{Eviction, POLICIES};
use sunstar_base::settings::{ClusterSettings, KEYSPACE_EVENTS, SPREAD_EVENTS};

use self::SettingKind::{
    ClusterWide, KeyspaceEvents, MaxMemory, MinReplicas, Node, OutputLimits, ReadOnly,
};
use self::ValueType::{Bytes, Choice, EvictionPolicy, Number, NumberPairs, WordList, YesNo};
use super::script_kill::{BUSY_THRESHOLD_SETTING, DEFAULT_BUSY_THRESHOLD_MS};
use super::sentinel::DEFAULT_MASTER_NAME;
use crate::gateway::Gateway;
use crate::node::{
    AcceptingListener, BULK_LEN_MAX, ClientClass, LOG_LEVELS, MASTER_NAMES_SETTING, Parameter,
    QUERY_BUFFER_MAX, REPLICA_ROLE_SETTING, REQUEST_SIZE_LIMIT_MIN, WITHOUT_PASSWORD_SETTING,
};
use crate::pubsub::{event_letters, format_event_classes, parse_event_classes};

/// The maximum length in bytes of a stored setting's value.
const SETTING_BYTES_MAX: usize = 4 << 10;

const INT_MAX: i64 = i32::MAX as i64;

const INVALID_INTEGER: &str = "argument couldn't be parsed into an integer";
const INVALID_MEMORY_VALUE: &str = "argument must be a memory value";

/// Whether a setting is fixed, node-local or cluster-wide.
pub(super) enum SettingKind {
    /// The setting cannot change, so it can only be set to its current value, which may depend on the client's listener.
    ReadOnly(fn(&Gateway, AcceptingListener) -> String),
    /// Each node has its own value, until `CONFIG REWRITE` makes one the cluster's.
    Node(Parameter, ValueType),
    /// `client-output-buffer-limit`, which is node-local.
    OutputLimits,
    /// A cluster-wide setting, with its value type and its default value.
    ClusterWide(ValueType, &'static str),
    /// `maxmemory`, which the cluster stores. By default it is the node's `--memory`.
    MaxMemory,
    /// `min-replicas-to-write`, which the cluster stores. It cannot exceed the number of followers in a write quorum.
    MinReplicas,
    /// `notify-keyspace-events`.
    KeyspaceEvents,
}

#[derive(Clone, Copy)]
pub(super) enum ValueType {
    /// A number between these bounds, inclusive.
    Number(i64, i64),
    /// A number of bytes between these bounds, perhaps with a unit.
    Bytes(i64, i64),
    YesNo,
    Choice(&'static [&'static str]),
    EvictionPolicy,
    /// The value is pairs of numbers, as for `save`.
    NumberPairs,
    /// The value is one or more words.
    WordList,
}

/// The assignments of one `CONFIG SET`, even those equal to this node's current values, which may be outdated.
#[derive(Default)]
pub(super) struct ConfigChanges {
    pub(super) node_parameters: Vec<(Parameter, i64)>,
    pub(super) cluster_settings: ClusterSettings,
}

const NON_NEGATIVE_NUMBER: ValueType = Number(0, i64::MAX);

/// The settings that have an effect here, by name.
const SUPPORTED_SETTINGS: &[(&str, SettingKind)] = &[
    (
        PUBSUB_DEFAULT_SETTING,
        ClusterWide(Choice(&["allchannels", "resetchannels"]), "resetchannels"),
    ),
    ("acllog-max-len", Node(Parameter::AclLogMax, NON_NEGATIVE_NUMBER)),
    ("active-defrag-cycle-max", ClusterWide(Number(1, 99), "50")),
    ("active-defrag-cycle-min", ClusterWide(Number(1, 99), "1")),
    ("active-defrag-ignore-bytes", ClusterWide(Bytes(1, i64::MAX), "8388608")),
    ("active-defrag-threshold-lower", ClusterWide(Number(0, 1_000), "10")),
    ("active-defrag-threshold-upper", ClusterWide(Number(0, 1_000), "20")),
    ("activedefrag", ClusterWide(YesNo, "yes")),
    // Every write is in the log of most replicas, durably, before it is answered.
    ("appendfsync", ReadOnly(|_, _| "always".to_owned())),
    ("appendonly", ReadOnly(|_, _| "yes".to_owned())),
    ("bind", ReadOnly(|_, listener| listener.ip.to_string())),
    (BUSY_THRESHOLD_SETTING, ClusterWide(NON_NEGATIVE_NUMBER, DEFAULT_BUSY_THRESHOLD_MS)),
    ("client-output-buffer-limit", OutputLimits),
    (
        "client-query-buffer-limit",
        Node(Parameter::QueryBufferMax, Bytes(REQUEST_SIZE_LIMIT_MIN, QUERY_BUFFER_MAX)),
    ),
    ("cluster-enabled", ReadOnly(|_, listener| yes_no(!listener.redis_mode.proxies()))),
    ("cluster-require-full-coverage", ReadOnly(|_, _| yes_no(false))),
    ("databases", ReadOnly(|_, _| sunstar_base::limits::DATABASES.to_string())),
    ("dir", ReadOnly(|gateway, _| gateway.cx.settings.directory.clone())),
    ("io-threads", ReadOnly(|gateway, _| gateway.cx.settings.core_count.to_string())),
    ("latency-monitor-threshold", Node(Parameter::LatencyThresholdMs, NON_NEGATIVE_NUMBER)),
    ("latency-tracking", Node(Parameter::LatencyTracking, YesNo)),
    ("lfu-decay-time", ClusterWide(Number(0, INT_MAX), "1")),
    ("lfu-log-factor", ClusterWide(Number(0, INT_MAX), "10")),
    ("loglevel", Node(Parameter::LogLevel, Choice(&LOG_LEVELS))),
    ("maxclients", Node(Parameter::ClientsMax, Number(1, 4_294_967_295))),
    ("maxmemory", MaxMemory),
    ("maxmemory-clients", ReadOnly(|_, _| "0".to_owned())),
    ("maxmemory-policy", ClusterWide(EvictionPolicy, "noeviction")),
    ("maxmemory-samples", ClusterWide(Number(1, Eviction::SAMPLES_MAX as i64), "5")),
    ("min-replicas-to-write", MinReplicas),
    (KEYSPACE_EVENTS, KeyspaceEvents),
    ("port", ReadOnly(|_, listener| listener.port.to_string())),
    ("protected-mode", ReadOnly(|it, _| yes_no(it.acl.acl().login_policy().protected_mode))),
    (
        "proto-max-bulk-len",
        Node(Parameter::ArgumentBytesMax, Bytes(REQUEST_SIZE_LIMIT_MIN, BULK_LEN_MAX)),
    ),
    ("replicaof", ReadOnly(|_, _| String::new())),
    ("requirepass", ReadOnly(|_, _| String::new())),
    (MASTER_NAMES_SETTING, ClusterWide(WordList, DEFAULT_MASTER_NAME)),
    (REPLICA_ROLE_SETTING, ClusterWide(YesNo, "no")),
    (WITHOUT_PASSWORD_SETTING, ClusterWide(YesNo, "no")),
    ("slaveof", ReadOnly(|_, _| String::new())),
    ("slowlog-log-slower-than", Node(Parameter::SlowLogMicros, Number(-1, i64::MAX))),
    ("slowlog-max-len", Node(Parameter::SlowLogLenMax, NON_NEGATIVE_NUMBER)),
    ("tcp-keepalive", Node(Parameter::KeepaliveSeconds, Number(0, INT_MAX))),
    ("timeout", Node(Parameter::ClientIdleSeconds, Number(0, INT_MAX))),
];

const _: () =
    assert!(Eviction::SAMPLES == 5 && Eviction::LOG_FACTOR == 10 && Eviction::DECAY_MINUTES == 1);

/// The settings for parts of Redis that have no counterpart here. Tools read and set them, so they are stored.
const IGNORED_SETTINGS: &[(&str, SettingKind)] = &[
    ("active-defrag-max-scan-fields", ClusterWide(Number(1, i64::MAX), "1000")),
    ("activerehashing", ClusterWide(YesNo, "yes")),
    ("auto-aof-rewrite-min-size", ClusterWide(Bytes(0, i64::MAX), "67108864")),
    ("auto-aof-rewrite-percentage", ClusterWide(Number(0, INT_MAX), "100")),
    ("dynamic-hz", ClusterWide(YesNo, "yes")),
    ("hash-max-listpack-entries", ClusterWide(NON_NEGATIVE_NUMBER, "512")),
    ("hash-max-listpack-value", ClusterWide(Bytes(0, i64::MAX), "64")),
    ("hll-sparse-max-bytes", ClusterWide(Bytes(0, i64::MAX), "3000")),
    ("hz", ClusterWide(Number(0, INT_MAX), "100")),
    ("lazyfree-lazy-eviction", ClusterWide(YesNo, "no")),
    ("lazyfree-lazy-expire", ClusterWide(YesNo, "no")),
    ("lazyfree-lazy-server-del", ClusterWide(YesNo, "no")),
    ("lazyfree-lazy-user-del", ClusterWide(YesNo, "no")),
    ("lazyfree-lazy-user-flush", ClusterWide(YesNo, "no")),
    ("list-compress-depth", ClusterWide(Number(0, INT_MAX), "0")),
    ("list-max-listpack-size", ClusterWide(Number(-INT_MAX - 1, INT_MAX), "-2")),
    ("maxmemory-eviction-tenacity", ClusterWide(Number(0, 100), "10")),
    ("min-replicas-max-lag", ClusterWide(Number(0, INT_MAX), "10")),
    ("rdbcompression", ClusterWide(YesNo, "no")),
    ("repl-backlog-size", ClusterWide(Bytes(1, i64::MAX), "1048576")),
    ("replica-read-only", ClusterWide(YesNo, "yes")),
    ("sanitize-dump-payload", ClusterWide(Choice(&["no", "yes", "clients"]), "yes")),
    ("save", ClusterWide(NumberPairs, "")),
    ("set-max-intset-entries", ClusterWide(NON_NEGATIVE_NUMBER, "512")),
    ("set-max-listpack-entries", ClusterWide(NON_NEGATIVE_NUMBER, "128")),
    ("set-max-listpack-value", ClusterWide(NON_NEGATIVE_NUMBER, "64")),
    ("stop-writes-on-bgsave-error", ClusterWide(YesNo, "yes")),
    ("stream-node-max-bytes", ClusterWide(Bytes(0, i64::MAX), "4096")),
    ("stream-node-max-entries", ClusterWide(NON_NEGATIVE_NUMBER, "100")),
    ("zset-max-listpack-entries", ClusterWide(NON_NEGATIVE_NUMBER, "128")),
    ("zset-max-listpack-value", ClusterWide(Bytes(0, i64::MAX), "64")),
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

pub(super) type Setting = &'static (&'static str, SettingKind);

pub(super) fn all_settings() -> impl Iterator<Item = Setting> {
    SUPPORTED_SETTINGS.iter().chain(IGNORED_SETTINGS)
}

/// Every name that a client may use, with its setting.
pub(super) fn settings_with_aliases() -> impl Iterator<Item = (&'static str, Setting)> {
    let find = |name: &str| all_settings().find(|it| it.0 == name);
    let aliases = ALIASES.iter().filter_map(move |&(old, new)| Some((old, find(new)?)));
    all_settings().map(|setting| (setting.0, setting)).chain(aliases)
}

/// Whether `CONFIG` knows a setting of this name.
pub(crate) fn is_setting(name: &[u8]) -> bool {
    settings_with_aliases().any(|(known, _)| known.as_bytes().eq_ignore_ascii_case(name))
}

/// Validates a setting that does not come from `CONFIG SET`, and returns its canonical name and value.
///
/// # Errors
/// If `CONFIG SET` would not store it.
pub fn validate_setting(name: &str, text: &str) -> Result<(&'static str, String), String> {
    const SPREAD_EVENTS_SETTING: Setting = &(SPREAD_EVENTS, ClusterWide(YesNo, "no"));
    let mut all = settings_with_aliases().chain([(SPREAD_EVENTS, SPREAD_EVENTS_SETTING)]);
    let found = all.find(|(known, _)| known.eq_ignore_ascii_case(name));
    let (_, (name, kind)) = found.ok_or("there is no such setting")?;
    Ok((name, kind.normalize(text)?))
}

/// Returns the stored settings that nodes ignore because their values are invalid, each with the reason.
pub fn invalid_settings(stored: &ClusterSettings) -> impl Iterator<Item = (&'static str, String)> {
    all_settings().filter_map(|(name, kind)| {
        let text = stored.get(name)?;
        match kind.normalize(text) {
            // Keyspace event letters may be in any order, and an unknown letter selects nothing.
            _ if matches!(kind, KeyspaceEvents) => None,
            Ok(value) if value == text => None,
            Ok(value) => Some((*name, format!("it must be stored as {value}"))),
            Err(reason) => Some((*name, reason)),
        }
    })
}

/// Returns the stored value of the cluster-wide setting `name` if it is valid, and otherwise its default.
pub(super) fn effective_value<'a>(stored: &'a ClusterSettings, name: &str) -> &'a str {
    let Some((_, ClusterWide(form, default))) = all_settings().find(|it| it.0 == name) else {
        unreachable!("{name} is a setting of the cluster");
    };
    let is_valid = |text: &&str| form.normalize(text).is_ok_and(|value| value == *text);
    stored.get(name).filter(is_valid).unwrap_or(default)
}

fn yes_no(value: bool) -> String {
    if value { "yes" } else { "no" }.to_owned()
}

/// Returns a setting's value as `CONFIG GET` shows it.
pub(super) fn value_of(
    gateway: &Gateway,
    listener: AcceptingListener,
    (name, kind): Setting,
) -> String {
    let (parameters, stored) =
        (&gateway.cx.stats.node_parameters, gateway.cx.cluster_settings.get(name));
    match kind {
        ReadOnly(read) => read(gateway, listener),
        Node(parameter, YesNo) => yes_no(parameters.get(*parameter) != 0),
        Node(parameter, Choice(choices)) => choices[parameters.get_usize(*parameter)].to_owned(),
        Node(parameter, _) => parameters.get(*parameter).to_string(),
        OutputLimits => {
            let classes = ClientClass::ALL.map(|class| {
                let [hard, soft, seconds] = class.limits().map(|limit| parameters.get(limit));
                format!("{} {hard} {soft} {seconds}", class.name())
            });
            classes.join(" ")
        }
        ClusterWide(_, default) => stored.unwrap_or(default).to_owned(),
        MaxMemory => {
            stored.map_or_else(|| gateway.cx.settings.memory_max.to_string(), str::to_owned)
        }
        // Cap `min-replicas-to-write` at a write quorum's followers: groups may have shrunk since it was set.
        MinReplicas => {
            let wanted = stored.and_then(|it| it.parse().ok()).unwrap_or(0);
            gateway.cx.topology.write_quorum_followers().min(wanted).to_string()
        }
        KeyspaceEvents => format_event_classes(gateway.pubsub.keyspace_events_config),
    }
}

impl SettingKind {
    /// Whether a client has given this node a value that the cluster has not stored.
    pub(super) fn has_local_override(&self, gateway: &Gateway) -> bool {
        let is_own = |parameter| gateway.cx.stats.node_parameters.is_node_local(parameter);
        match self {
            Node(parameter, _) => is_own(*parameter),
            OutputLimits => ClientClass::ALL.into_iter().flat_map(ClientClass::limits).any(is_own),
            _ => false,
        }
    }

    /// Returns the canonical form of a value, or Redis' error message if it is invalid.
    fn normalize(&self, text: &str) -> Result<String, String> {
        match self {
            ReadOnly(_) => Err("can't set immutable config".to_owned()),
            _ if text.len() > SETTING_BYTES_MAX => {
                Err(format!("argument must have at most {SETTING_BYTES_MAX} bytes"))
            }
            Node(_, form) | ClusterWide(form, _) => form.normalize(text),
            OutputLimits => Ok(parse_output_limits(text).map(|_| text.to_owned())?),
            MaxMemory => Bytes(0, i64::MAX).normalize(text),
            MinReplicas => Number(0, INT_MAX).normalize(text),
            KeyspaceEvents => Ok(event_letters(parse_event_classes(text)?)),
        }
    }

    /// The values of the node's own parameters that `text` sets.
    pub(super) fn parse_parameters(&self, text: &str) -> Result<Vec<(Parameter, i64)>, String> {
        match self {
            Node(parameter, Choice(choices)) => {
                let value = self.normalize(text)?;
                let found = (0..).zip(*choices).filter(|(_, choice)| **choice == value);
                Ok(found.map(|(position, _)| (*parameter, position)).collect())
            }
            Node(parameter, _) => {
                let value = self.normalize(text)?;
                Ok(vec![(*parameter, value.parse().unwrap_or((value == "yes").into()))])
            }
            OutputLimits => parse_output_limits(text).map_err(str::to_owned),
            _ => Ok(Vec::new()),
        }
    }
}

impl ConfigChanges {
    /// Adds the changes that give a setting the value `text`, in configuration file syntax.
    pub(super) fn add(
        &mut self,
        gateway: &Gateway,
        listener: AcceptingListener,
        setting @ (name, kind): Setting,
        text: &str,
    ) -> Result<(), String> {
        let replicas = gateway.cx.topology.write_quorum_followers();
        match kind {
            ReadOnly(_) if value_of(gateway, listener, setting).eq_ignore_ascii_case(text) => {}
            MinReplicas if text.parse().is_ok_and(|it: usize| it > replicas) => {
                return Err(format!(
                    "argument must be at most {replicas}, the other replicas in a majority of the smallest group: raise the number of replicas first"
                ));
            }
            Node(..) | OutputLimits => {
                self.node_parameters.extend(kind.parse_parameters(text)?);
            }
            KeyspaceEvents => {
                let classes = parse_event_classes(text)?;
                self.add_keyspace_events(classes, gateway.cx.listeners.has_plain_listener());
            }
            _ => self.cluster_settings.set(name, &kind.normalize(text)?),
        }
        Ok(())
    }

    /// Adds the classes of keyspace events, and whether those go to all nodes.
    pub(super) fn add_keyspace_events(&mut self, letters: u128, spread: bool) {
        self.cluster_settings.set(KEYSPACE_EVENTS, &event_letters(letters));
        self.cluster_settings.set(SPREAD_EVENTS, &yes_no(spread));
    }
}

impl ValueType {
    /// Returns the canonical form of a value, or Redis' error message if it is invalid.
    fn normalize(self, text: &str) -> Result<String, String> {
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
            Number(min, max) => within(text.parse().or(Err(INVALID_INTEGER))?, min, max),
            Bytes(min, max) => within(parse_bytes(text).ok_or(INVALID_MEMORY_VALUE)?, min, max),
            YesNo => one_of(&["yes", "no"]).or(Err("argument must be 'yes' or 'no'".to_owned())),
            Choice(choices) => one_of(choices),
            EvictionPolicy => one_of(&POLICIES.map(|(name, _)| name)),
            NumberPairs
                if words.len() % 2 == 1 || words.iter().any(|it| it.parse::<u64>().is_err()) =>
            {
                Err("Invalid save parameters".to_owned())
            }
            WordList if words.is_empty() => {
                Err("argument must be one or more names, with spaces between".to_owned())
            }
            NumberPairs | WordList => Ok(words.join(" ")),
        }
    }
}

/// Parses one or more groups of `class hard soft seconds`.
fn parse_output_limits(text: &str) -> Result<Vec<(Parameter, i64)>, &'static str> {
    let words: Vec<&str> = text.split_whitespace().collect();
    if words.is_empty() || !words.len().is_multiple_of(4) {
        return Err("Wrong number of arguments in buffer limit configuration.");
    }
    let mut changes = Vec::new();
    for limits in words.chunks(4) {
        let class = match limits[0].to_ascii_lowercase().as_str() {
            "normal" => ClientClass::Normal,
            "slave" | "replica" => ClientClass::Replica,
            "pubsub" => ClientClass::PubSub,
            _ => return Err("Invalid client class specified in buffer limit configuration."),
        };
        let seconds = limits[3].parse().ok().filter(|&seconds: &i64| seconds >= 0);
        let values = [parse_bytes(limits[1]), parse_bytes(limits[2]), seconds];
        for (parameter, value) in class.limits().into_iter().zip(values) {
            let error =
                "Error in hard, soft or soft_seconds setting in buffer limit configuration.";
            changes.push((parameter, value.ok_or(error)?));
        }
    }
    Ok(changes)
}

/// Parses an amount of memory with an optional unit. `kb` is 1024 bytes, and `k` is 1000.
fn parse_bytes(text: &str) -> Option<i64> {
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
        for table in [SUPPORTED_SETTINGS, IGNORED_SETTINGS] {
            assert!(table.is_sorted_by(|one, other| one.0 < other.0));
        }
        assert_eq!(settings_with_aliases().count(), all_settings().count() + ALIASES.len());
        for (name, kind) in all_settings() {
            if let ClusterWide(form, default) = kind {
                assert_eq!(form.normalize(default).as_deref(), Ok(*default), "{name}");
            }
        }
    }

    #[test]
    fn checked_setting_validates_like_config_set() {
        for (name, text, stored) in [
            ("MAXMEMORY", "2kb", ("maxmemory", "2048")),
            ("lua-time-limit", "07", ("busy-reply-threshold", "7")),
            (KEYSPACE_EVENTS, "KA", (KEYSPACE_EVENTS, "g$lshzxetdK")),
            (SPREAD_EVENTS, "YES", (SPREAD_EVENTS, "yes")),
        ] {
            assert_eq!(validate_setting(name, text), Ok((stored.0, stored.1.to_owned())));
        }
        for (name, text) in [
            ("maxmemory-samples", "65"),
            ("maxclients", "0"),
            ("client-output-buffer-limit", "normal"),
            ("requirepass", "secret"),
            ("nosuch", "1"),
        ] {
            assert!(validate_setting(name, text).is_err(), "{name}");
        }
    }

    #[test]
    fn eviction_ignores_exactly_the_unusable_values() {
        let rule = |it: &ClusterSettings| (Eviction::of(it), sunstar_base::eviction::maxmemory(it));
        let mut plain = ClusterSettings::default();
        plain.set("maxmemory-policy", "allkeys-lfu");
        let texts = "-1 2 +2 02 2kb x 64 65 2147483647 2147483648 4294967295 9223372036854775808";
        for name in ["maxmemory", "maxmemory-samples", "lfu-log-factor", "lfu-decay-time"] {
            for text in texts.split(' ') {
                let mut stored = plain.clone();
                stored.set(name, text);
                let is_unusable = invalid_settings(&stored).next().is_some();
                assert_eq!(rule(&stored) == rule(&plain), is_unusable, "{name} {text}");
            }
        }
    }

    #[test]
    fn limits_are_read_with_their_units() {
        let bytes = ["7", "2k", "2kb", "1GB", "1x", "", "-1"].map(parse_bytes);
        assert_eq!(bytes, [Some(7), Some(2_000), Some(2_048), Some(1 << 30), None, None, None]);
        let changes = parse_output_limits("normal 1mb 512kb 9").expect("three limits");
        let expected = ClientClass::Normal.limits().into_iter().zip([1 << 20, 512 << 10, 9]);
        assert_eq!(changes, expected.collect::<Vec<_>>());
        assert!(
            parse_output_limits("normal 1mb 1mb").is_err()
                && parse_output_limits("nobody 1 1 1").is_err()
        );
    }
}
