//! Rebuilds replicas from disk: the newest snapshot of each group, then its log.
//!
//! Also builds new and placeholder replicas, detects data that a replica may have lost (`losses`, `needed_files`), and
//! repairs a group offline (`lost_quorum`). The only state that this module keeps is a timer in `first_start`.

pub(crate) mod first_start;
pub(crate) mod losses;
pub(crate) mod lost_quorum;
mod needed_files;
pub(crate) mod summaries;

use std::collections::BTreeMap;

use sunstar_base::collections::{VecMap, VecSet};
use sunstar_base::{ClusterVersion, GroupId, Index, Micros, NodeId, SlotSet, Time};
use sunstar_kv::Machine;
use sunstar_placement::{FIRST_EPOCH, GroupInfo};
use sunstar_raft::{Configuration, Doubt, HardState, Raft, RaftConfig, SnapshotMeta, Stored};
use sunstar_wal::{self as wal, RecoveredGroup};

use self::losses::DataLosses;
use self::summaries::RecoveredEntries;
use crate::config::{ReactorConfig, RecoverError};
use crate::convert::map::first_configuration;
use crate::core::CoreState;
use crate::replica::Replica;
use crate::state::catching_up::CatchUpProgress;
use crate::state::membership::Presence;
use crate::state::snapshots::stream::LoadedSnapshot;
use crate::state::storage::persistence::Persistence;

/// The most append messages in flight to one follower. A full window of slot pieces must leave some for clients.
const IN_FLIGHT_MESSAGES_MAX: usize = 1_024;

/// The most bytes of append messages in flight to one follower.
const IN_FLIGHT_BYTES_MAX: usize = 32 << 20;

/// Payload bytes of one append message, at most, unless one entry alone is larger.
const APPEND_PAYLOAD_BYTES_MAX: usize = 1 << 20;

/// Payload bytes of a leader's uncommitted entries, at most.
const UNCOMMITTED_BYTES_MAX: usize = 64 << 20;

/// The approximate bytes of entries that a replica applies per event-loop turn: a few milliseconds of work.
const APPLY_BYTES_MAX: usize = 1 << 20;

/// How long a read-index round waits for the fastest followers before it asks the rest. On links with longer round
/// trips all followers end up being asked, which slows no read.
const READ_INDEX_ASK_ALL_DELAY: Micros = Micros::from_millis(2);

