//! From what a disk holds to replicas: the newest snapshot of each group, then its log.
//!
//! Owns only the timer of `first_start`. Offers recovered, founded and vacant replicas with their doubts (`losses`), and
//! the offline repair of a group (`lost_quorum`).

pub(crate) mod first_start;
pub(crate) mod losses;
pub(crate) mod lost_quorum;
pub(crate) mod outline;

use std::collections::BTreeMap;

use sunstar_base::collections::{VecMap, VecSet};
use sunstar_base::{ClusterVersion, GroupId, Index, Micros, NodeId, SlotSet, Time};
use sunstar_kv::Machine;
use sunstar_placement::{FIRST_EPOCH, GroupInfo, ShardMap};
use sunstar_raft::{Configuration, Doubt, HardState, Raft, RaftConfig, SnapshotMeta, Stored};
use sunstar_wal::{self as wal, RecoveredGroup};

use self::losses::Losses;
use self::outline::Outlined;
use crate::config::{ReactorConfig, RecoverError};
use crate::convert::map::first_configuration;
use crate::core::Core;
use crate::replica::Replica;
use crate::state::catching_up::CatchingUp;
use crate::state::snapshots::stream::{Loaded, LoadedSnapshot};
use crate::state::storage::persistence::Persistence;

/// The most append messages in flight to one follower.
const IN_FLIGHT_MESSAGES_MAX: usize = 256;

/// The most bytes of append messages in flight to one follower.
const IN_FLIGHT_BYTES_MAX: usize = 32 << 20;

/// Payload bytes of one append message, at most, unless one entry alone is larger.
const MESSAGE_BYTES_MAX: usize = 1 << 20;

/// Payload bytes of a leader's uncommitted entries, at most.
const UNCOMMITTED_BYTES_MAX: usize = 64 << 20;

/// Bytes of entries that a replica applies in one turn, about: some milliseconds' work.
const APPLY_BYTES_MAX: usize = 1 << 20;

/// How long a read waits for the quickest followers before the others are asked too. Where round trips are longer, all
/// are asked each time, and no read is slower for it.
const READ_FALLBACK_AFTER: Micros = Micros::from_millis(2);

