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
//! map names who holds what, whoever saw to it, and a node that is drained gives all away. Only the meta group,
//! which has no such note in its log, always has the members that the map names.
//!
//! A map knows no learners. They stay until their group follows the map again, or their node is to hold nothing. So
//! none is left over when a node was replaced while a change waited that put it out.
//!
//! A lane follows its group, learners included, and those that are to vote (`learners`): it is of no use elsewhere.
//! Which lanes a group has the map says, and then the group's log, once the lane has a leader.
//!
//! All is judged by what the log and the map say, and said again until it is done: a new leader goes on
//! where the last one was. A change waits for the nodes that are to come, as any change of members does.

use sunstar_base::{GroupId, Micros, NodeId, Time};
use sunstar_placement::{Command, GroupInfo, META, ShardMap};
use sunstar_raft::Configuration;
use sunstar_wire::movement::Order;

use super::directory::Whereabouts;
use crate::Reactor;
use crate::admin::words::GroupReason;
use crate::replica::Replica;

/// How often members that are not as the map says are looked at.
const LOOK_EVERY: Micros = Micros::from_millis(100);

impl Reactor {
    /// Members are to be compared with the map's before long.
    pub(crate) fn look_at_members_at(&mut self, at: Time) {
        self.members_at = Some(self.members_at.map_or(at, |known| known.min(at)));
    }

    /// Looks whether the members of a group are to be compared with the map's: its leader may be another.
    pub(crate) fn note_members(&mut self, now: Time, i: usize) {
        if self.members_at.is_none() && self.is_unsettled(i) {
            self.look_at_members_at(now + LOOK_EVERY);
        }
    }

    /// Now and then: takes groups led here that are not as the map says, or the map, a step further.
    pub(crate) fn look_at_members(&mut self, now: Time) {
        if self.members_at.is_none_or(|at| at > now) {
            return;
        }
        self.members_at = None;
        let map = self.core.map.clone();
        for i in 0..self.replicas.len() {
            let Some(info) = map.group(self.replicas[i].group) else { continue };
            if !self.is_unsettled(i) {
                continue;
            }
            self.look_at_members_at(now + LOOK_EVERY);
            if info.id.lane() > 0 {
                self.follow_group(now, i);
            } else if self.is_to_follow(i) {
                self.follow_map(now, i, info);
            } else if self.has_other_members(i) {
                self.lead_map(now, i, info);
            }
            if let Some(lane) = self.missing_lane(i) {
                self.add_lane(now, i, lane);
            }
        }
    }

    /// Whether a group led here has other members than the map names, or fewer lanes.
    fn is_unsettled(&self, i: usize) -> bool {
        self.replicas[i].is_leader()
            && (self.has_other_members(i) || self.missing_lane(i).is_some())
    }

    /// Whether a group has other members than the map names; a lane: than its group.
    fn has_other_members(&self, i: usize) -> bool {
        let replica = &self.replicas[i];
        let configuration = replica.raft.configuration();
        if replica.group.lane() > 0 {
            let Some(wanted) = self.members_of_group(i) else { return false };
            let differs = configuration.voters != wanted.voters;
            return differs || configuration.learners != wanted.learners;
        }
        if replica.group == META {
            let has_more = configuration.is_staged() || !configuration.learners.is_empty();
            return configuration.voters != replica.placed || has_more;
        }
        let known = replica.slots.is_born() && !replica.placed.is_empty();
        known && (configuration.voters != replica.placed || self.is_to_follow(i))
    }

    /// Who holds the group that a replica's is a lane of, as far as is known here; nothing while others come to vote.
    fn members_of_group(&self, i: usize) -> Option<&Configuration> {
        let known = &self.core.directory.find(self.replicas[i].group.base())?.configuration;
        (!known.is_joint() && !known.voters.is_empty()).then_some(known)
    }

    /// Whether it is for the group to follow, and not for the map.
    fn is_to_follow(&self, i: usize) -> bool {
        let configuration = self.replicas[i].raft.configuration();
        let is_to_go = |learner: &NodeId| self.core.map.draining.contains(learner);
        // While a change waits, some are to vote.
        let has_to_drop = !configuration.is_staged() && configuration.learners.iter().any(is_to_go);
        self.map_decides(i) || has_to_drop
    }

