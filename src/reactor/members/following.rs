//! A group's members follow the shard map, and the map follows what is done to a group by hand.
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
//! A member that is up with another disk than its group expects is taken in first (`replacement`),
//! because any other change may wait for it.
//!
//! Every step is decided from the log and the map, and repeated until it is done, so a new leader
//! goes on where the last one was. A change waits for its new nodes, as any change of members does.

use sunstar_base::{GroupId, Incarnation, Index, Micros, NodeId, Time};
use sunstar_placement::{Command, GroupInfo, META};
use sunstar_raft::Configuration;
use sunstar_wire::movement::Order;

use super::Reviews;
use super::operations::{change_members, with_voters};
use super::replacement::{name_incarnations, replace_member, uncounted_member};
use crate::core::Core;
use crate::host::Host;
use crate::messages::admin::GroupReason;
use crate::messages::whereabouts::Whereabouts;
use crate::movement::Movement;
use crate::replica::Replica;

/// How often groups whose members differ from the map's are reviewed.
const LOOK_EVERY: Micros = Micros::from_millis(100);

/// The state that a leader reads to decide about its group's members.
struct View<'a> {
    replica: &'a Replica,
    core: &'a Core,
}

/// A step that brings a group's members and the map closer together.
enum Step {
    /// Take a member in as the incarnation that is up.
    TakeIn(NodeId, Incarnation),
    /// Begin a change to these members.
    Change { voters: Vec<NodeId>, learners: Vec<NodeId> },
    /// Log that the group has the members of this epoch.
    Settle { epoch: u64 },
    /// Have the map name the members that the group has.
    TellMaster(Command),
    /// Ask other nodes which members the group has.
    Inquire,
}

