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

use super::rewriting::rewrite_read;
use crate::convert;
use crate::effects::Effects;
use crate::host::Host;
use crate::state::storage::old_entries::Wanted;

/// The most reads of the log in flight at once: each holds its bytes in memory.
const READS_MAX: usize = 4;

/// The most bytes of one read, unless one batch alone is larger. It bounds what one turn spends on
/// sending or copying entries.
const READ_BYTES_MAX: usize = 256 << 10;

/// Begins the waiting reads of the log, a few at a time.
pub(crate) fn read_old_entries(host: &mut Host, now: Time, effects: &mut Effects) {
    while host.core.retention.old_entries.reading.len() < READS_MAX
        && let Some(wanted) = host.core.retention.old_entries.waiting.pop_front()
    {
        let cheaper = is_snapshot_cheaper(host, wanted);
        let log = host.core.persistence.log_mut();
        let stretch = match wanted {
            Wanted::Entries { .. } if cheaper => None,
            Wanted::Entries { group, from, .. } => log.begin_read(group, from, READ_BYTES_MAX),
            Wanted::Copies(from) => log.begin_rewrite(from, READ_BYTES_MAX),
        };
        match (stretch, wanted) {
            (Some(stretch), _) => {
                effects.log_reads.push(host.core.retention.old_entries.begin(wanted, stretch));
            }
            (None, Wanted::Entries { group, from, to }) => {
                entries_read(host, now, group, (to, from), Vec::new());
            }
            (None, Wanted::Copies(_)) => rewrite_read(&mut host.core, None),
        }
    }
}

/// Whether a follower had better be sent a snapshot than the entries it lacks.
fn is_snapshot_cheaper(host: &Host, wanted: Wanted) -> bool {
    let Wanted::Entries { group, from, .. } = wanted else { return false };
    // A further lane's snapshot is small, but the follower would then need the group's whole state.
    let Some(i) = host.position(group).filter(|_| group.lane() == 0) else { return false };
    let (replica, log) = (&host.replicas[i], host.core.persistence.log());
    // A merged state may not have reached the wanted entries of this log.
    let covered = replica.covers(group);
    if covered <= from {
        return false;
    }
    let rest = log.span_from(group, covered.next()).unwrap_or_default();
    let saved = log.span_from(group, from).map(|span| span.saturating_sub(rest));
    let in_memory = host.core.config.entries_memory_max;
    saved.is_some_and(|saved| prefers_snapshot(saved, replica.machine.bytes(), in_memory))
}

/// Passes the entries of a finished read to the follower's Raft, or to the rewriting of a segment.
pub(crate) fn log_read(host: &mut Host, now: Time, read: u64, bytes: &[u8]) {
    let (wanted, stretch) = host.core.retention.old_entries.end(read);
    host.core.persistence.log_mut().end_read(&stretch);
    let found = stretch.decode(bytes);
    match wanted {
        Wanted::Copies(_) => rewrite_read(&mut host.core, Some((&stretch, found))),
        Wanted::Entries { group, from, to } => {
            let records = found.unwrap_or_else(|error| {
                tracing::warn!(%group, follower = %to, %error, "entries read back are damaged");
                Vec::new()
            });
            let records = records.into_iter().map(|(_, record)| record);
            let entries = records.map_while(convert::entry_of).collect();
            entries_read(host, now, group, (to, from), entries);
        }
    }
}

/// Gives Raft the entries that were read for a follower; none if they are gone.
fn entries_read(
    host: &mut Host,
    now: Time,
    group: GroupId,
    (to, from): (NodeId, Index),
    entries: Vec<raft::Entry>,
) {
    if let Some(i) = host.position(group) {
        host.step_raft(now, i, raft::Input::EntriesRead { to, from, entries });
    }
}

/// Whether sending a `state` of that many bytes beats reading `span` bytes of log. A state is sent
/// whole and replaces the follower's, so it must be far smaller. The `in_memory` bytes of log need
/// no reading, and do not count.
fn prefers_snapshot(span: u64, state: u64, in_memory: u64) -> bool {
    span > SPAN_RATIO * state + in_memory
}

/// How many times the state's size the log must have before a snapshot is preferred.
const SPAN_RATIO: u64 = 2;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_is_sent_where_it_is_far_less() {
        const MIB: u64 = 1 << 20;
        for (span, state, expected) in [
            (95 * MIB, 5 * MIB, true),
            (95 * MIB, 40 * MIB, false),
            (42 * MIB, 5 * MIB, false),
            (40 * MIB, 0, true),
            (30 * MIB, 0, false),
        ] {
            assert_eq!(prefers_snapshot(span, state, 32 * MIB), expected, "{span} for {state}");
        }
    }
}
