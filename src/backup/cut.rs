//! Finds a consistent cut: the state of the whole cluster at one instant.
//!
//! 1. One replica of each group, its *source*, pins an *image* (in-memory snapshot) of its state and reports the index.
//! 2. When all have answered, at the moment T, each source gets an ordinary linearizable read.
//! 3. If every read is answered at the index of its group's image, the images are the cluster's state at T.
//!
//! Everything in an image was applied before T. Everything that any replica had applied before T, and so everything
//! that a client or another group had learnt, is visible to the read, and thus in the image. Leader changes, lanes,
//! leases and follower reads need no rules of their own, because reads are linearizable with all of them.
//!
//! Under load the indices would never match, so the leaders stop proposing during these steps. A pause that misses
//! a leader or ends early costs another attempt and nothing else.
//!
//! A node pauses for a second at most, and a group may need longer for the scripts in its log. So after pauses have
//! expired too early, one attempt has the host renew them.
//! That attempt is the third, if the groups took over a second to answer. It holds the pause for up to 8 s, and counts
//! as two of the four backups that may run at once.
//!
//! This is the "double collect" of atomic snapshot algorithms.

use sunstar_base::collections::{ColdSort, VecMap, VecSet};
use sunstar_base::{GroupId, Micros, NodeId, SLOT_COUNT, Slot, WallTime};
use sunstar_wire::backup::{BackupStep, PinnedSnapshotInfo, WRITE_PAUSE_MAX};
use sunstar_wire::map::ClusterView;

use crate::io::{BackupError, BackupIo, ReplicaId, Request, request_replicas};

/// The initial time limit for pausing writes. It grows if the cluster is too slow.
const INITIAL_PAUSE_LIMIT: Micros = Micros::from_millis(100);

/// The longest total time for which a backup keeps the cluster's writes paused by renewing the pause.
const TOTAL_WRITE_PAUSE_MAX: Micros = Micros::from_secs(8);

/// The most attempts to pin consistent snapshots within one write pause.
const SNAPSHOT_PIN_ATTEMPTS_MAX: usize = 32;

/// How long to wait for a failing source replica before switching, since another one must resend whole slots.
const SOURCE_TIMEOUT: Micros = Micros::from_secs(2);

/// A consistent state of the cluster, as snapshots pinned on the source replicas.
pub(crate) struct ConsistentCut {
    pub(crate) time: WallTime,
    pub(crate) snapshots: VecMap<ReplicaId, PinnedSnapshotInfo>,
    /// For each slot, the replica that has its data, and the offset that converts its expiry times to wall-clock time.
    pub(crate) source_replica_by_slot: Vec<(ReplicaId, i64)>,
}

pub(crate) struct ConsistentCutFinder {
    backup_id: u64,
    /// The node that each group is copied from, and the time since which that node has been failing.
    source_nodes: VecMap<GroupId, (NodeId, Option<WallTime>)>,
    write_pause_limit: Micros,
    must_renew_write_pause: bool,
}

impl ConsistentCutFinder {
    pub(crate) const fn new(backup_id: u64) -> Self {
        Self {
            backup_id,
            source_nodes: VecMap::new(),
            write_pause_limit: INITIAL_PAUSE_LIMIT,
            must_renew_write_pause: false,
        }
    }

    pub(crate) fn find_consistent_cut(
        &mut self,
        host: &mut dyn BackupIo,
    ) -> Result<ConsistentCut, BackupError> {
        let map = host.map()?;
        let (sources, paused) = self.choose_replicas(host, &map)?;
        let collected = if std::mem::take(&mut self.must_renew_write_pause) {
            self.pin_snapshots_renewing_pause(host, &sources, &paused)
        } else {
            self.pin_consistent_snapshots(host, &sources, &paused, None)
        };
        request_replicas(host, &paused, |replica| {
            let pin = collected.as_ref().ok().and_then(|(_, snapshots)| snapshots.get(&replica));
            let snapshot_index_to_keep = pin.map(|it| it.index);
            Request::Backup(self.backup_id, BackupStep::ResumeProposals { snapshot_index_to_keep })
        });
        let (time, snapshots) = collected?;
        let has_all_groups = snapshots.len() == map.groups.len()
            && snapshots.values().all(|it| it.epoch <= map.epoch);
        let source_replica_by_slot = locate_slots(&snapshots, has_all_groups)?;
        Ok(ConsistentCut { time, snapshots, source_replica_by_slot })
    }

