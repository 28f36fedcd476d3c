//! A group's members follow the shard map, and the map follows what is done to a group by hand.
//!
//! ```text
//!  map: members since epoch e ──▶ leader, whose log has not settled e: one change of members ──▶ done
//!                                                     log: MembersSettled e ◀──────────────────────┘
//!  leader, whose log has settled e, but whose voters are others ──SetMembers──▶ shard master: the map names them
//! ```
//!
//! The map is followed once for each time that it gives a group other members. What an administrator does to
//! a single group afterwards stays until the map says otherwise again, and the shard master is told of it: so the
//! map names who holds what, whoever saw to it, and a node that is drained gives all away. Only group 0,
//! which has no such note in its log, always has the members that the map names.
//!
//! A map knows no learners. They stay until their group follows the map again, or their node is to hold nothing. So
//! none is left over when a node was replaced while a change waited that put it out.
//!
//! A lane follows its group, learners included, and those that are to vote (`replica::learners`): it is of no use elsewhere.
//! Which lanes a group has the map says, and then the group's log, once the lane has a leader.
//!
//! A member that is up with another disk than the group means comes first (`replacement`): any other change may wait for it.
//!
//! All is judged by what the log and the map say, and said again until it is done: a new leader goes on
//! where the last one was. A change waits for the nodes that are to come, as any change of members does.

use sunstar_base::{GroupId, Incarnation, Micros, NodeId, Time};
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

/// How often members that are not as the map says are looked at.
const LOOK_EVERY: Micros = Micros::from_millis(100);

/// All that a leader reads to decide about its group's members.
struct View<'a> {
    replica: &'a Replica,
    core: &'a Core,
}

/// What brings a group and the map closer together.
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
    /// What an unsettled group does next; nothing while it has to wait.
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

    /// Whether a group has other members than the map names; a lane: than its group.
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

    /// Who holds the group that a replica's is a lane of, as far as is known here; nothing while others come to vote.
    fn members_of_group(&self) -> Option<&Configuration> {
        let known = &self.core.directory.find(self.replica.group.base())?.configuration;
        (!known.is_joint() && !known.voters.is_empty()).then_some(known)
    }

    /// Whether it is for the group to follow, and not for the map.
    fn is_to_follow(&self) -> bool {
        let configuration = self.replica.raft.configuration();
        let is_to_go = |learner: &NodeId| self.core.map.draining.contains(learner);
        // While a change waits, some are to vote.
        let has_to_drop = !configuration.is_staged() && configuration.learners.iter().any(is_to_go);
        self.map_decides() || has_to_drop
    }

    /// Whether it is for the map to say who votes, and not for whoever chose them by hand.
    fn map_decides(&self) -> bool {
        let replica = self.replica;
        replica.group == META || replica.slots.members_epoch() < replica.membership.epoch
    }

    /// Takes a group one step nearer to the members that the map gave it.
    fn follow_map(&self, info: &GroupInfo) -> Option<Step> {
        let raft = &self.replica.raft;
        let configuration = raft.configuration();
        // What is staged comes to other voters by itself, unless it is undone.
        let changes = !configuration.outgoing.is_empty() || configuration.is_staged();
        let has_them = configuration.voters == info.members && configuration.learners.is_empty();
        let is_settled = !changes && has_them && raft.is_configuration_committed();
        if is_settled {
            let settle = Step::Settle { epoch: info.members_epoch };
            return self.has_lanes_with(&info.members, info.id).then_some(settle);
        }
        // It may wait for a node for ever that the map has given up meanwhile: that is undone first.
        let to_others = configuration.is_staged() && configuration.voters_next != info.members;
        let stay = to_others || !self.map_decides();
        let voters = if stay { configuration.voters.clone() } else { info.members.clone() };
        Some(Step::Change { voters, learners: Vec::new() })
    }

    /// Whether the other lanes of a group have these members too, as far as is known here: whoever waits for the
    /// group waits for all of it.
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
        let (voters, learners) = (wanted.voters.clone(), wanted.learners.clone());
        let present = self.replica.raft.configuration();
        // As above: what waits for others is undone first.
        let to_others = present.is_staged() && present.voters_next != voters;
        let voters = if to_others { present.voters.clone() } else { voters };
        Some(Step::Change { voters, learners })
    }

    /// Has the map name the members that somebody gave a group, once it has them.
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
    /// Members are to be compared with the map's before long.
    pub(crate) fn look_at_members_at(&mut self, at: Time) {
        self.members_at = Some(self.members_at.map_or(at, |known| known.min(at)));
    }

    /// Looks whether the members of a group are to be compared with the map's: its leader may be another.
    pub(crate) fn note_members(&mut self, host: &Host, now: Time, i: usize) {
        if self.members_at.is_none() && members_view(host, i).is_unsettled() {
            self.look_at_members_at(now + LOOK_EVERY);
        }
    }

    /// Now and then: takes groups led here that are not as the map says, or the map, a step further.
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
                Some(Step::TakeIn(node, incarnation)) => take_in(host, now, i, (node, incarnation)),
                Some(Step::Change { voters, learners }) => {
                    bring_members(host, now, i, (&voters, &learners));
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

fn take_in(host: &mut Host, now: Time, i: usize, (node, incarnation): (NodeId, Incarnation)) {
    let group = host.replicas[i].group;
    match replace_member(host, now, i, node, incarnation) {
        Ok(()) => tracing::info!(%group, %node, %incarnation, "a member is taken in with its disk"),
        Err(refused) => tracing::debug!(%group, refused.message, "a member is taken in later"),
    }
}

fn bring_members(host: &mut Host, now: Time, i: usize, (voters, learners): (&[NodeId], &[NodeId])) {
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

/// Has a group's log say that another lane takes part, once that has a leader: all are to wait for it.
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