impl View<'_> {
    /// The next step of a group whose members are unsettled; `None` while it has to wait.
    fn next_step(&self, info: &GroupInfo) -> Option<Step> {
        if let Some((node, incarnation)) = self.uncounted_member() {
            Some(Step::TakeIn(node, incarnation))
        } else if info.id.lane() > 0 {
            self.follow_group()
        } else if self.is_to_follow() {
            self.follow_map(info)
        } else if self.has_other_members() {
            self.lead_map(info)
        } else {
            None
        }
    }

    /// Whether a group led here has other members than the map names or than are up, or fewer lanes.
    fn is_unsettled(&self) -> bool {
        self.replica.governs()
            && (self.has_other_members()
                || self.uncounted_member().is_some()
                || self.replica.missing_lane(&self.core.map).is_some())
    }

    fn uncounted_member(&self) -> Option<(NodeId, Incarnation)> {
        uncounted_member(self.core, self.replica.raft.configuration())
    }

    /// Whether a group's members differ from the map's, or a further lane's from its group's.
    fn has_other_members(&self) -> bool {
        let replica = self.replica;
        let configuration = replica.raft.configuration();
        if replica.group.lane() > 0 {
            let Some(wanted) = self.members_of_group() else { return false };
            let differs = configuration.voters != wanted.voters;
            return differs || configuration.learners != wanted.learners;
        }
        if replica.group == META {
            let has_more = configuration.is_staged() || !configuration.learners.is_empty();
            return configuration.voters != replica.membership.placed || has_more;
        }
        let known = replica.slots.is_born() && !replica.membership.placed.is_empty();
        known && (configuration.voters != replica.membership.placed || self.is_to_follow())
    }

    /// For a further lane: the members of its group, as far as they are known here; `None` during a
    /// change of voters.
    fn members_of_group(&self) -> Option<&Configuration> {
        let known = &self.core.directory.find(self.replica.group.base())?.configuration;
        (!known.is_joint() && !known.voters.is_empty()).then_some(known)
    }

    /// Whether the group is to follow the map, and not the map the group.
    fn is_to_follow(&self) -> bool {
        let configuration = self.replica.raft.configuration();
        let is_to_go = |learner: &NodeId| self.core.map.draining.contains(learner);
        // While a change is staged, some learners are future voters.
        let has_to_drop = !configuration.is_staged() && configuration.learners.iter().any(is_to_go);
        self.map_decides() || has_to_drop
    }

    /// Whether the map decides the group's voters, and not an administrator's manual change.
    fn map_decides(&self) -> bool {
        let replica = self.replica;
        replica.group == META || replica.slots.members_epoch() < replica.membership.epoch
    }

    /// Takes a group one step nearer to the members that the map gave it.
    fn follow_map(&self, info: &GroupInfo) -> Option<Step> {
        let raft = &self.replica.raft;
        let configuration = raft.configuration();
        // A staged change goes on to other voters by itself, unless it is undone.
        let changes = !configuration.outgoing.is_empty() || configuration.is_staged();
        let has_them = configuration.voters == info.members && configuration.learners.is_empty();
        let is_settled = !changes && has_them && raft.is_configuration_committed();
        if is_settled {
            let settle = Step::Settle { epoch: info.members_epoch };
            return self.has_lanes_with(&info.members, info.id).then_some(settle);
        }
        let voters = if self.map_decides() { &info.members } else { &configuration.voters };
        Some(self.change_towards(voters, &[]))
    }

    /// The next change on the way to these members.
    fn change_towards(&self, voters: &[NodeId], learners: &[NodeId]) -> Step {
        let present = self.replica.raft.configuration();
        let (voters, learners) = match self.without_awaited_voters(voters) {
            Some(remaining) => {
                let stays = |node: &NodeId| voters.contains(node) || learners.contains(node);
                (remaining, present.learners.iter().copied().filter(stays).collect())
            }
            None => (voters.to_vec(), learners.to_vec()),
        };
        // A staged change may wait for ever for a node that the map has given up, so it is undone
        // first.
        let to_others = present.is_staged() && present.voters_next != voters;
        Step::Change { voters: if to_others { present.voters.clone() } else { voters }, learners }
    }

    /// The present voters but those that are down and not `wanted`, if a future voter may be waiting for them.
    ///
    /// A node whose log was once damaged doubts its votes even in groups that it joins much later, until it has heard
    /// every voter. A dead voter would in turn stay until its successor votes, so it must go first.
    fn without_awaited_voters(&self, wanted: &[NodeId]) -> Option<Vec<NodeId>> {
        let (raft, core) = (&self.replica.raft, self.core);
        let present = raft.configuration();
        // Every new replica is in doubt while it catches up, which is no reason to undo its staging.
        let needed =
            if present.voters_next == wanted { raft.configuration_index() } else { Index(1) };
        let waits = |&node: &NodeId| {
            wanted.contains(&node)
                && core.peers.is_up(node)
                && raft.is_member_in_doubt(node)
                && raft.match_index(node) >= Some(needed)
        };
        let stays = |&node: &NodeId| {
            wanted.contains(&node) || node == core.config.node || core.peers.is_up(node)
        };
        let remaining: Vec<NodeId> = present.voters.iter().copied().filter(stays).collect();
        let is_majority = 2 * remaining.len() > present.voters.len();
        (remaining != present.voters && is_majority && present.learners.iter().any(waits))
            .then_some(remaining)
    }

    /// Whether the further lanes of `group` have these `members` too, as far as is known here. A
    /// group counts as settled only with all its lanes.
    fn has_lanes_with(&self, members: &[NodeId], group: GroupId) -> bool {
        self.core.map.lanes_of(group).skip(1).all(|lane| {
            let known = self.core.directory.find(lane).map(|known| &known.configuration);
            known.is_some_and(|it| it.voters == members && !it.is_joint() && it.learners.is_empty())
        })
    }

    /// Takes a lane one step nearer to the members that its group has.
    fn follow_group(&self) -> Option<Step> {
        let wanted = self.members_of_group()?;
        // After a restart this core knows the founders, or the members of a snapshot. They may have left long ago.
        let known = self.core.directory.find(self.replica.group.base())?;
        if !known.is_led() || known.committed.0 < known.term {
            return Some(Step::Inquire);
        }
        Some(self.change_towards(&wanted.voters, &wanted.learners))
    }

    /// Has the map name the members that an administrator gave a group, once that change is
    /// committed.
    fn lead_map(&self, info: &GroupInfo) -> Option<Step> {
        let raft = &self.replica.raft;
        let configuration = raft.configuration();
        let changes = !configuration.outgoing.is_empty() || configuration.is_staged();
        (!changes && raft.is_configuration_committed()).then(|| {
            let (group, members) = (info.id, configuration.voters.clone());
            let since = info.members_epoch;
            Step::TellMaster(Command::SetMembers { group, members, since })
        })
    }
}