    /// Asks the source replicas to keep only their newest `count` snapshots. If a request is lost, they expire later.
    pub(crate) fn release_older_snapshots(&self, host: &mut dyn BackupIo, count: u8) {
        let sources: Vec<_> = self.source_replicas().collect();
        request_replicas(host, &sources, |_| {
            Request::Backup(self.backup_id, BackupStep::KeepSnapshots { count })
        });
    }

    fn source_replicas(&self) -> impl Iterator<Item = ReplicaId> {
        self.source_nodes.iter().map(|(&group, &(node, _))| ReplicaId { group, node })
    }

    /// Returns two lists: the replicas to copy from, and all replicas whose writes must be paused. Each has just
    /// answered a test read, so the pause is not prolonged by opening a connection or by a group that is down.
    fn choose_replicas(
        &mut self,
        host: &mut dyn BackupIo,
        map: &ClusterView,
    ) -> Result<(Vec<ReplicaId>, Vec<ReplicaId>), BackupError> {
        let members: VecMap<_, _> = map.groups.iter().map(|it| (it.group, &it.members)).collect();
        let owners: VecSet<_> = map.slots.iter().map(|run| run.group).collect();
        self.source_nodes
            .retain(|group, (node, _)| members.get(group).is_some_and(|it| it.contains(node)));
        let mut candidates: Vec<_> = self.source_replicas().collect();
        for view in &map.groups {
            let leaders = view.other_leaders.iter().chain([&view.leader]);
            candidates.extend(leaders.map(|&node| ReplicaId { group: view.group, node }));
        }
        candidates.cold_sort();
        candidates.dedup();
        let responses = request_replicas(host, &candidates, |_| Request::ReadIndex);
        let probes: Vec<_> = candidates.into_iter().zip(responses).collect();
        let (mut sources, mut paused, mut failure) = (Vec::new(), Vec::new(), None);
        for probes in probes.chunk_by(|a, b| a.0.group == b.0.group) {
            let group = probes[0].0.group;
            let up: Vec<_> = probes.iter().filter(|it| it.1.is_ok()).map(|it| it.0).collect();
            if let Some(source) = self.choose_source(host.now(), &up) {
                sources.push(source);
                paused.extend(up);
            } else if owners.contains(&group) {
                failure = probes.iter().find_map(|it| it.1.as_ref().err().cloned());
            }
        }
        failure.map_or(Ok((sources, paused)), Err)
    }

    /// Picks the replica to copy a group from, among the responding replicas `up`. Returns `None` if there is none, or
    /// while waiting for the previously used replica to recover.
    fn choose_source(&mut self, now: WallTime, up: &[ReplicaId]) -> Option<ReplicaId> {
        let ReplicaId { group, node: first } = *up.first()?;
        let (node, failing) = self.source_nodes.entry(group).or_insert((first, None));
        if !up.iter().any(|replica| replica.node == *node) {
            if now.0.abs_diff(failing.get_or_insert(now).0) < SOURCE_TIMEOUT.0 {
                return None;
            }
            *node = first;
        }
        *failing = None;
        Some(ReplicaId { group, node: *node })
    }

    /// Makes the replicas keep snapshots of one common instant. Writes stay paused meanwhile: `host` renews the pause.
    fn pin_snapshots_renewing_pause(
        &mut self,
        host: &mut dyn BackupIo,
        sources: &[ReplicaId],
        paused: &[ReplicaId],
    ) -> Result<(WallTime, VecMap<ReplicaId, PinnedSnapshotInfo>), BackupError> {
        // Renew the write pause under a different backup ID. A renewal is itself a snapshot request, so under the same
        // ID it would replace the real one.
        let renewer = !self.backup_id;
        let renewal =
            Request::Backup(renewer, BackupStep::PinSnapshot { proposal_pause: WRITE_PAUSE_MAX });
        let renewals: Vec<_> = paused.iter().map(|&replica| (replica, renewal.clone())).collect();
        let until = WallTime(host.now().0 + TOTAL_WRITE_PAUSE_MAX.0);
        host.repeat(&renewals, TOTAL_WRITE_PAUSE_MAX);
        let collected = self.pin_consistent_snapshots(host, sources, paused, Some(until));
        host.repeat(&[], Micros(0));
        request_replicas(host, paused, |_| {
            Request::Backup(renewer, BackupStep::ResumeProposals { snapshot_index_to_keep: None })
        });
        collected
    }

