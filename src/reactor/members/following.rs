//! Reconciles each group's members with the shard map, and records manual membership changes in the map.
//!
//! ```text
//!  map: members since epoch e ──▶ leader, whose log has not settled e: one change of members ──▶ done
//!                                                     log: MembersSettled e ◀──────────────────────┘
//!  leader, whose log has settled e, but whose voters are others ──SetMembers──▶ shard master: the map names them
//! ```
//!
//! A group follows the map once each time that the map gives it other members. An administrator's
//! later change to the group stays until the map changes its members again, and the shard master is
//! told of it. So the map names the actual members, whoever chose them, and draining a node finds
//! all its replicas. Only group 0, which has no such note in its log, always has the members that
//! the map names.
//!
//! A map knows no learners. They stay until their group follows the map again, or their node is
//! drained. So no learner is left over when its node was replaced while the change that removed it
//! was waiting.
//!
//! A lane follows its group's members, including learners and future voters (`replica::learners`),
//! because it is of no use elsewhere. The map says which lanes a group has, and the group's log
//! adds each once it has a leader.
//!
//! A member that is up with another disk than its group expects is admitted first (`replacement`), because any other
//! change may wait for it.
//!
//! Every step is decided from the log and the map, and repeated until it is done, so a new leader resumes where the
//! last one stopped. A change waits for its new nodes, as any change of members does.

use sunstar_base::{GroupId, Incarnation, Index, Micros, NodeId, Time, is_majority};
use sunstar_placement::{Command, GroupInfo, META};
use sunstar_raft::Configuration;
use sunstar_wire::movement::Order;

use super::MembershipChecks;
use super::operations::{change_members, with_voters};
use super::replacement::{member_with_new_incarnation, record_incarnations, replace_incarnation};
use crate::core::CoreState;
use crate::host::Host;
use crate::messages::admin::GroupError;
use crate::movement::SlotMover;
use crate::replica::Replica;
use crate::state::ReplicaIndex;

/// How often groups whose members differ from the map's are checked.
const MEMBER_CHECK_INTERVAL: Micros = Micros::from_millis(100);

/// The state that a leader reads to decide about its group's members.
struct MembersView<'a> {
    replica: &'a Replica,
    core: &'a CoreState,
}

/// A step that brings a group's members and the map closer together.
enum MembershipStep {
    /// Record a member's new incarnation (data directory ID) in the Raft configuration.
    AdmitIncarnation(NodeId, Incarnation),
    ChangeMembers {
        voters: Vec<NodeId>,
        learners: Vec<NodeId>,
    },
    /// Record in the log that the group has completed the membership change of this map epoch.
    LogChangeCompleted {
        epoch: u64,
    },
    /// Ask the shard master to record the group's actual members in the map.
    RecordMembersInMap(Command),
    /// Ask other nodes which members the group has.
    QueryMembers,
}

