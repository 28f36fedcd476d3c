//! Uses keyspace events to detect changed keys when the import does not replicate from the source.
//!
//! Source: "Redis keyspace notifications" in Redis' documentation.

use std::collections::BTreeMap;
use std::time::Duration;

use sunstar_base::decimal;
use sunstar_client::Reply;
use sunstar_commands::Command;

use super::connection::Connection;
use super::endpoint::Endpoint;
use super::error::{LiveError, LiveResult, is_command_denied};

/// Subscribes to both keyspace and keyevent channels, since the source may publish on either.
const SUBSCRIBE_COMMAND: [&str; 2] = ["PSUBSCRIBE", "__key*__:*"];

pub(super) struct Subscription(Connection);

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Notification {
    Changed {
        database: u64,
        key: Vec<u8>,
        is_removal: bool,
    },
    /// The reply to [`Subscription::send_barrier`]: the keyspace events of all earlier writes have been read.
    Barrier,
    Other,
}

impl Subscription {
    /// Subscribes to keyspace events. Returns `None` if the source denies `PSUBSCRIBE`.
    pub(super) fn open(source: &Endpoint) -> LiveResult<Option<Self>> {
        let mut connection = Connection::open(source)?;
        match connection.try_call(&SUBSCRIBE_COMMAND)? {
            Reply::Array(_) => Ok(Some(Self(connection))),
            reply if is_command_denied(&reply) => Ok(None),
            reply => Err(LiveError::bad_reply(SUBSCRIBE_COMMAND[0], &reply)),
        }
    }

    /// Subscribes again, to use the reply as a marker: it arrives after all earlier events, and needs no other permission.
    pub(super) fn send_barrier(&mut self) -> LiveResult<()> {
        self.0.queue(&SUBSCRIBE_COMMAND);
        self.0.flush()
    }

    /// Returns the next notification, if one starts to arrive within `timeout`.
    pub(super) fn next(&mut self, timeout: Duration) -> LiveResult<Option<Notification>> {
        if !self.0.has_input(timeout)? {
            return Ok(None);
        }
        match self.0.receive()? {
            Reply::Array(parts) => Ok(Some(match &parts[..] {
                [_, _, Reply::Bulk(channel), Reply::Bulk(message)] => {
                    parse_event(channel, message).unwrap_or(Notification::Other)
                }
                _ => Notification::Barrier,
            })),
            reply => Err(LiveError::bad_reply(SUBSCRIBE_COMMAND[0], &reply)),
        }
    }
}

/// Parses a message on `__keyspace@0__:KEY` (holding the event) or `__keyevent@0__:EVENT` (holding the key).
fn parse_event(channel: &[u8], message: &[u8]) -> Option<Notification> {
    let (kind, rest) = channel.split_at_checked(b"__keyspace@".len())?;
    let (database, rest) = rest.split_at(rest.iter().position(|&byte| byte == b'_')?);
    let (key, event) = match (kind, rest.strip_prefix(b"__:")?) {
        (b"__keyspace@", key) => (key, message),
        (b"__keyevent@", event) => (message, event),
        _ => return None,
    };
    let database = u64::try_from(decimal::read(database)?).ok()?;
    let is_removal =
        matches!(event, b"del" | b"expired" | b"evicted" | b"move_from" | b"rename_from");
    // Ignore `keymiss`, because rereading a deleted key would trigger it endlessly.
    (event != b"keymiss").then(|| Notification::Changed { database, key: key.to_vec(), is_removal })
}

/// Commands that change keys without emitting keyspace events.
const EVENTLESS_COMMANDS: [&str; 4] = ["flushall", "flushdb", "swapdb", "sflush"];

/// Commands that may load, create or change keys without keyspace events, even if Sunstar knows them.
const MAYBE_EVENTLESS_COMMANDS: &str =
    "debug replicaof slaveof xack xackdel xautoclaim xclaim xnack xreadgroup";

/// Redis commands that Sunstar lacks, but that never change a key without emitting a keyspace event.
const NEVER_EVENTLESS_COMMANDS: &str =
    "bgrewriteaof bgsave module psync replconf save sync waitaof";

/// A sample of the source's settings and command counts, used to detect writes that keyspace events missed.
pub(super) struct MissedEventDetector {
    /// The value of `notify-keyspace-events`, if the source reveals it.
    event_classes: Option<Vec<u8>>,
    /// The call count of each command, from `INFO commandstats`. Empty if that is denied.
    call_counts: BTreeMap<String, u64>,
    /// The source's count of configuration changes, just before and just after `notify-keyspace-events` was read.
    config_counts_around_read: [i128; 2],
}

impl MissedEventDetector {
    pub(super) fn query_from_source(source: &mut Connection) -> LiveResult<Self> {
        const EVENTS_SETTING: &str = "notify-keyspace-events";
        let before = Self::new(None, &source.info("commandstats")?)
            .count_config_changes(source.config_get_count);
        let classes = source.config_get(EVENTS_SETTING)?.remove(EVENTS_SETTING.as_bytes());
        let now = Self::new(classes, &source.info("commandstats")?);
        let config_counts_around_read = [before, now.count_config_changes(source.config_get_count)];
        Ok(Self { config_counts_around_read, ..now })
    }

    /// Counts configuration changes. Before Redis 7, all `CONFIG` calls count, except the import's `own_calls`.
    fn count_config_changes(&self, own_calls: u64) -> i128 {
        match self.call_count("config") {
            0 => self.call_count("config|set").into(),
            all => i128::from(all) - i128::from(own_calls),
        }
    }