    /// Whether it is for the map to say who votes, and not for whoever chose them by hand.
    fn map_decides(&self, i: usize) -> bool {
        let replica = &self.replicas[i];
        replica.group == META || replica.slots.members_epoch() < replica.members_epoch
    }

    /// Takes a group one step nearer to the members that the map gave it.
    fn follow_map(&mut self, now: Time, i: usize, info: &GroupInfo) {
        let raft = &self.replicas[i].raft;
        let configuration = raft.configuration();
        // What is staged comes to other voters by itself, unless it is undone.
        let changes = !configuration.outgoing.is_empty() || configuration.is_staged();
        let has_them = configuration.voters == info.members && configuration.learners.is_empty();
        let is_settled = !changes && has_them && raft.is_configuration_committed();
        if is_settled {
            if self.has_lanes_with(&info.members, info.id) {
                let epoch = info.members_epoch;
                self.order(i, &Order::MembersSettled { epoch });
            }
            return;
        }
        // It may wait for a node for ever that the map has given up meanwhile: that is undone first.
        let to_others = configuration.is_staged() && configuration.voters_next != info.members;
        let stay = to_others || !self.map_decides(i);
        let voters = if stay { configuration.voters.clone() } else { info.members.clone() };
        self.bring_members(now, i, (&voters, &[]));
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
    fn follow_group(&mut self, now: Time, i: usize) {
        let Some(wanted) = self.members_of_group(i) else { return };
        let (voters, learners) = (wanted.voters.clone(), wanted.learners.clone());
        let present = self.replicas[i].raft.configuration();
        // As above: what waits for others is undone first.
        let to_others = present.is_staged() && present.voters_next != voters;
        let voters = if to_others { present.voters.clone() } else { voters };
        self.bring_members(now, i, (&voters, &learners));
    }

    fn bring_members(&mut self, now: Time, i: usize, (voters, learners): (&[NodeId], &[NodeId])) {
        let (group, mut target) = (self.replicas[i].group, self.with_voters(i, voters));
        target.learners = learners.iter().copied().filter(|it| !voters.contains(it)).collect();
        self.name_incarnations(i, &mut target);
        match self.change_members(now, i, &target) {
            Ok(()) => tracing::info!(%group, members = ?voters, "members follow the map"),
            Err(refused) if refused.reason == GroupReason::UnderWay => {}
            Err(refused) => {
                tracing::debug!(%group, refused.message, "members follow the map later");
            }
        }
    }

    /// Has a group's log say that another lane takes part, once that has a leader: all are to wait for it.
    fn add_lane(&mut self, now: Time, i: usize, lane: GroupId) {
        let is_led = self.core.directory.find(lane).is_some_and(Whereabouts::is_led);
        if !is_led || self.replicas[i].has_orders_in_flight() {
            return;
        }
        if let Ok((_, index)) = self.propose_order(now, i, &Order::AddLane { lane }) {
            self.replicas[i].ordered = index;
            tracing::info!(%lane, "a lane is to take part");
        }
    }

    /// Has the map name the members that somebody gave a group, once it has them.
    fn lead_map(&mut self, now: Time, i: usize, info: &GroupInfo) {
        let raft = &self.replicas[i].raft;
        let configuration = raft.configuration();
        let changes = !configuration.outgoing.is_empty() || configuration.is_staged();
        if !changes && raft.is_configuration_committed() {
            let (group, members) = (info.id, configuration.voters.clone());
            let since = info.members_epoch;
            self.tell_done_by_hand(now, group, &Command::SetMembers { group, members, since });
        }
    }
}

impl Replica {
    /// A map says who ought to lead, who the members ought to be, and since when; and whether there are other lanes,
    /// which wait on every node for what is committed here.
    pub(crate) fn follow(&mut self, map: &ShardMap) {
        let info = map.group(self.group);
        self.raft.set_preferred_leader(info.map(|info| info.preferred_leader));
        self.members_epoch = info.map_or(0, |info| info.members_epoch);
        self.placed = info.map(|info| info.members.clone()).unwrap_or_default();
        if map.has_lanes(self.group) {
            self.raft.count_everywhere();
        }
    }
}