impl MembersView<'_> {
    /// Returns the next step in reconciling the group's members with the map; `None` while the group must wait.
    fn next_step(&self, info: &GroupInfo) -> Option<MembershipStep> {
        if let Some((node, incarnation)) = self.member_with_new_incarnation() {
            Some(MembershipStep::AdmitIncarnation(node, incarnation))
        } else if info.id.lane() > 0 {
            self.step_towards_first_lane()
        } else if self.must_follow_map() {
            self.step_towards_map(info)
        } else if self.members_differ() {
            self.step_to_record_members(info)
        } else {
            None
        }
    }

    /// Whether a group led here differs from the map in members or lanes, or has a member with an unexpected incarnation.
    fn needs_reconciling(&self) -> bool {
        self.replica.is_trusted_leader()
            && (self.members_differ()
                || self.member_with_new_incarnation().is_some()
                || self.replica.next_lane_to_add(&self.core.map).is_some())
    }

    fn member_with_new_incarnation(&self) -> Option<(NodeId, Incarnation)> {
        member_with_new_incarnation(self.core, self.replica.raft.configuration())
    }

    /// Whether the Raft members differ from the shard map's or, for a multi-leader group's extra log, from its first's.
    fn members_differ(&self) -> bool {
        let replica = self.replica;
        let configuration = replica.raft.configuration();
        if replica.group.lane() > 0 {
            let Some(wanted) = self.first_lane_members() else { return false };
            let differs = configuration.voters != wanted.voters;
            return differs || configuration.learners != wanted.learners;
        }
        let in_map = &replica.membership.members_in_shard_map;
        if replica.group == META {
            let has_more = configuration.is_staged() || !configuration.learners.is_empty();
            return configuration.voters != *in_map || has_more;
        }
        let known = replica.slots.has_adopted_map() && !in_map.is_empty();
        known && (configuration.voters != *in_map || self.must_follow_map())
    }

    /// For a multi-leader group's extra Raft log: returns the group's last known members; `None` while voters change.
    fn first_lane_members(&self) -> Option<&Configuration> {
        let known = &self.core.group_directory.find(self.replica.group.base())?.configuration;
        (!known.is_joint() && !known.voters.is_empty()).then_some(known)
    }

    /// Whether the group's members must change to match the map, rather than the map to match the group.
    fn must_follow_map(&self) -> bool {
        let configuration = self.replica.raft.configuration();
        let is_to_go = |learner: &NodeId| self.core.map.draining.contains(learner);
        // Keep learners while a membership change is pending, because some of them await promotion.
        let has_to_drop = !configuration.is_staged() && configuration.learners.iter().any(is_to_go);
        self.are_voters_set_by_shard_map() || has_to_drop
    }

    /// Whether the map decides the group's voters, and not an administrator's manual change.
    fn are_voters_set_by_shard_map(&self) -> bool {
        let replica = self.replica;
        replica.group == META
            || replica.slots.members_epoch() < replica.membership.assigned_in_epoch
    }

    fn step_towards_map(&self, info: &GroupInfo) -> Option<MembershipStep> {
        let raft = &self.replica.raft;
        let configuration = raft.configuration();
        // A staged change (learners awaiting promotion) will change the voters by itself, unless it is undone.
        let changes = !configuration.outgoing.is_empty() || configuration.is_staged();
        let matches_map = configuration.voters == info.members && configuration.learners.is_empty();
        let is_settled = !changes && matches_map && raft.is_configuration_committed();
        if is_settled {
            let settle = MembershipStep::LogChangeCompleted { epoch: info.members_epoch };
            return self.all_lanes_have_members(&info.members, info.id).then_some(settle);
        }
        let voters =
            if self.are_voters_set_by_shard_map() { &info.members } else { &configuration.voters };
        Some(self.next_membership_change(voters, &[]))
    }

    /// Returns the next configuration change towards `voters` and `learners`.
    fn next_membership_change(&self, voters: &[NodeId], learners: &[NodeId]) -> MembershipStep {
        let current = self.replica.raft.configuration();
        let (voters, learners) = match self.without_blocking_voters(voters) {
            Some(remaining) => {
                let stays = |node: &NodeId| voters.contains(node) || learners.contains(node);
                (remaining, current.learners.iter().copied().filter(stays).collect())
            }
            None => (voters.to_vec(), learners.to_vec()),
        };
        // Cancel a pending change to other voters first: it may wait forever for a node that the map has dropped.
        let to_others = current.is_staged() && current.voters_next != voters;
        let voters = if to_others { current.voters.clone() } else { voters };
        MembershipStep::ChangeMembers { voters, learners }
    }

    /// Returns the voters without those that are down and not `wanted`, if these keep a new member from voting.
    ///
    /// A node whose log was once damaged does not vote, even in groups that it joins much later, until every voter has
    /// answered it. A dead voter never answers, yet normally stays until its replacement votes. Removing it first
    /// breaks this deadlock.
    fn without_blocking_voters(&self, wanted: &[NodeId]) -> Option<Vec<NodeId>> {
        let (raft, core) = (&self.replica.raft, self.core);
        let current = raft.configuration();
        // Only a learner that has caught up can be stuck. Until then, every new one is flagged as possibly lacking data.
        let needed =
            if current.voters_next == wanted { raft.configuration_index() } else { Index(1) };
        let waits = |&node: &NodeId| {
            wanted.contains(&node)
                && core.peers.is_up(node)
                && raft.is_member_in_doubt(node)
                && raft.match_index(node) >= Some(needed)
        };
        let stays = |&node: &NodeId| wanted.contains(&node) || core.is_reachable(node);
        let remaining: Vec<NodeId> = current.voters.iter().copied().filter(stays).collect();
        let suffice = is_majority(&current.voters, |it| remaining.contains(&it));
        (remaining != current.voters && suffice && current.learners.iter().any(waits))
            .then_some(remaining)
    }

    /// Whether all extra Raft logs (lanes) of `group` are known to have `members`, which completes a member change.
    fn all_lanes_have_members(&self, members: &[NodeId], group: GroupId) -> bool {
        self.core.map.lanes_of(group).skip(1).all(|lane| {
            let known = self.core.group_directory.find(lane).map(|known| &known.configuration);
            known.is_some_and(|it| it.voters == members && !it.is_joint() && it.learners.is_empty())
        })
    }

    fn step_towards_first_lane(&self) -> Option<MembershipStep> {
        let wanted = self.first_lane_members()?;
        // After a restart this core knows only the founding members or those of a snapshot, which may be long outdated.
        let known = self.core.group_directory.find(self.replica.group.base())?;
        if !known.has_had_leader() || known.committed.0 < known.term {
            return Some(MembershipStep::QueryMembers);
        }
        Some(self.next_membership_change(&wanted.voters, &wanted.learners))
    }

    /// Returns the step that records a manual membership change in the map, once that change is committed.
    fn step_to_record_members(&self, info: &GroupInfo) -> Option<MembershipStep> {
        let raft = &self.replica.raft;
        let configuration = raft.configuration();
        let changes = !configuration.outgoing.is_empty() || configuration.is_staged();
        (!changes && raft.is_configuration_committed()).then(|| {
            let (group, members) = (info.id, configuration.voters.clone());
            let epoch = info.members_epoch;
            MembershipStep::RecordMembersInMap(Command::SetMembers { group, members, epoch })
        })
    }
}