/// Builds the replicas whose home is this core.
pub(crate) fn recover(
    now: Time,
    config: ReactorConfig,
    recovered: Recovered,
) -> Result<(Core, Vec<Replica>), RecoverError> {
    let Recovered { log, snapshots, snapshots_lost, has_joined } = recovered;
    let wal::Recovered { groups: mut logs, state, lost_any, .. } = log;
    let log = wal::Log::resume(config.log_config(), state);
    let mut newest = newest_snapshots(snapshots);
    let (mut replicas, mut resets, mut removals) = (Vec::new(), Vec::new(), Vec::new());
    let (mut found, mut retired) = (Vec::new(), Vec::new());
    let map = config.shard_map.clone();
    if newest.is_empty() && logs.is_empty() && !lost_any {
        for group in joined_later(&config) {
            let log = losses::of_an_emptied_disk();
            retired.push(group);
            found.extend(log.doubt.map(|record| (group, record)));
            logs.insert(group, log);
        }
    }
    // A group is on the disk only if a stored map named it. So one that is not in the map was
    // forgotten since.
    let forgotten = newest.keys().chain(logs.keys()).copied().filter(|&id| map.group(id).is_none());
    for group in forgotten.collect::<VecSet<_>>() {
        // The first map has forgotten nothing. A node falls back to it if its stored map is lost.
        if map.epoch == FIRST_EPOCH && logs.get(&group).is_none_or(|log| !log.retired) {
            return Err(RecoverError::MapLost { group });
        }
        removals.extend(newest.remove(&group).map(|_| group));
        retired.extend(logs.remove(&group).filter(|log| !log.retired).map(|_| group));
    }
    for info in groups_of(&config, &newest, &logs, lost_any) {
        let snapshot = newest.remove(&info.id);
        let mut log = logs.remove(&info.id).unwrap_or_else(|| {
            if snapshot.is_none() && !lost_any && has_begun_before(&config, info, has_joined) {
                retired.push(info.id);
                if info.members.contains(&config.node) {
                    let log = losses::of_an_emptied_disk();
                    found.extend(log.doubt.map(|record| (info.id, record)));
                    return log;
                }
                let doubt = wal::DoubtRecord::of_retired(None);
                return RecoveredGroup { retired: true, doubt, ..RecoveredGroup::default() };
            }
            let here = snapshot.is_some() || info.founders.contains(&config.node);
            let unrecorded = lost_any.then(|| RecoveredGroup::unrecorded(here));
            retired.extend(unrecorded.iter().filter(|_| !here).map(|_| info.id));
            unrecorded.unwrap_or_default()
        });
        let losses = if is_blank(&config, info, snapshot.as_ref(), &log) {
            Losses::of_a_blank_disk()
        } else {
            Losses::of(&log, snapshots_lost.contains(&info.id))
        };
        let after = snapshot.as_ref().map_or(Index::ZERO, |loaded| loaded.meta.index);
        if losses.begins_anew(after, &log) {
            (log.reset, log.entries) = (None, Vec::new());
        }
        if !is_here(&config, info, snapshot.as_ref(), &log) {
            removals.extend(snapshot.map(|_| info.id));
            replicas.push(left(now, &config, info.id, &log));
            found.extend(losses.record(Index::ZERO).map(|record| (info.id, record)));
            continue;
        }
        let reset = snapshot.as_ref().and_then(|loaded| missed_reset(&loaded.meta, &log));
        let doubt = losses.doubt();
        let mut replica = replica(now, &config, info, snapshot, reset.is_some(), log, doubt)?;
        replica.catching_up = CatchingUp::at_start(&replica.raft);
        found.extend(losses.record(replica.raft.last_index()).map(|record| (info.id, record)));
        replicas.push(replica);
        resets.extend(reset.map(|mark| (info.id, mark)));
    }
    let persistence = Persistence::new(log, config.log_writes_in_flight_max);
    let mut core = Core::new(config, persistence);
    core.has_joined = has_joined;
    for replica in &replicas {
        core.persistence.log_mut().trim(replica.group, replica.durable.snapshot_index());
    }
    for replica in &mut replicas {
        // What the snapshot covers is not in memory, but the log may have it.
        let stored_from = core.persistence.log().first_stored(replica.group);
        replica.evict(now, replica.durable.snapshot_index(), stored_from);
    }
    for (group, mark) in resets {
        core.persistence.log_mut().stage_reset(group, mark);
    }
    for group in retired {
        core.persistence.log_mut().stage_retirement(group);
    }
    for (group, record) in found {
        core.persistence.log_mut().stage_doubt(group, record);
    }
    for replica in &mut replicas {
        if removals.contains(&replica.group) {
            replica.membership.become_going();
        }
    }
    for replica in &mut replicas {
        replica.follow(&core.map);
    }
    core.snapshots.remove(&removals);
    losses::report_sole_voters(core.config.node, &replicas);
    Ok((core, replicas))
}

/// The groups that this core has or had a replica of: those that its node founded, and those that
/// came later. If the log has lost whole groups, any may have come.
fn groups_of<'a>(
    config: &'a ReactorConfig,
    snapshots: &VecMap<GroupId, Loaded>,
    logs: &BTreeMap<GroupId, RecoveredGroup>,
    lost_any: bool,
) -> Vec<&'a GroupInfo> {
    let ours = |info: &&GroupInfo| {
        let home = ShardMap::home_core(info.id, config.smp) == config.core;
        let known = snapshots.contains_key(&info.id) || logs.contains_key(&info.id);
        home && (known || lost_any || info.founders.contains(&config.node))
    };
    config.shard_map.all_groups().filter(ours).collect()
}

