//! Sends followers a snapshot instead of an entry whose command is in `--skip-commands` (`state::skipping`).
//!
//! Otherwise a new member might apply that entry months later, without the setting. It would crash on the command or,
//! once the bug is fixed, execute a command whose client was told that it had failed.

use sunstar_base::Time;

use crate::effects::Effects;
use crate::host::Host;
use crate::state::skipping::LoggedCommandId;

/// Snapshots each state machine that has skipped a command listed in `--skip-commands`. Once the snapshot is durable,
/// followers get it instead of the log entry with that command.
pub(super) fn snapshot_after_command_skip(host: &mut Host, now: Time, effects: &mut Effects) {
    if host.core.outbox.executor.skipped_commands.not_yet_in_snapshot.is_empty() {
        return;
    }
    let mut uncovered =
        std::mem::take(&mut host.core.outbox.executor.skipped_commands.not_yet_in_snapshot);
    uncovered.retain(|&id| !withhold_skipped_entry(host, now, id, effects));
    host.core.outbox.executor.skipped_commands.not_yet_in_snapshot = uncovered;
}

/// Makes followers get a snapshot instead of the log entry with the skipped command `id`, and returns true. If no
/// snapshot covers that entry yet, tries to start one and returns false.
fn withhold_skipped_entry(
    host: &mut Host,
    now: Time,
    id: LoggedCommandId,
    effects: &mut Effects,
) -> bool {
    let (group, index) = (id.entry.group, id.entry.index);
    let Some(i) = host.index_of(group) else { return false };
    let replica = &host.replicas[i];
    let snapshot_index = replica.durable.snapshot_index;
    if replica.lanes.merged_snapshot_index().unwrap_or(snapshot_index) < index {
        let has_passed = replica.applied_index() >= index && !replica.machine.is_suspended();
        if has_passed && host.may_snapshot(i) && host.core.snapshots.can_start_write(now) {
            host.core.start_compaction_snapshot(&mut host.replicas[i], effects);
        }
        return false;
    }
    // Cap `index`: in a multi-leader group it counts the entries of all logs, so it may exceed this log's end.
    let durable = &mut host.replicas[i].durable;
    durable.last_unsendable_log_index =
        durable.last_unsendable_log_index.max(index.min(snapshot_index));
    let stored_from = host.core.persistence.log().first_stored_index(group);
    let is_gone = host.replicas[i].evict_entries(now, snapshot_index, stored_from);
    if is_gone {
        tracing::info!(%group, %id, "a snapshot covers the command: new replicas will not meet it");
    }
    is_gone
}