/// Builds the replicas whose home is this core.
pub(crate) fn recover(
    now: Time,
    config: ReactorConfig,
    recovered: Recovered,
) -> Result<(CoreState, Vec<Replica>), RecoverError> {
    let Recovered { log, snapshots, snapshots_lost, created_by_join } = recovered;
    let wal::RecoveredLog { groups: mut logs, log_state, has_lost_unknown_batches, .. } = log;
    let log = wal::Log::resume(config.log_config(), log_state);
    let mut newest = newest_snapshots(snapshots);
    let (mut replicas, mut removals) = (Vec::new(), Vec::new());
    let mut records = StartupRecords::default();
    let map = config.shard_map.clone();
    if newest.is_empty() && logs.is_empty() && !has_lost_unknown_batches {
        for group in groups_joined_after_founding(&config) {
            logs.insert(group, records.assume_blank_disk(group));
        }
    }
    // Find the removed groups: a group gets on disk only after a stored shard map lists it, so none of these is new.
    let forgotten = newest.keys().chain(logs.keys()).copied().filter(|&id| map.group(id).is_none());
    for group in forgotten.collect::<VecSet<_>>() {
        needed_files::check_group_was_removed(&map, group, logs.get(&group))?;
        removals.extend(newest.remove(&group).map(|_| group));
        records.retired.extend(logs.remove(&group).filter(|it| !it.is_retired).map(|_| group));
    }
    for info in ever_hosted_groups(&config, &newest, &logs, has_lost_unknown_batches) {
        let snapshot = newest.remove(&info.id);
        let mut log = logs.remove(&info.id).unwrap_or_else(|| {
            if has_lost_unknown_batches {
                let is_founder = info.founders.contains(&config.node);
                let here = snapshot.is_some()
                    || is_founder && !ran_on_lost_disk(&config, info, created_by_join);
                if here {
                    tracing::warn!(group = %info.id, "the log is missing: to be repaired from peers");
                } else {
                    records.retired.push(info.id);
                }
                RecoveredGroup::with_votes_lost(here)
            } else if snapshot.is_some() || !ran_on_lost_disk(&config, info, created_by_join) {
                RecoveredGroup::default()
            } else if info.members.contains(&config.node) {
                records.assume_blank_disk(info.id)
            } else {
                records.retired.push(info.id);
                let data_loss = wal::LossRecord::for_retired_group(None);
                RecoveredGroup { is_retired: true, data_loss, ..RecoveredGroup::default() }
            }
        });
        let after = snapshot.as_ref().map_or(Index::ZERO, |loaded| loaded.meta.index);
        let losses =
            find_losses(&config, info, after, snapshots_lost.contains(&info.id), &mut log)?;
        if losses.must_discard_log(after, &log) {
            (log.last_reset, log.entries) = (None, Vec::new());
        }
        if !disk_holds_replica(&config, info, snapshot.as_ref(), &log) {
            removals.extend(snapshot.map(|_| info.id));
            let doubt = DataLosses::from_log(&log, false).kind();
            let hard_state = hard_state_of(&log);
            replicas.push(placeholder_replica(now, &config, info.id, hard_state, doubt, 0));
            records.add_loss(info.id, losses.to_log_record(Index::ZERO));
            continue;
        }
        let reset = snapshot.as_ref().and_then(|loaded| log_reset_position(&loaded.meta, &log));
        let mut replica =
            restore_replica(now, &config, info, snapshot, reset.is_some(), log, losses.kind())?;
        replica.catching_up = CatchUpProgress::at_start(&replica.raft);
        records.add_loss(info.id, losses.to_log_record(replica.raft.last_index()));
        replicas.push(replica);
        records.resets.extend(reset.map(|mark| (info.id, mark)));
    }
    let persistence = Persistence::new(log, config.log_writes_in_flight_max);
    let mut core = CoreState::new(config, persistence);
    core.joined_existing_cluster = created_by_join;
    // The losses come first, because a replica's record repeats its vote, which would otherwise look certain.
    records.stage(core.persistence.log_mut());
    for replica in replicas.iter().filter(|replica| replica.is_hosted()) {
        core.record_replica(replica, replica.durable.snapshot_index);
    }
    for replica in &mut replicas {
        // Entries that the snapshot covers are not in memory, but may still be readable from the log.
        let stored_from = core.persistence.log().first_stored_index(replica.group);
        replica.evict_entries(now, replica.durable.snapshot_index, stored_from);
        if removals.contains(&replica.group) {
            replica.membership.presence = Presence::DeletingReplica;
        }
        replica.update_from_shard_map(&core.map);
    }
    core.snapshots.remove(&removals);
    losses::warn_of_damaged_sole_voters(core.config.node, &replicas);
    Ok((core, replicas))
}

/// Determines what a group has lost. `after` is the index of its intact snapshot, or 0 if it has none.
fn find_losses(
    config: &ReactorConfig,
    info: &GroupInfo,
    after: Index,
    is_snapshot_damaged: bool,
    log: &mut RecoveredGroup,
) -> Result<DataLosses, RecoverError> {
    // If this node is one of a group's several initial members, but its disk has no trace of the group, it may have
    // lost the data. Log that before anything else, so that the replica does not look intact after a crash.
    let is_empty = after == Index::ZERO && *log == RecoveredGroup::default();
    if is_empty && is_one_of_several_founders(config, info) {
        return Ok(DataLosses::for_blank_disk());
    }
    let is_damaged = DataLosses::from_log(log, is_snapshot_damaged).kind().is_some();
    needed_files::check_snapshot(info, after, is_damaged, log)?;
    Ok(DataLosses::from_log(log, is_snapshot_damaged))
}

/// The records that recovery must append to the log.
#[derive(Default)]
struct StartupRecords {
    resets: Vec<(GroupId, wal::SnapshotPosition)>,
    retired: Vec<GroupId>,
    losses: Vec<(GroupId, wal::LossRecord)>,
}

impl StartupRecords {
    fn add_loss(&mut self, group: GroupId, loss: Option<wal::LossRecord>) {
        self.losses.extend(loss.map(|record| (group, record)));
    }