/// The groups whose home is this core, and of which the map makes this node a member but no
/// founder.
fn joined_later(config: &ReactorConfig) -> impl Iterator<Item = GroupId> {
    let ours = |info: &&GroupInfo| {
        ShardMap::home_core(info.id, config.smp) == config.core
            && info.members.contains(&config.node)
            && !info.founders.contains(&config.node)
    };
    config.shard_map.all_groups().filter(ours).map(|info| info.id)
}

/// Whether the disk holds a replica of the group, and not just the term and vote of one that has
/// left.
fn is_here(
    config: &ReactorConfig,
    info: &GroupInfo,
    snapshot: Option<&Loaded>,
    log: &RecoveredGroup,
) -> bool {
    let begun = snapshot.is_some() || !log.entries.is_empty();
    let reset = log.reset.map(|mark| mark.index);
    // A reset at index 0 took the group in again, with nothing yet.
    let first = reset.is_none() && info.founders.contains(&config.node);
    let lost = log.entries_lost || log.doubt.is_some();
    !log.retired && (begun || first || lost || reset > Some(Index::ZERO))
}

/// Whether the disk knows nothing of a group that the node founded with others. A replica's doubt
/// is the first record written for it, so the answer is still true after a crash.
fn is_blank(
    config: &ReactorConfig,
    info: &GroupInfo,
    snapshot: Option<&Loaded>,
    log: &RecoveredGroup,
) -> bool {
    is_founded_with_others(config, info) && snapshot.is_none() && *log == RecoveredGroup::default()
}

/// Whether a group that this node has founded, and of which the disk knows nothing, began with data that is lost.
///
/// The disk must not begin such a group again: as its only founder, or with other new disks under the other founders'
/// IDs, it would form a second group of that name. It starts like one that has left, and a leader may take it in.
fn has_begun_before(config: &ReactorConfig, info: &GroupInfo, has_joined: bool) -> bool {
    // Until its members change, the group may still be waiting for its first start.
    let has_changed = info.members_epoch > info.born || info.members != info.founders;
    let is_first = info.born == FIRST_EPOCH;
    if has_joined {
        (is_first || has_changed) && info.incarnation_of(config.node) != Some(config.incarnation)
    } else {
        // A core's directory was emptied. Where there are other founders, the replica's doubt has them decide.
        is_first && has_changed && !is_founded_with_others(config, info)
    }
}

/// Whether this node founded the group with others, who can tell what its replica has said.
fn is_founded_with_others(config: &ReactorConfig, info: &GroupInfo) -> bool {
    let others = info.founders.iter().any(|founder| *founder != config.node);
    others && info.founders.contains(&config.node)
}

/// Builds the first replica of a group that this node founds by a map that has just come. Also
/// returns the doubt that its log is to record before anything else.
///
/// A map is stored before any core goes by it. So the disk that the map names as founder has never
/// voted or acknowledged in the group, and its replica is in no doubt: the group forms as soon as a
/// majority of its founders are up. On any other disk of the node, the lost one may have done
/// either.
pub(crate) fn founded(
    now: Time,
    config: &ReactorConfig,
    info: &GroupInfo,
) -> (Replica, Option<wal::DoubtRecord>) {
    let is_new = info.incarnation_of(config.node) == Some(config.incarnation);
    let blank = is_founded_with_others(config, info) && !is_new;
    let losses = if blank { Losses::of_a_blank_disk() } else { Losses::default() };
    let replica =
        replica(now, config, info, None, false, RecoveredGroup::default(), losses.doubt());
    let mut replica = replica.expect("nothing is missing from an empty log");
    if is_new {
        // From then on the log shows that this disk is blank no more.
        replica.output.hard_state = Some(HardState::default());
    }
    let record = losses.record(replica.raft.last_index());
    (replica, record)
}