    fn new(event_classes: Option<Vec<u8>>, statistics: &str) -> Self {
        let calls = |line: &str| {
            let (name, numbers) = line.strip_prefix("cmdstat_")?.split_once(":calls=")?;
            Some((name.to_owned(), numbers.split(',').next()?.parse().ok()?))
        };
        let call_counts = statistics.lines().filter_map(calls).collect();
        Self { event_classes, call_counts, config_counts_around_read: [0; 2] }
    }

    /// Returns whether keyspace events are known to have missed a change since the sample `earlier`.
    pub(super) fn has_missed_write_since(&self, earlier: &Self) -> bool {
        self.event_classes != earlier.event_classes
            || self.call_counts.is_empty() != earlier.call_counts.is_empty()
            || EVENTLESS_COMMANDS.iter().any(|it| self.call_count(it) != earlier.call_count(it))
    }

    /// Returns why keyspace events may have missed a write since `earlier`, such as a module command (vector sets).
    pub(super) fn missed_write_risk_since(&self, earlier: &Self) -> Option<String> {
        if earlier.call_counts.iter().any(|(name, &count)| self.call_count(name) < count)
            || self.call_count("config|resetstat") != earlier.call_count("config|resetstat")
        {
            return Some("has reset its statistics, which may hide a flush".to_owned());
        }
        // Events may be lost if they were turned off and on again. That takes two `CONFIG SET`s, so allow a single one,
        // such as the one that blocks writes.
        if self.config_counts_around_read[1] - earlier.config_counts_around_read[0] > 1 {
            return Some(
                "has run CONFIG several times, which may have paused its events".to_owned(),
            );
        }
        let is_known = |name: &str| {
            let command = name.split('|').next().unwrap_or_default();
            let is_in = |list: &str| list.split(' ').any(|it| it == command);
            Command::for_client(command.as_bytes()).is_some() && !is_in(MAYBE_EVENTLESS_COMMANDS)
                || is_in(NEVER_EVENTLESS_COMMANDS)
        };
        let grown =
            self.call_counts.iter().filter(|&(name, &count)| count > earlier.call_count(name));
        let name = grown.map(|(name, _)| name).find(|name| !is_known(name))?;
        Some(format!("has run {}, which may cause no events", name.escape_debug()))
    }

    fn call_count(&self, command: &str) -> u64 {
        self.call_counts.get(command).copied().unwrap_or(0)
    }

    /// Returns why keyspace events may miss writes. With `is_trusted`, settings that Redis hides count as correct.
    pub(super) fn missed_write_risk(&self, is_trusted: bool) -> Option<&'static str> {
        let has = |classes: &[u8], wanted: &[u8]| wanted.iter().all(|it| classes.contains(it));
        let is_all =
            |it| (has(it, b"A") || has(it, b"g$lshzxet")) && (has(it, b"E") || has(it, b"K"));
        match &self.event_classes {
            Some(classes) if !is_all(classes) => {
                Some("does not publish all keyspace events (set notify-keyspace-events to EA)")
            }
            _ if is_trusted => None,
            None => Some(
                "does not show notify-keyspace-events (if it is EA, start again with --trust-events --flush)",
            ),
            _ if self.call_counts.is_empty() => Some(
                "does not show whether it is flushed (if it is not, start again with --trust-events --flush)",
            ),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_keyspace_and_keyevent_messages() {
        let changed = |database, key: &str, is_removal| {
            Some(Notification::Changed { database, key: key.into(), is_removal })
        };
        assert_eq!(parse_event(b"__keyspace@0__:a__:b", b"set"), changed(0, "a__:b", false));
        assert_eq!(parse_event(b"__keyevent@12__:del", b""), changed(12, "", true));
        assert_eq!(parse_event(b"__keyevent@0__:keymiss", b"a"), None);
        assert_eq!(parse_event(b"__keyboard@0__:a", b"set"), None);
    }

    #[test]
    fn unknown_commands_and_stat_resets_flag_possibly_missed_events() {
        let at = |more| {
            let stats = format!("cmdstat_VSIM:calls=1,usec=5\r\ncmdstat_{more}");
            MissedEventDetector::new(None, &stats)
        };
        let earlier = at("info:calls=9,usec=1");
        let after = |more: &str| {
            let statistics = format!("cmdstat_VSIM:calls=1\ncmdstat_info:calls=12\ncmdstat_{more}");
            MissedEventDetector::new(None, &statistics)
        };
        for harmless in ["set:calls=3", "xgroup|create:calls=1", "VADD:calls=0,rejected_calls=1"] {
            assert_eq!(after(harmless).missed_write_risk_since(&earlier), None, "{harmless}");
            assert!(!after(harmless).has_missed_write_since(&earlier));
        }
        assert!(after("VADD:calls=1").missed_write_risk_since(&earlier).unwrap().contains("VADD"));
        assert!(after("xack:calls=1").missed_write_risk_since(&earlier).unwrap().contains("xack"));
        assert!(at("info:calls=2").missed_write_risk_since(&earlier).unwrap().contains("reset"));
        assert!(after("flushdb:calls=1").has_missed_write_since(&earlier));
    }

    #[test]
    fn trust_events_does_not_override_visible_settings() {
        let has_gap = |classes: Option<&str>, shows_calls: bool, is_trusted| {
            let statistics = if shows_calls { "cmdstat_get:calls=1" } else { "" };
            MissedEventDetector::new(classes.map(Into::into), statistics)
                .missed_write_risk(is_trusted)
                .is_some()
        };
        assert!(!has_gap(Some("AE"), true, false) && !has_gap(Some("g$lshzxetK"), true, false));
        assert!(has_gap(Some("A"), true, true) && has_gap(Some("g$E"), true, true));
        assert!(has_gap(None, true, false) && has_gap(Some("AE"), false, false));
        assert!(!has_gap(None, false, true));
    }
}
