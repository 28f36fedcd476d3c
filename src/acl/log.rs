//! What one core has refused lately (`ACL LOG`).

use std::collections::VecDeque;

use sunstar_base::{Micros, Time};

use crate::users::NAME_MAX;

/// Equal events within this time share an entry.
const GROUPED_WITHIN: Micros = Micros::from_secs(60);
/// How many of the newest entries are searched for an equal event.
const SEARCHED: usize = 10;
/// Bytes that are kept of a client's description. It holds names that the client chose, of megabytes if it likes.
const CLIENT_MAX: usize = 4 << 10;

/// What was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// A password.
    Auth,
    /// A command or route.
    Command,
    /// A key.
    Key,
    /// A Pub/Sub channel.
    Channel,
}

/// One refusal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// What was refused.
    pub reason: Reason,
    /// `toplevel`, `multi`, `lua`, `native` or `admin`.
    pub context: &'static str,
    /// The command, route, key or channel.
    pub object: Vec<u8>,
    /// Who asked.
    pub user: Vec<u8>,
}

/// Equal refusals.
#[derive(Clone, Debug)]
pub struct LogEntry {
    /// What they have in common.
    pub event: Event,
    /// Describes the last connection.
    pub client: String,
    /// How many there were.
    pub count: u64,
    /// Counts the core's entries from 0.
    pub id: u64,
    /// The time of the first.
    pub created: Time,
    /// The time of the last.
    pub updated: Time,
}

/// One core's refusals.
#[derive(Debug, Default)]
pub struct Log {
    /// Newest first.
    entries: VecDeque<LogEntry>,
    next_id: u64,
    /// By [`Reason`], since the start.
    totals: [u64; 4],
    /// In place of [`Log::ENTRIES_MAX`].
    entries_max: Option<usize>,
}

impl Reason {
    /// As `ACL LOG` calls it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Auth => "auth",
            Self::Command => "command",
            Self::Channel => "channel",
            Self::Key => "key",
        }
    }
}

impl Log {
    /// Entries that are kept by default.
    pub const ENTRIES_MAX: usize = 128;

    /// Keeps this many entries, from the next refusal on.
    pub const fn limit(&mut self, entries_max: usize) {
        self.entries_max = Some(entries_max);
    }

    /// Records a refusal.
    pub fn add(&mut self, mut event: Event, mut client: String, now: Time) {
        self.totals[event.reason as usize] += 1;
        for text in [&mut event.object, &mut event.user] {
            text.truncate(NAME_MAX);
            text.shrink_to_fit();
        }
        client.truncate(client.floor_char_boundary(CLIENT_MAX));
        client.shrink_to_fit();
        let is_same =
            |old: &LogEntry| old.event == event && now.since(old.updated) <= GROUPED_WITHIN;
        let found = self.entries.iter().take(SEARCHED).position(is_same);
        let entry = if let Some(old) = found.and_then(|at| self.entries.remove(at)) {
            LogEntry { client, count: old.count + 1, updated: now, ..old }
        } else {
            self.next_id += 1;
            LogEntry { event, client, count: 1, id: self.next_id - 1, created: now, updated: now }
        };
        self.entries.push_front(entry);
        self.entries.truncate(self.entries_max.unwrap_or(Self::ENTRIES_MAX));
    }

    /// The entries, newest first.
    pub fn entries(&self) -> impl Iterator<Item = &LogEntry> {
        self.entries.iter()
    }

    /// Forgets the entries, but not the totals.
    pub fn clear(&mut self) {
        self.entries.clear();
    }

    /// Refusals since the start.
    pub const fn total(&self, reason: Reason) -> u64 {
        self.totals[reason as usize]
    }
}