/// The vacant replica of a group that has left this node, with its term and vote.
fn left(now: Time, config: &ReactorConfig, group: GroupId, log: &RecoveredGroup) -> Replica {
    let (hard_state, doubt) = (hard_state_of(log), Losses::of(log, false).doubt());
    vacant(now, config, group, hard_state, doubt, 0)
}

/// The placeholder for a replica that is not here. `salt` must differ for each life of the replica
/// within the process.
pub(crate) fn vacant(
    now: Time,
    config: &ReactorConfig,
    group: GroupId,
    hard_state: HardState,
    doubt: Option<Doubt>,
    salt: u64,
) -> Replica {
    let mut raft_config = raft_config(config, group, None);
    raft_config.seed ^= salt << 40;
    let (stored, life) = (Stored { hard_state, doubt, ..Stored::default() }, raft_config.seed);
    let raft = start_raft(now, raft_config, stored, life);
    let machine = first_state(group);
    let mut replica = Replica::new(group, raft, machine);
    replica.membership.become_absent();
    replica
}

fn hard_state_of(log: &RecoveredGroup) -> HardState {
    let record = log.hard_state.map(|record| HardState { term: record.term, vote: record.vote });
    record.unwrap_or_default()
}

/// The newest snapshot of each group.
fn newest_snapshots(snapshots: Vec<LoadedSnapshot>) -> VecMap<GroupId, Loaded> {
    let mut newest: VecMap<GroupId, Loaded> = VecMap::new();
    for LoadedSnapshot(loaded) in snapshots {
        let known = newest.get(&loaded.group).map(|known| known.meta.index);
        if known.is_none_or(|index| index < loaded.meta.index) {
            newest.insert(loaded.group, loaded);
        }
    }
    newest
}

/// Builds a replica from its snapshot and its log. `begins_anew`: the log's entries are dropped,
/// and it goes on after the snapshot.
fn replica(
    now: Time,
    config: &ReactorConfig,
    info: &GroupInfo,
    snapshot: Option<Loaded>,
    begins_anew: bool,
    mut log: RecoveredGroup,
    doubt: Option<Doubt>,
) -> Result<Replica, RecoverError> {
    let (meta, machine, cut) = match snapshot {
        Some(Loaded { meta, machine, cut, .. }) => (meta, machine, cut),
        None => (first_meta(info, &log), first_state(info.id), None),
    };
    let hard_state = hard_state_of(&log);
    if begins_anew {
        log.entries.clear();
    }
    let Outlined { entries, first, lengths } = entries_after(info.id, &meta, log)?;
    let stored = Stored { hard_state, snapshot: meta, entries, doubt };
    let raft_config = raft_config(config, info.id, Some(info.preferred_leader));
    // The host draws the seed anew for each start of the process.
    let life = raft_config.seed;
    let mut raft = start_raft(now, raft_config, stored, life);
    if let Some(first) = first {
        raft.leave_on_disk(first, &lengths);
    }
    let mut replica = Replica::new(info.id, raft, machine);
    replica.take_place(cut);
    Ok(replica)
}

/// The position at which the log must begin anew, if it does not reach or does not fit the
/// snapshot. That snapshot came from a leader, and a crash came before the log recorded it. Nothing
/// of such a log was ever acknowledged beyond the snapshot.
fn missed_reset(meta: &SnapshotMeta, log: &RecoveredGroup) -> Option<wal::SnapshotMark> {
    let at = |record: &&wal::EntryRecord| record.index == meta.index;
    let marked = log.reset.is_some_and(|mark| mark.index >= meta.index);
    let fits = match log.entries.iter().find(at) {
        Some(record) => record.term == meta.term,
        // The log fits if it was trimmed past the snapshot's entry, and not if it ends before that.
        None => log.entries.first().is_some_and(|first| first.index > meta.index),
    };
    (!fits && !marked).then_some(wal::SnapshotMark { index: meta.index, term: meta.term })
}