    /// Retires a group whose replica may have been on an earlier disk. Returns the log to assume for it.
    fn assume_blank_disk(&mut self, group: GroupId) -> RecoveredGroup {
        let log = losses::assumed_log_for_blank_disk();
        self.retired.push(group);
        self.add_loss(group, log.data_loss);
        log
    }

    fn stage(self, log: &mut wal::Log) {
        for (group, mark) in self.resets {
            log.stage_reset(group, mark);
        }
        for group in self.retired {
            log.stage_group_retirement(group);
        }
        for (group, record) in self.losses {
            log.stage_data_loss(group, record);
        }
    }
}

/// Returns the groups of which this core has or had a replica. If damage may have erased all of some group's log
/// records (`lost_any`), returns every group assigned to this core, since it could be any of them.
fn ever_hosted_groups<'a>(
    config: &'a ReactorConfig,
    snapshots: &VecMap<GroupId, LoadedSnapshot>,
    logs: &BTreeMap<GroupId, RecoveredGroup>,
    lost_any: bool,
) -> Vec<&'a GroupInfo> {
    let ours = |info: &&GroupInfo| {
        let known = snapshots.contains_key(&info.id) || logs.contains_key(&info.id);
        config.is_home_of(info.id) && (known || lost_any || info.founders.contains(&config.node))
    };
    config.shard_map.all_groups().filter(ours).collect()
}

/// Returns this core's groups in which the map lists this node as a member, but not as a founding member.
fn groups_joined_after_founding(config: &ReactorConfig) -> impl Iterator<Item = GroupId> {
    let ours = config.shard_map.all_groups().filter(|info| config.is_home_of(info.id));
    let joined = ours.filter(|info| info.members.contains(&config.node));
    joined.filter(|info| !info.founders.contains(&config.node)).map(|info| info.id)
}

/// Whether the disk holds a replica of the group, and not just the term and vote of one that has
/// left.
fn disk_holds_replica(
    config: &ReactorConfig,
    info: &GroupInfo,
    snapshot: Option<&LoadedSnapshot>,
    log: &RecoveredGroup,
) -> bool {
    let has_data = snapshot.is_some() || !log.entries.is_empty();
    let reset = log.last_reset.map(|mark| mark.index);
    // A reset at index 0 means that the replica was created again, and has received nothing yet.
    let first = reset.is_none() && info.founders.contains(&config.node);
    let lost = log.entries_lost || log.data_loss.is_some();
    !log.is_retired && (has_data || first || lost || reset > Some(Index::ZERO))
}

/// Whether this node, an initial member of a group that its disk has no record of, ran that group on a lost disk.
///
/// If so, it must not bootstrap the group again. Alone, or with other initial members that also have new disks, it
/// would form a second group with the same ID. The replica starts as removed, and a leader may add it again.
fn ran_on_lost_disk(config: &ReactorConfig, info: &GroupInfo, has_joined: bool) -> bool {
    // Only a running group can change its members. If they never changed, the group may never have started.
    let has_changed = info.members_epoch > info.born || info.members != info.founders;
    let is_first = info.born == FIRST_EPOCH;
    if has_joined {
        (is_first || has_changed) && info.incarnation_of(config.node) != Some(config.incarnation)
    } else {
        // The node has kept its identity, so only this core's directory was wiped. Return false if the group has other
        // initial members, because the empty replica will ask them whether it has run before.
        is_first && has_changed && !is_one_of_several_founders(config, info)
    }
}

/// Whether this node founded the group together with other nodes, which would remember its votes and acknowledgements.
fn is_one_of_several_founders(config: &ReactorConfig, info: &GroupInfo) -> bool {
    let others = info.founders.iter().any(|founder| *founder != config.node);
    others && info.founders.contains(&config.node)
}

