//! Entries that have left memory, read back from the log's segments: for followers that are behind,
//! and for writing them again where a segment is to be freed.
//!
//! ```text
//! Raft: entries wanted ─┐                                     ┌─▶ Raft: entries read, or gone
//!                       ├─▶ waiting ─▶ Effects::log_reads ─▶ ─┤
//! rewriting ────────────┘              (few at a time)        └─▶ copies
//! ```
//!
//! A segment that is read stays as it is until the read is done (`wal::Log::begin_read`). What was
//! read is verified first. Damage is logged, and treated as if the entries were gone: the follower
//! gets a snapshot. It also gets one if that is far smaller than the entries, as when they change
//! the same keys again and again.

use sunstar_base::{GroupId, Index, NodeId, Time};
use sunstar_raft as raft;

use super::lagging_followers::is_snapshot_cheaper;
use super::loading::{deliver_loaded_entries, start_payload_read};
use super::rewriting::handle_rewrite_read;
use crate::convert;
use crate::effects::Effects;
use crate::host::Host;
use crate::state::storage::old_entries::ReadPurpose;

/// The most reads of the log in flight at once: each holds its bytes in memory.
const READS_IN_FLIGHT_MAX: usize = 4;

/// The most bytes of one read, unless one batch alone is larger. It bounds what one event-loop turn spends on sending
/// or copying entries.
const READ_BYTES_MAX: usize = 256 << 10;

/// Begins the waiting reads of the log, a few at a time.
pub(crate) fn read_old_entries(host: &mut Host, now: Time, effects: &mut Effects) {
    if host.core.log_retention.load_error.is_some() {
        effects.log_unreadable = host.core.log_retention.load_error.take();
    }
    if let Some(span) = start_payload_read(host) {
        let queue = &mut host.core.log_retention.log_read_queue;
        effects.log_read_requests.push(queue.start_read(ReadPurpose::UnloadedPayloads, span));
    }
    while host.core.log_retention.log_read_queue.in_flight.len() < READS_IN_FLIGHT_MAX
        && let Some(wanted) = host.core.log_retention.log_read_queue.waiting.pop_front()
    {
        let span = match wanted {
            ReadPurpose::FollowerEntries { group, first_index, .. } => {
                let skips_log = is_snapshot_cheaper(host, group, first_index);
                let log = host.core.persistence.log_mut();
                if skips_log { None } else { log.begin_read(group, first_index, READ_BYTES_MAX) }
            }
            ReadPurpose::SegmentRewrite(first_index) => {
                host.core.persistence.log_mut().begin_rewrite_read(first_index, READ_BYTES_MAX)
            }
            ReadPurpose::UnloadedPayloads => unreachable!("loading begins its own reads"),
        };
        match (span, wanted) {
            (Some(span), _) => {
                let queue = &mut host.core.log_retention.log_read_queue;
                effects.log_read_requests.push(queue.start_read(wanted, span));
            }
            // The entry is being rewritten to the head of the log, so retry the read after that write completes.
            (None, _) if is_read_of_unloaded_entries(host, wanted) => {
                return host.core.log_retention.log_read_queue.enqueue(wanted);
            }
            (None, ReadPurpose::FollowerEntries { group, first_index, to }) => {
                deliver_entries(host, now, group, to, first_index, Vec::new());
            }
            (None, _) => handle_rewrite_read(&mut host.core, None),
        }
    }
}

/// Whether a log read is for unapplied entries that are only on disk. If it fails, no snapshot can replace them.
fn is_read_of_unloaded_entries(host: &Host, wanted: ReadPurpose) -> bool {
    let ReadPurpose::FollowerEntries { group, first_index, .. } = wanted else {
        return matches!(wanted, ReadPurpose::UnloadedPayloads);
    };
    let unloaded = host.index_of(group).and_then(|i| host.replicas[i].raft.unloaded());
    unloaded.is_some_and(|it| it.contains(&first_index))
}

/// Passes the entries of a finished log read to its requester.
pub(crate) fn handle_log_read(host: &mut Host, now: Time, read: u64, bytes: &[u8]) {
    let (wanted, span) = host.core.log_retention.log_read_queue.finish_read(read);
    host.core.persistence.log_mut().end_read(&span);
    let found = span.decode(bytes);
    match wanted {
        _ if found.is_err() && is_read_of_unloaded_entries(host, wanted) => {
            host.core.log_retention.load_error = found.err();
        }
        ReadPurpose::UnloadedPayloads => deliver_loaded_entries(host, found.unwrap_or_default()),
        ReadPurpose::SegmentRewrite(_) => handle_rewrite_read(&mut host.core, Some((&span, found))),
        ReadPurpose::FollowerEntries { group, first_index, to } => {
            let records = found.unwrap_or_else(|error| {
                tracing::warn!(%group, follower = %to, %error, "entries read back are damaged");
                Vec::new()
            });
            let records = records.into_iter().map(|(_, record)| record);
            let entries = records.map_while(convert::record_to_entry).collect();
            deliver_entries(host, now, group, to, first_index, entries);
        }
    }
}

/// Gives Raft the entries that were read for a follower; none if they are gone.
fn deliver_entries(
    host: &mut Host,
    now: Time,
    group: GroupId,
    to: NodeId,
    from: Index,
    entries: Vec<raft::Entry>,
) {
    if let Some(i) = host.index_of(group) {
        let followers = host.core.log_retention.lagging_followers.len().max(1) as u64;
        host.replicas[i]
            .raft
            .limit_catching_up(to, host.core.config.window_bytes_max() / followers);
        host.step_raft(now, i, raft::Input::EntriesRead { to, from, entries });
    }
}