/// The log's entries that go on where the snapshot ends.
fn entries_after(
    group: GroupId,
    meta: &SnapshotMeta,
    log: RecoveredGroup,
) -> Result<Outlined, RecoverError> {
    let reset = log.reset.map_or(meta.index, |mark| mark.index);
    let first = log.entries.first().map_or(meta.index, |entry| entry.index.previous());
    let begins = reset.max(first);
    if begins > meta.index {
        return Err(RecoverError::Gap { group, first: begins.next(), snapshot: meta.index });
    }
    let after = log.entries.into_iter().filter(|record| record.index > meta.index);
    Outlined::of(after).ok_or(RecoverError::LaterVersion { group })
}

/// The position before a group's first entry. A founder's replica has the founders as its
/// configuration there. One that came later has none until its log gives one, or an empty replica
/// could vote.
fn first_meta(info: &GroupInfo, log: &RecoveredGroup) -> SnapshotMeta {
    let first = log.reset.is_none();
    let configuration = if first { first_configuration(info) } else { Configuration::default() };
    SnapshotMeta { configuration, ..Default::default() }
}

fn start_raft(now: Time, config: RaftConfig, stored: Stored, life: u64) -> Raft {
    let mut raft = Raft::with_life(now, config, stored, life);
    raft.ask_quorum_first(READ_FALLBACK_AFTER);
    raft
}

fn raft_config(
    config: &ReactorConfig,
    group: GroupId,
    preferred_leader: Option<NodeId>,
) -> RaftConfig {
    RaftConfig {
        incarnation: Some(config.incarnation),
        seed: seed(config.seed, config.node, group),
        election_timeout: config.election_timeout,
        heartbeat_interval: config.heartbeat_interval,
        preferred_leader,
        shared_detector: true,
        lease: config.lease,
        in_flight_messages_max: IN_FLIGHT_MESSAGES_MAX,
        in_flight_bytes_max: IN_FLIGHT_BYTES_MAX,
        message_bytes_max: MESSAGE_BYTES_MAX,
        uncommitted_bytes_max: UNCOMMITTED_BYTES_MAX,
        apply_bytes_max: APPLY_BYTES_MAX,
        ..RaftConfig::new(group, config.node)
    }
}

/// The seed of one replica. It differs by node and group, so that replicas do not campaign in step.
fn seed(seed: u64, node: NodeId, group: GroupId) -> u64 {
    seed ^ node.0.rotate_left(32) ^ u64::from(group.0)
}

/// The state of a group before its first entry, which is the same on every replica. Only the log
/// gives it slots and newer rules.
fn first_state(group: GroupId) -> Machine {
    Machine::of_version(ClusterVersion::FIRST, group, &SlotSet::new())
}

/// What this core found on its disk.
#[derive(Debug, Default)]
pub struct Recovered {
    /// The contents of the core's log.
    pub log: wal::Recovered,
    /// Every snapshot of this core that is whole, in any order.
    pub snapshots: Vec<LoadedSnapshot>,
    /// Groups whose newest snapshot is damaged: see [`Self::lose_snapshot`].
    pub snapshots_lost: Vec<GroupId>,
    /// The disk was formatted to join a running cluster or to return to one, and not for a cluster's first start.
    pub has_joined: bool,
}

impl Recovered {
    /// Notes that the newest snapshot of `group` is damaged. `index` is the one in its file's name.
    ///
    /// Only that name tells whether the log reaches as far as the snapshot did: copies of a group's first entries can
    /// outlast the segments with its later ones.
    pub fn lose_snapshot(&mut self, group: GroupId, index: Index) {
        self.snapshots_lost.push(group);
        if let Some(log) = self.log.groups.get_mut(&group) {
            log.entries_lost |= log.entries.last().is_some_and(|last| last.index < index);
        }
    }
}
