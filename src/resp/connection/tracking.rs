//! Which keys a connection caches (`CLIENT TRACKING`), and where its invalidations go.

use std::collections::BTreeSet;
use std::ops::Bound::{Included, Unbounded};

use sunstar_base::collections::VecSet;
use sunstar_base::limits::LONG_KEY_MAX;
use sunstar_base::{GroupId, Index};
use sunstar_wire::resp::{Protocol, Writer};

use crate::protocol::WriteFields;

/// The most log positions of a client's own writes that are remembered for `NOLOOP`.
const OWN_WRITES_MAX: usize = 4_096;

/// The most keys that are remembered as changed while a script runs. Beyond that, every key counts as changed.
const CHANGED_KEYS_MAX: usize = 16_384;

/// Which keys a tracking client gets invalidations for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum TrackingMode {
    #[default]
    ReadKeys,
    /// The keys that the client reads right after `CLIENT CACHING YES`.
    OptIn,
    /// The keys that the client reads, but not right after `CLIENT CACHING NO`.
    OptOut,
    /// All keys with one of these prefixes, whoever reads them. No prefix begins with another, except with the empty one.
    Broadcast(BTreeSet<Vec<u8>>),
}

#[derive(Clone, Debug)]
pub(crate) struct TrackingOptions {
    pub(crate) mode: TrackingMode,
    pub(crate) no_loop: bool,
    /// The ID of the client that gets the invalidations instead (`REDIRECT`).
    pub(crate) redirect_to: Option<u64>,
}

/// A connection's options of `CLIENT TRACKING`, and the keys that its commands in flight read.
#[derive(Debug, Default)]
pub(crate) struct Tracking {
    pub(crate) mode: TrackingMode,
    pub(super) redirect: Option<Redirect>,
    /// The client gets no invalidations for its own writes (`NOLOOP`).
    pub(crate) no_loop: bool,
    /// The client has sent `CLIENT CACHING`, which concerns the next command, or the next transaction.
    pub(crate) has_caching_override: bool,
    /// The keys read by the current command or, in a transaction, by all commands since `MULTI`.
    command_read_keys: Vec<Vec<u8>>,
    /// The keys read by commands still in flight. If one changes, its invalidation is sent after the replies, because
    /// otherwise the client could cache an old value from a reply.
    pub(crate) in_flight_read_keys: BTreeSet<Vec<u8>>,
    /// The keys that change while a script is in flight. Only the script's reply says which keys it has read.
    pub(crate) changed_during_script: Option<ChangedKeys>,
    /// The keys that the client's last script has read, until the tracker takes them.
    pub(crate) script_reads: Vec<Vec<u8>>,
    /// The keys of `in_flight_read_keys` that may have changed.
    pub(super) stale_keys: BTreeSet<Vec<u8>>,
    /// Any key of `in_flight_read_keys` may have changed.
    pub(super) all_reads_may_be_stale: bool,
    /// The log positions of the client's recent writes, if it has asked for `NOLOOP`.
    own_write_log_positions: BTreeSet<(GroupId, Index, u32)>,
    pub(crate) own_writes: OwnWrites,
}

/// The keys that changed while a tracking client's script was in flight, and which the script may have read.
#[derive(Debug, Default)]
pub(crate) struct ChangedKeys {
    keys: BTreeSet<Vec<u8>>,
    /// Whether every key must be treated as changed, for example because there were too many to list.
    pub(super) all_changed: bool,
}

impl ChangedKeys {
    pub(crate) fn add(&mut self, key: &[u8]) {
        self.all_changed |= self.keys.len() >= CHANGED_KEYS_MAX;
        self.keys.extend((!self.all_changed).then(|| key.to_vec()));
    }
}

impl Tracking {
    pub(crate) fn new(options: TrackingOptions) -> Self {
        let TrackingOptions { mode, no_loop, redirect_to: target } = options;
        let redirect = target.map(|target| Redirect { target, ..Redirect::default() });
        Self { mode, redirect, no_loop, ..Self::default() }
    }

    /// Whether the client tracks keys by prefix (`BCAST`), whoever reads them.
    pub(crate) const fn is_bcast_mode(&self) -> bool {
        matches!(self.mode, TrackingMode::Broadcast(_))
    }

    pub(super) fn is_redirect_broken(&self) -> bool {
        self.redirect.as_ref().is_some_and(|redirection| redirection.is_broken)
    }

    /// The number of the client's `BCAST` prefixes. A client that has named none has the empty one.
    pub(crate) fn prefix_count(&self) -> usize {
        if let TrackingMode::Broadcast(prefixes) = &self.mode { prefixes.len() } else { 0 }
    }

    /// Whether this key is tracked if the client reads it now.
    pub(crate) fn would_track(&self, key: &[u8]) -> bool {
        match &self.mode {
            TrackingMode::ReadKeys => true,
            TrackingMode::OptIn => self.has_caching_override,
            TrackingMode::OptOut => !self.has_caching_override,
            TrackingMode::Broadcast(prefixes) => matching_prefix(prefixes, key).is_some(),
        }
    }

    /// Whether `CLIENT TRACKING` records every key that the current command reads, regardless of the key's name.
    pub(crate) fn tracks_all_reads(&self) -> bool {
        !self.is_bcast_mode() && self.would_track(&[])
    }

    /// Records the keys that the client's finished script has read. `None`: there were too many to list.
    pub(crate) fn end_script(&mut self, keys: Option<Vec<&[u8]>>) {
        let changed = self.changed_during_script.take().unwrap_or_default();
        self.all_reads_may_be_stale |= keys.is_none();
        for key in keys.into_iter().flatten() {
            if changed.all_changed || changed.keys.contains(key) {
                self.stale_keys.insert(key.to_vec());
            } else if self.in_flight_read_keys.insert(key.to_vec()) {
                self.script_reads.push(key.to_vec());
            }
        }
    }

