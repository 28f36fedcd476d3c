//! Keyspace events, which say what has changed in a source that does not replicate to the import.
//!
//! Source: "Redis keyspace notifications" in Redis' documentation.

use std::time::Duration;

use super::connection::Connection;
use super::endpoint::Endpoint;
use super::topology::field;
use super::trouble::{Trouble, is_refusal};
use crate::base::decimal;
use crate::client::Reply;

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

/// What must stay the same for events to tell of every write.
#[derive(PartialEq, Eq)]
pub(super) struct Coverage {
    /// `notify-keyspace-events`, if the source shows it.
    classes: Option<Vec<u8>>,
    /// How often each command that causes no events has run, if the source shows it.
    silent_calls: Option<Vec<String>>,
}

impl Coverage {
    pub(super) fn of(source: &mut Connection) -> Result<Self, Trouble> {
        const SETTING: &str = "notify-keyspace-events";
        let classes = source.settings(SETTING)?.remove(SETTING.as_bytes());
        let counts = source.info("commandstats")?;
        let calls = |name| {
            let numbers = field(&counts, &format!("cmdstat_{name}")).unwrap_or("calls=0");
            numbers.split(',').next().unwrap_or_default().to_owned()
        };
        let silent_calls = ["flushall", "flushdb", "swapdb", "sflush"].map(calls).to_vec();
        Ok(Self { classes, silent_calls: counts.contains("cmdstat_").then_some(silent_calls) })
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
            None => Some("does not show notify-keyspace-events (if it is EA, add --trust-events)"),
            _ if self.silent_calls.is_none() => {
                Some("does not show whether it is flushed (if it is not, add --trust-events)")
            }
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
    fn trust_does_not_outweigh_what_the_source_shows() {
        let has_gap = |classes: Option<&str>, shows_calls: bool, is_trusted| {
            let (classes, silent_calls) = (classes.map(Into::into), shows_calls.then(Vec::new));
            Coverage { classes, silent_calls }.gap(is_trusted).is_some()
        };
        assert!(!has_gap(Some("AE"), true, false) && !has_gap(Some("g$lshzxetK"), true, false));
        assert!(has_gap(Some("A"), true, true) && has_gap(Some("g$E"), true, true));
        assert!(has_gap(None, true, false) && has_gap(Some("AE"), false, false));
        assert!(!has_gap(None, false, true));
    }
}