/// Builds the first replica of a new group that a new map assigns to this node. Also returns the record of possible
/// data loss, if any, that the log must store first.
///
/// A map is stored before any core adopts it. So the incarnation that the map names as founder has never voted or
/// acknowledged in the group, and has lost nothing: the group forms as soon as a majority of its founders are up. Any
/// other incarnation must assume that the lost disk did vote or acknowledge.
pub(crate) fn build_replica_of_new_group(
    now: Time,
    config: &ReactorConfig,
    info: &GroupInfo,
) -> (Replica, Option<wal::LossRecord>) {
    let is_new = info.incarnation_of(config.node) == Some(config.incarnation);
    let blank = is_one_of_several_founders(config, info) && !is_new;
    let losses = if blank { DataLosses::for_blank_disk() } else { DataLosses::default() };
    let replica =
        restore_replica(now, config, info, None, false, RecoveredGroup::default(), losses.kind());
    let replica = replica.expect("nothing is missing from an empty log");
    let record = losses.to_log_record(replica.raft.last_index());
    (replica, record)
}

/// Builds the empty placeholder for a replica that this node does not host. `salt` varies its random seed, and must
/// differ for each instance of the replica in this process.
pub(crate) fn placeholder_replica(
    now: Time,
    config: &ReactorConfig,
    group: GroupId,
    hard_state: HardState,
    doubt: Option<Doubt>,
    salt: u64,
) -> Replica {
    let mut raft_config = raft_config(config, group, None);
    raft_config.seed ^= salt << 40;
    let raft = start_raft(
        now,
        raft_config,
        config.lease_length,
        Stored { hard_state, doubt, ..Stored::default() },
    );
    let mut replica = Replica::new(group, raft, initial_state(group));
    replica.membership.presence = Presence::ReplicaDeleted;
    replica
}

fn hard_state_of(log: &RecoveredGroup) -> HardState {
    let record = log.hard_state.map(|record| HardState { term: record.term, vote: record.vote });
    record.unwrap_or_default()
}

fn newest_snapshots(snapshots: Vec<LoadedSnapshot>) -> VecMap<GroupId, LoadedSnapshot> {
    let mut newest: VecMap<GroupId, LoadedSnapshot> = VecMap::new();
    for loaded in snapshots {
        let known = newest.get(&loaded.group).map(|known| known.meta.index);
        if known.is_none_or(|index| index < loaded.meta.index) {
            newest.insert(loaded.group, loaded);
        }
    }
    newest
}

/// Builds a replica from its snapshot and its log. If `begins_anew`, the log's entries are discarded, and the log
/// restarts after the snapshot.
fn restore_replica(
    now: Time,
    config: &ReactorConfig,
    info: &GroupInfo,
    snapshot: Option<LoadedSnapshot>,
    begins_anew: bool,
    mut log: RecoveredGroup,
    doubt: Option<Doubt>,
) -> Result<Replica, RecoverError> {
    let (meta, machine, lane_positions) = match snapshot {
        Some(loaded) => (loaded.meta, loaded.machine, loaded.lane_positions),
        None => (initial_snapshot_meta(info, &log), initial_state(info.id), None),
    };
    let hard_state = hard_state_of(&log);
    if begins_anew {
        log.entries.clear();
    }
    let RecoveredEntries { entries, first_unloaded_index, unloaded_payload_lengths } =
        entries_after(info.id, &meta, log)?;
    let stored = Stored { hard_state, snapshot: meta, entries, doubt };
    let raft_config = raft_config(config, info.id, Some(info.preferred_leader));
    // The seed identifies this run of the replica, because it is drawn anew at each start of the process.
    let mut raft = start_raft(now, raft_config, config.lease_length, stored);
    if let Some(first_unloaded_index) = first_unloaded_index {
        raft.leave_on_disk(first_unloaded_index, &unloaded_payload_lengths);
    }
    let mut replica = Replica::new(info.id, raft, machine);
    replica.reset_lane_merger(lane_positions);
    Ok(replica)
}

/// Returns the position to reset the log to, if it ends before the snapshot or conflicts with it. That happens when the
/// node crashed after storing a leader's snapshot but before logging the reset. No entry of that log beyond the
/// snapshot was ever acknowledged.
fn log_reset_position(meta: &SnapshotMeta, log: &RecoveredGroup) -> Option<wal::SnapshotPosition> {
    let at = |record: &&wal::EntryRecord| record.index == meta.index;
    let marked = log.last_reset.is_some_and(|mark| mark.index >= meta.index);
    let fits = match log.entries.iter().find(at) {
        Some(record) => record.term == meta.term,
        // Without the snapshot's last entry, the log must start after it, and in no earlier term: the segments that a
        // snapshot covers may be freed before the record that replaces a conflicting log is durable.
        None => log.entries.first().is_some_and(|it| it.index > meta.index && it.term >= meta.term),
    };
    (!fits && !marked).then_some(wal::SnapshotPosition { index: meta.index, term: meta.term })
}