impl MembershipChecks {
    pub(crate) fn schedule_map_check(&mut self, at: Time) {
        self.next_map_check_at = Some(self.next_map_check_at.map_or(at, |known| known.min(at)));
    }

    /// Schedules a membership check if the replica at `i`, perhaps a new leader, has other members than the shard map.
    pub(crate) fn schedule_if_members_differ(&mut self, host: &Host, now: Time, i: ReplicaIndex) {
        if self.next_map_check_at.is_none() && members_view(host, i).needs_reconciling() {
            self.schedule_map_check(now + MEMBER_CHECK_INTERVAL);
        }
    }

    /// Periodically moves the members of each group led here one step closer to those in the shard map.
    pub(crate) fn reconcile(&mut self, host: &mut Host, movement: &mut SlotMover, now: Time) {
        if self.next_map_check_at.take_if(|at| *at <= now).is_none() {
            return;
        }
        let map = host.core.map.clone();
        for i in host.indexes() {
            let Some(info) = map.group(host.replicas[i].group) else { continue };
            if !members_view(host, i).needs_reconciling() {
                continue;
            }
            self.schedule_map_check(now + MEMBER_CHECK_INTERVAL);
            match members_view(host, i).next_step(info) {
                Some(MembershipStep::AdmitIncarnation(node, incarnation)) => {
                    admit_incarnation(host, now, i, node, incarnation);
                }
                Some(MembershipStep::ChangeMembers { voters, learners }) => {
                    propose_members(host, now, i, &voters, &learners);
                }
                Some(MembershipStep::LogChangeCompleted { epoch }) => {
                    host.queue_control_entry(i, &Order::MembersSettled { epoch });
                }
                Some(MembershipStep::RecordMembersInMap(command)) => {
                    movement.report_manual_group_change(host, now, info.id, &command);
                }
                Some(MembershipStep::QueryMembers) => host.core.query_location(info.id.base()),
                None => {}
            }
            if let Some(lane) = host.replicas[i].next_lane_to_add(&host.core.map) {
                propose_adding_lane(host, now, i, lane);
            }
        }
    }
}

fn admit_incarnation(
    host: &mut Host,
    now: Time,
    i: ReplicaIndex,
    node: NodeId,
    incarnation: Incarnation,
) {
    let group = host.replicas[i].group;
    match replace_incarnation(host, now, i, node, incarnation) {
        Ok(()) => tracing::info!(%group, %node, %incarnation, "a member is taken in with its disk"),
        Err(refused) => tracing::debug!(%group, refused.message, "a member is taken in later"),
    }
}

fn propose_members(
    host: &mut Host,
    now: Time,
    i: ReplicaIndex,
    voters: &[NodeId],
    learners: &[NodeId],
) {
    let group = host.replicas[i].group;
    let mut target = with_voters(host.replicas[i].raft.configuration(), voters);
    target.learners = learners.iter().copied().filter(|it| !voters.contains(it)).collect();
    record_incarnations(host, i, &mut target);
    match change_members(host, now, i, &target) {
        Ok(()) => tracing::info!(%group, members = ?voters, "members follow the map"),
        Err(refused) if refused.reason == GroupError::UnderWay => {}
        Err(refused) => tracing::debug!(%group, refused.message, "members follow the map later"),
    }
}

/// Proposes to add the Raft log `lane` to a multi-leader group, but only once that log has a leader. Otherwise merging
/// the group's logs would stall, waiting for its entries.
fn propose_adding_lane(host: &mut Host, now: Time, i: ReplicaIndex, lane: GroupId) {
    let is_led = host.core.group_directory.find_announced(lane).is_some();
    if !is_led || host.replicas[i].has_pending_control_entry() {
        return;
    }
    if let Ok((_, index)) = host.propose_control(now, i, &Order::AddLane { lane }) {
        host.replicas[i].last_control_entry_index = index;
        tracing::info!(%lane, "a lane is to take part");
    }
}

fn members_view(host: &Host, i: ReplicaIndex) -> MembersView<'_> {
    MembersView { replica: &host.replicas[i], core: &host.core }
}
