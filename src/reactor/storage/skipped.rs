//! Followers get a snapshot in place of an entry with a skipped command (`state::skipping`).
//!
//! Otherwise a new member would meet that entry, perhaps months later and without the setting. It would
//! abort, or with a mended program execute what its client was told had failed.

use sunstar_base::Time;

use crate::effects::Effects;
use crate::host::Host;
use crate::state::skipping::CommandId;

/// Snapshots each state machine that is past a command from `--skip-commands`. Once the snapshot is durable, followers
/// get it instead of that command's entry.
pub(super) fn snapshot_skipped_commands(host: &mut Host, now: Time, effects: &mut Effects) {
    if host.core.outbox.executor.skips.awaiting_snapshot.is_empty() {
        return;
    }
    let mut uncovered = std::mem::take(&mut host.core.outbox.executor.skips.awaiting_snapshot);
    uncovered.retain(|&id| !maybe_withhold_entry(host, now, id, effects));
    host.core.outbox.executor.skips.awaiting_snapshot = uncovered;
}

/// Withholds the entry of the skipped command `id` from followers if a snapshot covers it, and otherwise starts that
/// snapshot. Returns whether the entry is withheld.
fn maybe_withhold_entry(host: &mut Host, now: Time, id: CommandId, effects: &mut Effects) -> bool {
    let (group, index) = (id.entry.group, id.entry.index);
    let Some(i) = host.index_of(group) else { return false };
    let replica = &host.replicas[i];
    let snapshot_index = replica.durable.snapshot_index;
    if replica.lanes.merger.as_ref().map_or(snapshot_index, |it| it.snapshot_index) < index {
        let has_passed = replica.applied_index() >= index && !replica.machine.is_suspended();
        if has_passed && host.may_snapshot(i) && host.core.snapshots.can_start_write(now) {
            host.core.start_compaction(&mut host.replicas[i], effects);
        }
        return false;
    }
    // In a multi-leader group, `index` counts the entries of all its logs, so it may be past the end of this log.
    let durable = &mut host.replicas[i].durable;
    durable.unsendable_upto = durable.unsendable_upto.max(index.min(snapshot_index));
    let stored_from = host.core.persistence.log().first_stored_index(group);
    let is_gone = host.replicas[i].evict(now, snapshot_index, stored_from);
    if is_gone {
        tracing::info!(%group, %id, "a snapshot covers the command: new replicas will not meet it");
    }
    is_gone
}