impl Reviews {
    /// Schedules a comparison of the groups' members with the map's, no later than `at`.
    pub(crate) fn look_at_members_at(&mut self, at: Time) {
        self.members_at = Some(self.members_at.map_or(at, |known| known.min(at)));
    }

    /// Schedules a comparison with the map if the members of the replica at `i` are unsettled. The
    /// replica may just have begun to lead.
    pub(crate) fn note_members(&mut self, host: &Host, now: Time, i: usize) {
        if self.members_at.is_none() && members_view(host, i).is_unsettled() {
            self.look_at_members_at(now + LOOK_EVERY);
        }
    }

    /// When a comparison is due: takes the next step for each group led here whose members differ
    /// from the map's.
    pub(crate) fn look_at_members(&mut self, host: &mut Host, movement: &mut Movement, now: Time) {
        if self.members_at.is_none_or(|at| at > now) {
            return;
        }
        self.members_at = None;
        let map = host.core.map.clone();
        for i in 0..host.replicas.len() {
            let Some(info) = map.group(host.replicas[i].group) else { continue };
            if !members_view(host, i).is_unsettled() {
                continue;
            }
            self.look_at_members_at(now + LOOK_EVERY);
            match members_view(host, i).next_step(info) {
                Some(Step::TakeIn(node, incarnation)) => take_in(host, now, i, node, incarnation),
                Some(Step::Change { voters, learners }) => {
                    bring_members(host, now, i, &voters, &learners);
                }
                Some(Step::Settle { epoch }) => host.order(i, &Order::MembersSettled { epoch }),
                Some(Step::TellMaster(command)) => {
                    movement.tell_done_by_hand(host, now, info.id, &command);
                }
                Some(Step::Inquire) => host.core.inquire(info.id.base()),
                None => {}
            }
            if let Some(lane) = host.replicas[i].missing_lane(&host.core.map) {
                add_lane(host, now, i, lane);
            }
        }
    }
}

fn take_in(host: &mut Host, now: Time, i: usize, node: NodeId, incarnation: Incarnation) {
    let group = host.replicas[i].group;
    match replace_member(host, now, i, node, incarnation) {
        Ok(()) => tracing::info!(%group, %node, %incarnation, "a member is taken in with its disk"),
        Err(refused) => tracing::debug!(%group, refused.message, "a member is taken in later"),
    }
}

fn bring_members(host: &mut Host, now: Time, i: usize, voters: &[NodeId], learners: &[NodeId]) {
    let group = host.replicas[i].group;
    let mut target = with_voters(host.replicas[i].raft.configuration(), voters);
    target.learners = learners.iter().copied().filter(|it| !voters.contains(it)).collect();
    name_incarnations(host, i, &mut target);
    match change_members(host, now, i, &target) {
        Ok(()) => tracing::info!(%group, members = ?voters, "members follow the map"),
        Err(refused) if refused.reason == GroupReason::UnderWay => {}
        Err(refused) => {
            tracing::debug!(%group, refused.message, "members follow the map later");
        }
    }
}

/// Proposes to add `lane` to its group's merge, once the lane has a leader: all other lanes will
/// wait for it.
fn add_lane(host: &mut Host, now: Time, i: usize, lane: GroupId) {
    let is_led = host.core.directory.find(lane).is_some_and(Whereabouts::is_led);
    if !is_led || host.replicas[i].has_orders_in_flight() {
        return;
    }
    if let Ok((_, index)) = host.propose_order(now, i, &Order::AddLane { lane }) {
        host.replicas[i].ordered = index;
        tracing::info!(%lane, "a lane is to take part");
    }
}

fn members_view(host: &Host, i: usize) -> View<'_> {
    View { replica: &host.replicas[i], core: &host.core }
}
