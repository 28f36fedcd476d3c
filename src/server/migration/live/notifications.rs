//! Keyspace events, which say what has changed in a source that does not replicate to the import.
//!
//! Source: "Redis keyspace notifications" in Redis' documentation.

use std::collections::BTreeMap;
use std::time::Duration;

use sunstar_base::decimal;
use sunstar_client::Reply;
use sunstar_commands::Command;

use super::connection::Connection;
use super::endpoint::Endpoint;
use super::trouble::{Trouble, is_refusal};

/// Both kinds of channel, since the source may publish on either.
const SUBSCRIBE: [&str; 2] = ["PSUBSCRIBE", "__key*__:*"];

pub(super) struct Subscription(Connection);

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Notice {
    Changed {
        database: u64,
        key: Vec<u8>,
        is_removal: bool,
    },
    /// The events of all writes before [`Subscription::send_barrier`] have been read.
    Barrier,
    Other,
}

impl Subscription {
    /// `None` if the source forbids it.
    pub(super) fn open(source: &Endpoint) -> Result<Option<Self>, Trouble> {
        let mut connection = Connection::open(source)?;
        match connection.try_call(&SUBSCRIBE)? {
            Reply::Array(_) => Ok(Some(Self(connection))),
            reply if is_refusal(&reply) => Ok(None),
            reply => Err(Trouble::reply(SUBSCRIBE[0], &reply)),
        }
    }

    /// Subscribing again is answered in order with the events, and needs no further right.
    pub(super) fn send_barrier(&mut self) -> Result<(), Trouble> {
        self.0.queue(&SUBSCRIBE);
        self.0.send()
    }

    /// The next notice, if one begins within `timeout`.
    pub(super) fn next(&mut self, timeout: Duration) -> Result<Option<Notice>, Trouble> {
        if !self.0.has_input(timeout)? {
            return Ok(None);
        }
        match self.0.receive()? {
            Reply::Array(parts) => Ok(Some(match &parts[..] {
                [_, _, Reply::Bulk(channel), Reply::Bulk(message)] => {
                    change(channel, message).unwrap_or(Notice::Other)
                }
                _ => Notice::Barrier,
            })),
            reply => Err(Trouble::reply(SUBSCRIBE[0], &reply)),
        }
    }
}

/// Of `__keyspace@0__:KEY` with the event, or `__keyevent@0__:EVENT` with the key.
fn change(channel: &[u8], message: &[u8]) -> Option<Notice> {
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
    // Reading a deleted key would cause this event again and again.
    (event != b"keymiss").then(|| Notice::Changed { database, key: key.to_vec(), is_removal })
}

/// Commands that change keys and cause no events.
const SILENT: [&str; 4] = ["flushall", "flushdb", "swapdb", "sflush"];

/// Commands that may load, make or change keys without events, even if Sunstar knows their names.
const DOUBTFUL: [&str; 9] = [
    "debug",
    "replicaof",
    "slaveof",
    "xack",
    "xackdel",
    "xautoclaim",
    "xclaim",
    "xnack",
    "xreadgroup",
];

/// Commands that Sunstar lacks, but which are known to change no key without an event.
const HARMLESS: &str = "bgrewriteaof bgsave module psync replconf save sync waitaof";

/// What must stay the same for events to tell of every write.
pub(super) struct Coverage {
    /// `notify-keyspace-events`, if the source shows it.
    classes: Option<Vec<u8>>,
    /// How often each command has run; nothing if the source does not show it.
    calls: BTreeMap<String, u64>,
    /// A count of changes of settings, from any origin: just before `classes` was read, and just after.
    reconfigured: [i128; 2],
}

impl Coverage {
    pub(super) fn of(source: &mut Connection) -> Result<Self, Trouble> {
        const SETTING: &str = "notify-keyspace-events";
        let before =
            Self::new(None, &source.info("commandstats")?).reconfigurations(source.config_calls);
        let classes = source.settings(SETTING)?.remove(SETTING.as_bytes());
        let now = Self::new(classes, &source.info("commandstats")?);
        Ok(Self { reconfigured: [before, now.reconfigurations(source.config_calls)], ..now })
    }

    /// Before Redis 7 all of `CONFIG` has one count, in which only our `own_calls` are known to be reads.
    fn reconfigurations(&self, own_calls: u64) -> i128 {
        match self.count("config") {
            0 => self.count("config|set").into(),
            all => i128::from(all) - i128::from(own_calls),
        }
    }

    fn new(classes: Option<Vec<u8>>, statistics: &str) -> Self {
        let calls = |line: &str| {
            let (name, numbers) = line.strip_prefix("cmdstat_")?.split_once(":calls=")?;
            Some((name.to_owned(), numbers.split(',').next()?.parse().ok()?))
        };
        Self {
            classes,
            calls: statistics.lines().filter_map(calls).collect(),
            reconfigured: [0; 2],
        }
    }