    pub(crate) fn record_read(&mut self, key: &[u8]) {
        // Longer data among the keys of a script is no key, and would never be invalidated.
        if key.len() <= LONG_KEY_MAX && self.would_track(key) {
            self.command_read_keys.push(key.to_vec());
        }
    }

    /// Takes the keys that the current command or transaction reads. Resets `CLIENT CACHING`, unless `keeps_caching`.
    pub(crate) fn take_command_keys(&mut self, keeps_caching: bool) -> Vec<Vec<u8>> {
        self.has_caching_override &= keeps_caching;
        std::mem::take(&mut self.command_read_keys)
    }

    /// Records that a group has executed one of the client's commands.
    pub(crate) fn record_command_executed(&mut self, execution: CommandTrackingInfo) {
        let CommandTrackingInfo { log_position, group_reports_key_changes } = execution;
        if !group_reports_key_changes {
            self.stale_keys.extend(self.in_flight_read_keys.iter().cloned());
            self.changed_during_script.iter_mut().for_each(|changed| changed.all_changed = true);
        }
        if let Some(position) = log_position.filter(|_| self.no_loop) {
            // Forgetting own writes is safe: the client merely gets extra invalidations.
            if self.own_write_log_positions.len() >= OWN_WRITES_MAX {
                self.own_write_log_positions.clear();
            }
            self.own_write_log_positions.insert(position);
        }
    }

    /// Whether the write at this log position is the client's own, and `NOLOOP` spares it the invalidation.
    pub(crate) fn is_own_write(&self, by: Option<(GroupId, Index, u32)>) -> bool {
        by.is_some_and(|position| self.own_write_log_positions.contains(&position))
    }

    /// The flags that `CLIENT TRACKINGINFO` lists.
    pub(crate) fn flags(&self) -> Vec<&'static str> {
        let (mode, caching_flag) = match self.mode {
            TrackingMode::ReadKeys => (None, ""),
            TrackingMode::OptIn => (Some("optin"), "caching-yes"),
            TrackingMode::OptOut => (Some("optout"), "caching-no"),
            TrackingMode::Broadcast(_) => (Some("bcast"), ""),
        };
        let caching_flag = (self.has_caching_override && mode.is_some()).then_some(caching_flag);
        let no_loop = self.no_loop.then_some("noloop");
        let broken = self.is_redirect_broken().then_some("broken_redirect");
        ["on"].into_iter().chain(mode).chain(caching_flag).chain(no_loop).chain(broken).collect()
    }
}

/// Returns the prefix that matches `key`: either the empty one, or the greatest that does not sort after the key.
pub(crate) fn matching_prefix<'a>(
    prefixes: &'a BTreeSet<Vec<u8>>,
    key: &[u8],
) -> Option<&'a Vec<u8>> {
    let nearest = prefixes.range::<[u8], _>((Unbounded, Included(key))).next_back();
    prefixes.first().into_iter().chain(nearest).find(|prefix| key.starts_with(prefix))
}

/// A client's pipelined writes whose invalidations may not have arrived yet.
#[derive(Debug, Default)]
pub(crate) struct OwnWrites {
    /// The groups that have executed writes from this `CLIENT TRACKING` client.
    pub(crate) groups: VecSet<GroupId>,
    /// The IDs of multi-step commands that are answered but are still writing to other groups.
    pub(crate) unfinished_jobs: BTreeSet<u64>,
    /// Whether the client must drop its whole cache, because it is unknown when the invalidations will arrive.
    pub(crate) must_invalidate_all: bool,
    /// The ID of the wait, once begun, that delays the client's replies until its own writes' invalidations arrive.
    pub(crate) invalidation_barrier_id: Option<u64>,
    /// The reply queue position of an empty placeholder, put right after the reply to the client's first write. It
    /// holds back later replies until the cache invalidations are sent.
    pub(super) placeholder_reply_position: Option<u64>,
    /// Whether the connection is paused until the cache invalidations for its own completed writes arrive.
    pub(super) awaits_invalidations: bool,
}

/// The details of an executed command that client tracking needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CommandTrackingInfo {
    /// The command's log position, if it may have changed something.
    pub(crate) log_position: Option<(GroupId, Index, u32)>,
    /// Whether this node learns which keys change in the command's group.
    pub(crate) group_reports_key_changes: bool,
}

/// The keys that a client is to drop from its cache; `None` for all.
pub(crate) type StaleKeys = Option<BTreeSet<Vec<u8>>>;

/// Where a client's invalidations go.
#[derive(Debug, Default)]
pub(crate) struct Redirect {
    /// The ID of the client that gets the invalidations.
    pub(crate) target: u64,
    /// Whether the target client has disconnected.
    pub(crate) is_broken: bool,
    /// The invalidations that are not passed on to the target yet.
    pub(crate) unsent_invalidations: Vec<StaleKeys>,
}

/// Writes an invalidation: a push in RESP3, and a Pub/Sub message in RESP2.
pub(crate) fn write_invalidation(stale: &StaleKeys, writer: &mut Writer<'_>) {
    if writer.protocol() == Protocol::Resp2 {
        writer.array(3);
        writer.text("message");
        writer.text("__redis__:invalidate");
    } else {
        writer.push(2);
        writer.text("invalidate");
    }
    match stale {
        Some(keys) => writer.texts(keys),
        None => writer.null(),
    }
}