/// Returns the log's entries that follow the snapshot.
fn entries_after(
    group: GroupId,
    meta: &SnapshotMeta,
    log: RecoveredGroup,
) -> Result<RecoveredEntries, RecoverError> {
    let after = log.entries.into_iter().filter(|record| record.index > meta.index);
    RecoveredEntries::from_records(after).ok_or(RecoverError::UnknownClusterVersion { group })
}

/// Returns the snapshot metadata of a replica that has no snapshot yet. It lists voters only for the group's initial
/// members. A member added later learns them from the log, so that it cannot vote while it is still empty.
fn initial_snapshot_meta(info: &GroupInfo, log: &RecoveredGroup) -> SnapshotMeta {
    let first = log.last_reset.is_none();
    let configuration = if first { first_configuration(info) } else { Configuration::default() };
    SnapshotMeta { configuration, ..Default::default() }
}

fn start_raft(now: Time, config: RaftConfig, lease_length: Option<Micros>, stored: Stored) -> Raft {
    let run_id = config.seed;
    let mut raft = Raft::with_life(now, config, stored, run_id);
    if let Some(length) = lease_length {
        raft = raft.with_lease_length(length);
    }
    raft.ask_quorum_first(READ_INDEX_ASK_ALL_DELAY);
    raft
}

fn raft_config(
    config: &ReactorConfig,
    group: GroupId,
    preferred_leader: Option<NodeId>,
) -> RaftConfig {
    RaftConfig {
        incarnation: Some(config.incarnation),
        seed: replica_rng_seed(config.seed, config.node, group),
        election_timeout: config.election_timeout,
        heartbeat_interval: config.heartbeat_interval,
        preferred_leader,
        shared_detector: true,
        lease: config.lease,
        in_flight_messages_max: IN_FLIGHT_MESSAGES_MAX,
        in_flight_bytes_max: IN_FLIGHT_BYTES_MAX,
        message_bytes_max: APPEND_PAYLOAD_BYTES_MAX,
        uncommitted_bytes_max: UNCOMMITTED_BYTES_MAX,
        apply_bytes_max: APPLY_BYTES_MAX,
        ..RaftConfig::new(group, config.node)
    }
}

/// The seed of one replica. It differs by node and group, so that replicas do not campaign in step.
fn replica_rng_seed(seed: u64, node: NodeId, group: GroupId) -> u64 {
    seed ^ node.0.rotate_left(32) ^ u64::from(group.0)
}

/// Returns the empty state machine that every replica starts from. Log entries later add slots and upgrade it.
fn initial_state(group: GroupId) -> Machine {
    Machine::with_version(ClusterVersion::FIRST, group, &SlotSet::new())
}

/// What this core found on its disk.
#[derive(Debug, Default)]
pub struct Recovered {
    /// The contents of the core's log.
    pub log: wal::RecoveredLog,
    /// Every snapshot of this core that is whole, in any order.
    pub snapshots: Vec<LoadedSnapshot>,
    /// Groups whose newest snapshot is damaged: see [`Self::mark_snapshot_lost`].
    pub snapshots_lost: Vec<GroupId>,
    /// Whether this data directory was created to join or rejoin a running cluster, rather than to found a new one.
    pub created_by_join: bool,
}

impl Recovered {
    /// Records that the newest snapshot of `group` is damaged. `index` is its log index, taken from the file name.
    ///
    /// A log that ends before `index` has lost entries. The log alone cannot show that, because rewritten copies of
    /// early entries can survive after the segments with later entries were freed.
    pub fn mark_snapshot_lost(&mut self, group: GroupId, index: Index) {
        self.snapshots_lost.push(group);
        if let Some(log) = self.log.groups.get_mut(&group) {
            log.entries_lost |= log.entries.last().is_some_and(|last| last.index < index);
        }
    }
}
