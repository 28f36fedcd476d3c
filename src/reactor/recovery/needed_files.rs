//! Records in the log which other files each replica needs, and checks them at a start.
//!
//! Once a quiet group's entries are compacted, its log looks like that of a new group. And a group that an old shard
//! map lacks looks removed. So the log has a `ReplicaRecord` for each replica, and what it names must be there.
//!
//! A missing file stops the start, unlike a damaged one: it usually exists elsewhere, and a repair would discard the
//! entries that follow it, perhaps on all nodes at once.
//!
//! A missing or older snapshot stops the start, unless the log still has all that it had. An older shard map stops it if
//! the node has had a group that was added after that map. A single node cannot notice an older `users`, which applies
//! until `g0` has applied its log.

use std::num::NonZeroU32;

use sunstar_base::{GroupId, Index};
use sunstar_placement::{FIRST_EPOCH, GroupInfo, ShardMap};
use sunstar_raft::HardState;
use sunstar_wal::{HardStateRecord, RecoveredGroup, ReplicaRecord};

use crate::config::RecoverError;
use crate::core::CoreState;
use crate::replica::Replica;

impl CoreState {
    /// Logs that `replica` rests on the durable snapshot at `snapshot_index`, or on none if that is 0, and frees the
    /// entries that it covers.
    pub(crate) fn record_replica(&mut self, replica: &Replica, snapshot_index: Index) {
        let born = self.map.group(replica.group).map_or(FIRST_EPOCH, |info| info.born);
        // The epoch is a lower bound, so the first one can stand in for one that does not fit.
        let born_epoch = u32::try_from(born).ok().and_then(NonZeroU32::new);
        let born_epoch = born_epoch.unwrap_or(NonZeroU32::MIN);
        let record = ReplicaRecord { born_epoch, snapshot_index };
        let log = self.persistence.log_mut();
        if log.replica_record(replica.group) != Some(record) {
            let HardState { term, vote } = replica.raft.hard_state();
            log.stage_replica(replica.group, HardStateRecord { term, vote }, record);
        }
        log.trim(replica.group, snapshot_index);
    }
}

/// Checks that a group which is on the disk but not in `map` was removed, and is not newer than `map`.
pub(super) fn check_group_was_removed(
    map: &ShardMap,
    group: GroupId,
    log: Option<&RecoveredGroup>,
) -> Result<(), RecoverError> {
    let is_newer = match log.and_then(|log| log.replica) {
        Some(record) => u64::from(record.born_epoch.get()) > map.epoch,
        // No group can have been removed in the first epoch.
        None => map.epoch == FIRST_EPOCH && log.is_none_or(|log| !log.is_retired),
    };
    if is_newer { Err(RecoverError::MapLost { group }) } else { Ok(()) }
}

/// Checks that the snapshot at `found` (0 for none) is the one that `log` needs. If the replica needs a repair anyway,
/// or the log cannot tell and peers can, marks entries as lost instead.
pub(super) fn check_snapshot(
    info: &GroupInfo,
    found: Index,
    is_damaged: bool,
    log: &mut RecoveredGroup,
) -> Result<(), RecoverError> {
    let group = info.id;
    match log.missing_snapshot(found) {
        Some(_) if is_damaged => log.entries_lost = true,
        Some(index) => return Err(RecoverError::SnapshotMissing { group, index }),
        None if found == Index::ZERO && !is_damaged && log.may_have_had_snapshot() => {
            // No peer could end the doubt, and neither would the file once the loss is logged.
            if info.members.len() == 1 {
                return Err(RecoverError::SnapshotMissing { group, index: Index(1) });
            }
            tracing::warn!(%group, "the log has a term but no entry: a snapshot file may be missing");
            log.entries_lost = true;
        }
        None => {}
    }
    Ok(())
}
