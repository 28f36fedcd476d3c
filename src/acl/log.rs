//! One core's log of recently denied logins and commands (`ACL LOG`).

use std::collections::VecDeque;

use sunstar_base::{Micros, Time};

use crate::users::USER_NAME_MAX;

/// Equal events within this time share an entry.
const GROUPING_WINDOW: Micros = Micros::from_secs(60);
/// How many of the newest entries are searched for an equal event.
const DUPLICATE_SEARCH_DEPTH: usize = 10;
/// The maximum bytes kept of a client's description, which includes client-chosen names of any length.
const CLIENT_INFO_BYTES_MAX: usize = 4 << 10;

/// The kind of object that was denied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DenialReason {
    /// A login failed.
    Auth,
    /// A command or an administration route was denied.
    Command,
    /// Access to a key was denied.
    Key,
    /// Access to a Pub/Sub channel was denied.
    Channel,
}

/// One denied login or command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DenialEvent {
    /// The kind of object that was denied.
    pub reason: DenialReason,
    /// Where the denial occurred: `toplevel`, `multi`, `lua`, `native` or `admin`.
    pub context: &'static str,
    /// The denied command, route, key or channel.
    pub object: Vec<u8>,
    /// The name of the user that was denied.
    pub user: Vec<u8>,
}

/// An entry of `ACL LOG`, which groups identical denials.
#[derive(Clone, Debug)]
pub struct LogEntry {
    /// The denial that was repeated.
    pub event: DenialEvent,
    /// The description of the client that was denied last.
    pub client_info: String,
    /// The number of denials.
    pub count: u64,
    /// The entry's sequence number on this core, from 0.
    pub id: u64,
    /// The time of the first denial.
    pub created_at: Time,
    /// The time of the latest denial.
    pub updated_at: Time,
}

/// One core's `ACL LOG`.
#[derive(Debug, Default)]
pub struct DenialLog {
    /// The entries, newest first.
    entries: VecDeque<LogEntry>,
    next_id: u64,
    /// The number of denials since startup, by [`DenialReason`].
    denial_counts: [u64; 4],
    /// How many of the denied commands a library only tried when it connected.
    pub probe_count: u64,
    /// The configured maximum length, which overrides [`DenialLog::ENTRIES_MAX`].
    entries_max: Option<usize>,
}

impl DenialReason {
    /// Returns the reason's name in `ACL LOG`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Auth => "auth",
            Self::Command => "command",
            Self::Channel => "channel",
            Self::Key => "key",
        }
    }
}

impl DenialLog {
    /// The default maximum number of entries.
    pub const ENTRIES_MAX: usize = 128;

    /// Sets the maximum number of entries, effective from the next denial.
    pub const fn set_limit(&mut self, entries_max: usize) {
        self.entries_max = Some(entries_max);
    }

    /// Records a refusal.
    pub fn add(&mut self, mut event: DenialEvent, mut client_info: String, now: Time) {
        self.denial_counts[event.reason as usize] += 1;
        for text in [&mut event.object, &mut event.user] {
            text.truncate(USER_NAME_MAX);
            text.shrink_to_fit();
        }
        client_info.truncate(client_info.floor_char_boundary(CLIENT_INFO_BYTES_MAX));
        client_info.shrink_to_fit();
        let is_same =
            |old: &LogEntry| old.event == event && now.since(old.updated_at) <= GROUPING_WINDOW;
        let found = self.entries.iter().take(DUPLICATE_SEARCH_DEPTH).position(is_same);
        let entry = if let Some(old) = found.and_then(|at| self.entries.remove(at)) {
            LogEntry { client_info, count: old.count + 1, updated_at: now, ..old }
        } else {
            let id = self.next_id;
            self.next_id += 1;
            LogEntry { event, client_info, count: 1, id, created_at: now, updated_at: now }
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

    /// Returns the number of denials for this reason since startup.
    pub const fn denial_count(&self, reason: DenialReason) -> u64 {
        self.denial_counts[reason as usize]
    }
}