    /// Whether events are known to have missed something since `earlier`.
    pub(super) fn is_broken_since(&self, earlier: &Self) -> bool {
        self.classes != earlier.classes
            || self.calls.is_empty() != earlier.calls.is_empty()
            || SILENT.iter().any(|name| self.count(name) != earlier.count(name))
    }

    /// Why they may have. A module's commands need not cause events, and those of vector sets do not.
    pub(super) fn doubt_since(&self, earlier: &Self) -> Option<String> {
        if earlier.calls.iter().any(|(name, &count)| self.count(name) < count)
            || self.count("config|resetstat") != earlier.count("config|resetstat")
        {
            return Some("has reset its statistics, which may hide a flush".to_owned());
        }
        // One change, such as the fence, cannot turn events both off and on.
        if self.reconfigured[1] - earlier.reconfigured[0] > 1 {
            return Some(
                "has run CONFIG several times, which may have paused its events".to_owned(),
            );
        }
        let is_known = |name: &str| {
            let command = name.split('|').next().unwrap_or_default();
            Command::named(command.as_bytes()).is_some() && !DOUBTFUL.contains(&command)
                || HARMLESS.split(' ').any(|it| it == command)
        };
        let (name, _) = self
            .calls
            .iter()
            .find(|&(name, &count)| count > earlier.count(name) && !is_known(name))?;
        Some(format!("has run {}, which may cause no events", name.escape_debug()))
    }

    fn count(&self, command: &str) -> u64 {
        self.calls.get(command).copied().unwrap_or(0)
    }

    /// Why events may miss a write. `is_trusted`: the user vouches for what the source does not show.
    pub(super) fn gap(&self, is_trusted: bool) -> Option<&'static str> {
        let has = |classes: &[u8], wanted: &[u8]| wanted.iter().all(|it| classes.contains(it));
        let is_all =
            |it| (has(it, b"A") || has(it, b"g$lshzxet")) && (has(it, b"E") || has(it, b"K"));
        match &self.classes {
            Some(classes) if !is_all(classes) => {
                Some("does not publish all keyspace events (set notify-keyspace-events to EA)")
            }
            _ if is_trusted => None,
            None => Some(
                "does not show notify-keyspace-events (if it is EA, start again with --trust-events --flush)",
            ),
            _ if self.calls.is_empty() => Some(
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
    fn both_kinds_of_channel_name_a_key() {
        let changed = |database, key: &str, is_removal| {
            Some(Notice::Changed { database, key: key.into(), is_removal })
        };
        assert_eq!(change(b"__keyspace@0__:a__:b", b"set"), changed(0, "a__:b", false));
        assert_eq!(change(b"__keyevent@12__:del", b""), changed(12, "", true));
        assert_eq!(change(b"__keyevent@0__:keymiss", b"a"), None);
        assert_eq!(change(b"__keyboard@0__:a", b"set"), None);
    }

    #[test]
    fn unknown_commands_and_reset_statistics_cast_doubt_on_events() {
        let at =
            |more| Coverage::new(None, &format!("cmdstat_VSIM:calls=1,usec=5\r\ncmdstat_{more}"));
        let earlier = at("info:calls=9,usec=1");
        let after = |more: &str| {
            Coverage::new(
                None,
                &format!("cmdstat_VSIM:calls=1\ncmdstat_info:calls=12\ncmdstat_{more}"),
            )
        };
        for harmless in ["set:calls=3", "xgroup|create:calls=1", "VADD:calls=0,rejected_calls=1"] {
            assert_eq!(after(harmless).doubt_since(&earlier), None, "{harmless}");
            assert!(!after(harmless).is_broken_since(&earlier));
        }
        assert!(after("VADD:calls=1").doubt_since(&earlier).unwrap().contains("VADD"));
        assert!(after("xack:calls=1").doubt_since(&earlier).unwrap().contains("xack"));
        assert!(at("info:calls=2").doubt_since(&earlier).unwrap().contains("reset"));
        assert!(after("flushdb:calls=1").is_broken_since(&earlier));
    }

    #[test]
    fn trust_does_not_outweigh_what_the_source_shows() {
        let has_gap = |classes: Option<&str>, shows_calls: bool, is_trusted| {
            let statistics = if shows_calls { "cmdstat_get:calls=1" } else { "" };
            Coverage::new(classes.map(Into::into), statistics).gap(is_trusted).is_some()
        };
        assert!(!has_gap(Some("AE"), true, false) && !has_gap(Some("g$lshzxetK"), true, false));
        assert!(has_gap(Some("A"), true, true) && has_gap(Some("g$E"), true, true));
        assert!(has_gap(None, true, false) && has_gap(Some("AE"), false, false));
        assert!(!has_gap(None, false, true));
    }
}