    /// Has each source replica keep a snapshot, and repeats until linearizable reads show that all are of one instant.
    fn pin_consistent_snapshots(
        &mut self,
        host: &mut dyn BackupIo,
        sources: &[ReplicaId],
        paused: &[ReplicaId],
        renewed_until: Option<WallTime>,
    ) -> Result<(WallTime, VecMap<ReplicaId, PinnedSnapshotInfo>), BackupError> {
        let (mut targets, started) = (paused, host.now());
        let mut pause =
            if renewed_until.is_some() { WRITE_PAUSE_MAX } else { self.write_pause_limit };
        for _ in 0..SNAPSHOT_PIN_ATTEMPTS_MAX {
            let mut pins = self.pin_snapshots(host, targets, pause)?;
            pins.retain(|replica, _| sources.binary_search(replica).is_ok());
            let time = host.now();
            let mut is_confirmed = true;
            let reads = request_replicas(host, sources, |_| Request::ReadIndex);
            for (read, source) in reads.into_iter().zip(sources) {
                is_confirmed &= read?.index == pins[source].index;
            }
            if is_confirmed {
                self.write_pause_limit =
                    Micros(self.write_pause_limit.0 - self.write_pause_limit.0 / 16)
                        .max(INITIAL_PAUSE_LIMIT);
                return Ok((time, pins));
            }
            if let Some(until) = renewed_until {
                if host.now().0 >= until.0 {
                    break;
                }
                // Retry with the write pause requested again: only during this backup's own pause does a leader wait
                // until it has applied its whole log.
                continue;
            }
            if pins.values().any(|pin| !pin.are_proposals_paused) {
                let is_overdue = host.now().0.saturating_sub(started.0) >= WRITE_PAUSE_MAX.0;
                self.must_renew_write_pause =
                    is_overdue && self.write_pause_limit > INITIAL_PAUSE_LIMIT;
                self.write_pause_limit = Micros(2 * self.write_pause_limit.0).min(WRITE_PAUSE_MAX);
                break;
            }
            (targets, pause) = (sources, Micros(0));
        }
        Err(BackupError::Transient(
            "the groups kept changing during the pause, as they do under slow scripts".to_owned(),
        ))
    }

    fn pin_snapshots(
        &self,
        host: &mut dyn BackupIo,
        replicas: &[ReplicaId],
        proposal_pause: Micros,
    ) -> Result<VecMap<ReplicaId, PinnedSnapshotInfo>, BackupError> {
        let pin = |_| Request::Backup(self.backup_id, BackupStep::PinSnapshot { proposal_pause });
        let mut pins = VecMap::new();
        for (response, &replica) in request_replicas(host, replicas, pin).into_iter().zip(replicas)
        {
            let image = PinnedSnapshotInfo::parse(&response?.step_result)
                .map_err(|error| replica.transient_error(error))?;
            pins.insert(replica, image);
        }
        Ok(pins)
    }
}

/// Finds the pinned snapshot that holds each slot.
///
/// The group that serves a slot has its content. If none does, the last group that served it still has it frozen.
/// Earlier owners may have outdated frozen copies, so a frozen copy counts only if it is the only one and no group was
/// overlooked. `has_all_groups`: there is a snapshot of each group in a map, and none of them has seen a newer map,
/// under which it could have given a slot to some other group.
pub(crate) fn locate_slots(
    pins: &VecMap<ReplicaId, PinnedSnapshotInfo>,
    has_all_groups: bool,
) -> Result<Vec<(ReplicaId, i64)>, BackupError> {
    let mut holders = vec![None; SLOT_COUNT.into()];
    let mut frozen_copies = vec![0_u32; SLOT_COUNT.into()];
    for (&replica, pin) in pins.iter().filter(|_| has_all_groups) {
        for (slot, ahead) in pin.frozen_slots.iter() {
            let copies = &mut frozen_copies[slot.position()];
            *copies += 1;
            holders[slot.position()] = (*copies == 1).then_some((replica, ahead));
        }
    }
    for (&replica, pin) in pins {
        for (slot, ahead) in pin.served_slots.iter() {
            holders[slot.position()] = Some((replica, ahead));
        }
    }
    let missing =
        |slot| BackupError::Transient(format!("no group that answers serves slot {slot}"));
    Slot::all().zip(holders).map(|(slot, holder)| holder.ok_or_else(|| missing(slot))).collect()
}
