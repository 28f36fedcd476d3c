//! Brings the lanes to the members that the roster names.
//!
//! Each lane's leader derives its next step from the roster and the configurations, so whoever leads finishes what
//! was begun. A lane's leader must hear all other lanes, which gives three steps:
//!
//! ```text
//!   {1 2 3} ──▶ {1 2 3} + learners 4 5 ──▶ {3 4 5} + learners 1 2 ──▶ {3 4 5}
//!          in each lane            once every lane has 4 and 5       once no lane has 1 or 2 as a voter
//! ```
//! The middle step is Raft's: it waits until the new voters have caught up, and goes through a joint configuration.
//! A change is *complete* after that step, when the leavers can be switched off.

use std::collections::BTreeSet;

use sunstar_base::{NodeId, Term, Time};
use sunstar_raft::{Configuration, Doubt, Input};

use super::commands::Reply;
use super::desk::Desk;
use super::lane::Lane;
use super::replica::Replica;
use super::state::steering::Waiter;
use crate::api::error::{Error, Reason};
use crate::api::members::Members;
use crate::protocol::context::Context;
use crate::protocol::deadline::NEVER;
use crate::protocol::frame::{Description, Note, Sender};
use crate::protocol::payload::Draft;
use crate::protocol::roster::{Change, Roster, configuration};

/// Election timeouts between two ticks of a removed server's lane.
const REST_TIMEOUTS: u64 = 60;

impl Replica {
    pub(super) fn apply_change(
        &mut self,
        context: &mut Context,
        change: Change,
        reply: Option<Reply>,
    ) -> Result<(), Reason> {
        let is_in_a_lane = |node| self.lanes.iter().any(|lane| lane.merged.is_member(node));
        self.steering.was_listed |= self.roster.lists(context.node());
        let result = self.roster.apply(&change, self.charter.founding.lanes, is_in_a_lane);
        self.roster_changed(context);
        let deadline = match change {
            Change::Leader(lane, _) if result.is_ok() => {
                self.lanes[usize::from(lane)].balance_at = context.now;
                context.request_deadline()
            }
            _ => NEVER,
        };
        if let Some(Reply::Change(done)) = reply {
            let generation = self.roster.generation;
            match &result {
                Ok(_) => self.steering.waiters.push(Waiter { change, generation, deadline, done }),
                Err(error) => done(Err(error.clone().into())),
            }
        }
        let Ok(Some(seen)) = result else { return Ok(()) };
        self.machine.members_changed(&seen, self.commands)
    }

    pub(super) fn roster_changed(&mut self, context: &mut Context) {
        self.steering.unsettle();
        self.steering.told.take_if(|told| told.roster.generation < self.roster.generation);
        for (node, address) in self.newest_roster().addresses() {
            context.peers.learn(context.now, node, address);
        }
        for lane in &mut self.lanes {
            lane.raft
                .set_preferred_leader(Some(self.roster.preferred_leader(self.id, lane.number)));
        }
    }

    pub(super) fn newest_roster(&self) -> &Roster {
        self.steering.told.as_ref().map_or(&self.roster, |told| &told.roster)
    }

    /// Whether the newest roster's voters decide in every lane, and all its members get every log.
    pub(super) fn is_complete(&self) -> bool {
        let Members { voters, learners } = &self.roster.members;
        let has_them = |Lane { merged, .. }: &Lane| {
            merged.voters.iter().eq(voters.keys())
                && learners.keys().all(|&node| merged.is_member(node))
                && !merged.is_joint()
                && !merged.is_staged()
        };
        self.steering.is_told_complete()
            || self.newest_roster().generation == self.roster.generation
                && self.lanes.iter().all(has_them)
    }

    /// Refuses to name a leader that could not take over, before the roster keeps it.
    pub(super) fn check_may_lead(&self, context: &Context, node: NodeId) -> Result<(), Reason> {
        let is_voter = self.roster.members.voters.contains_key(&node);
        let is_down = context.peers.event_of(node).is_some() && !self.reaches(context, node);
        if is_voter && is_down { Err(Reason::Unreachable(node)) } else { Ok(()) }
    }

    pub(super) fn steer(&mut self, context: &mut Context, desk: &mut Desk) {
        let own = context.node();
        if !self.steering.is_settled {
            self.steering.is_settled = self.change_members(context);
            self.steering.was_listed |= self.roster.lists(own);
            // Unless another member says so, a roster without this host may be one that its log has since replaced.
            let votes = self.lanes.iter().any(|lane| lane.raft.configuration().is_voter(own));
            let knows = self.steering.is_told_complete() || self.steering.was_listed && !votes;
            self.steering.is_removed =
                knows && !self.newest_roster().lists(own) && self.is_complete();
        }
        if self.steering.is_removed {
            desk.commands.reject_queued(&Reason::NotAMember);
            desk.reads.fail_all(&Reason::NotAMember);
        }
        (0..self.lanes.len()).for_each(|at| self.move_leader(context, at));
        self.answer_waiters(context);
        if context.now >= self.steering.ask_at && self.wants_description(own) {
            (self.steering.ask_at, self.steering.has_doubts) = (context.after_timeouts(1), false);
            for (node, _) in self.newest_roster().members.all().filter(|&(node, _)| node != own) {
                context.outbox.send(node, self.id, &Note::Ask { joins: false });
            }
            let is_new = |&hint: &_| {
                hint != &context.config.address && context.peers.addresses().all(|it| it != hint)
            };
            for hint in self.hints.iter().filter(is_new) {
                context.outbox.send_to_address(hint, self.id, &Note::Ask { joins: false });
            }
        }
    }

    /// Takes the next step in each lane that is led here. Returns whether no lane has one left.
    fn change_members(&mut self, context: &Context) -> bool {
        let time = self.time(context);
        let merged: Vec<_> = self.lanes.iter().map(|lane| &lane.merged).collect();
        let logged: Vec<_> = self.lanes.iter().map(|lane| lane.raft.configuration()).collect();
        let step = |own: &&Configuration| next_step(&self.roster.members, own, &merged, &logged);
        let steps: Vec<_> = logged.iter().map(step).collect();
        let is_settled =
            merged == logged && steps.iter().all(Option::is_none) && self.is_complete();
        for (lane, target) in self.lanes.iter_mut().zip(steps) {
            // A roster from before the configuration in force would undo it.
            let point = self.merge.point(lane.log).expect("every lane takes part");
            if let Some(target) = target.filter(|_| point.index >= lane.raft.configuration_index())
            {
                let stamp = self.merge.stamp(time, lane.raft.last_timestamp());
                // Raft refuses unless this member leads and may begin a change. The next input tries again.
                _ = lane.raft.change_members(context.now, stamp, &target, &mut lane.output);
            }
        }
        is_settled
    }

    fn answer_waiters(&mut self, context: &Context) {
        for waiter in std::mem::take(&mut self.steering.waiters) {
            let roster = self.newest_roster();
            let is_done = match waiter.change {
                Change::Leader(lane, node) => {
                    self.lanes[usize::from(lane)].raft.leader() == Some(node)
                }
                _ => self.is_complete(),
            };
            assert!(roster.generation >= waiter.generation, "the roster has gone back");
            if !roster.fulfils(&waiter.change) {
                (waiter.done)(Err(Error::Unknown(Reason::Superseded)));
            } else if is_done {
                (waiter.done)(Ok(()));
            } else if waiter.deadline <= context.now {
                (waiter.done)(Err(Error::Unknown(Reason::TimedOut)));
            } else {
                self.steering.waiters.push(waiter);
            }
        }
    }

    /// Whether to ask the others how the group stands. A member that was removed may get no further entry.
    fn wants_description(&self, own: NodeId) -> bool {
        let is_leaderless = self.lanes.iter().any(|lane| lane.raft.leader().is_none());
        !self.steering.is_removed
            && (self.steering.has_doubts || is_leaderless || !self.newest_roster().lists(own))
    }

    pub(super) fn steering_deadline(&self, context: &Context) -> Time {
        let ask_at = self.wants_description(context.node()).then_some(self.steering.ask_at);
        let waiters = self.steering.waiters.iter().map(|waiter| waiter.deadline);
        self.handovers_due(context).chain(waiters).chain(ask_at).fold(NEVER, Time::min)
    }

    pub(super) fn describe(
        &self,
        context: &mut Context,
        desk: &mut Desk,
        asker: &Sender<'_>,
        joins: bool,
    ) {
        let roster = self.newest_roster();
        if joins
            && !roster.lists(asker.node)
            && desk.commands.bytes() < context.config.pending_bytes_max
        {
            self.admit_joiner(context, desk, asker);
        }
        let is_untouched =
            |lane: &Lane| lane.raft.term() == Term::ZERO && lane.raft.doubt() != Some(Doubt::Votes);
        let is_founder = self.charter.founding.members.address(context.node()).is_some();
        let description = Description {
            charter: self.charter.clone(),
            roster: roster.clone(),
            has_begun: !(is_founder && self.lanes.iter().all(is_untouched)),
            is_complete: self.is_complete() && self.is_current(),
        };
        context.outbox.reply(asker, self.id, &Note::Description(Box::new(description)));
    }

    fn admit_joiner(&self, context: &mut Context, desk: &mut Desk, joiner: &Sender<'_>) {
        let (node, group, change) =
            (joiner.node, self.id, Change::Admit(joiner.node, joiner.address.into()));
        // The joiner asks until a description lists it, so an admission that must fail would fill the log.
        let tried =
            self.newest_roster().clone().apply(&change, self.charter.founding.lanes, |_| false);
        if let Err(error) = tried.and(context.check_address(&joiner.address.into())) {
            return context.complain(format_args!("{node} cannot join {group}: {error}"));
        }
        let vetoed = context.vetoed_joiner.clone();
        if let Some(text) = vetoed.take() {
            context.complain(format_args!("{text}"));
        }
        let done = move |result| {
            if let Err(Error::Rejected(veto @ Reason::Vetoed(_))) = result {
                vetoed.set(Some(format!("{node} cannot join {group}: {veto}")));
            }
        };
        desk.commands.push_change(context, Draft::of_change(&change, None), Box::new(done));
    }

    /// Whether the roster here is likely the group's. After a restart it is the snapshot's, until a leader commits.
    fn is_current(&self) -> bool {
        let follows = |Lane { raft, committed_term, .. }: &Lane| {
            raft.leader().is_some() && raft.doubt().is_none() && *committed_term == raft.term()
        };
        !self.steering.is_removed && self.lanes.iter().all(follows)
    }

    /// A former member that has missed its removal learns of it as soon as it says anything.
    pub(super) fn enlighten(
        &mut self,
        context: &mut Context,
        desk: &mut Desk,
        sender: &Sender<'_>,
    ) {
        if context.now >= self.steering.enlighten_at
            && !self.peers().any(|node| node == sender.node)
        {
            self.steering.enlighten_at = context.now + context.heartbeat_interval;
            self.describe(context, desk, sender, false);
        }
    }

    /// When a lane gets its next tick. A removed server would stand for election, or ask who leads, for ever. It still
    /// does so now and then: what it was told may be older than its log, which may make it a voter again.
    pub(super) fn tick_at(&self, lane: &Lane) -> Time {
        let rests = self.steering.is_removed && !lane.is_leader();
        lane.raft.deadline().max(if rests { lane.rests_until } else { Time(0) })
    }

    pub(super) fn tick(&mut self, context: &Context, at: usize) {
        if self.tick_at(&self.lanes[at]) <= context.now {
            self.lanes[at].step(context, Input::Tick);
            if self.steering.is_removed {
                self.lanes[at].rests_until = context.after_timeouts(REST_TIMEOUTS);
            }
        }
    }

    pub(super) fn note_description(&mut self, context: &mut Context, description: Description) {
        let known = (self.newest_roster().generation, self.steering.is_told_complete());
        if (description.roster.generation, description.is_complete) > known {
            self.steering.told = Some(description);
            self.roster_changed(context);
        }
    }

    /// A member of another group with this ID takes this host for one of its own.
    pub(super) fn meet_rival(
        &self,
        context: &mut Context,
        sender: &Sender<'_>,
    ) -> Result<(), Reason> {
        let is_alone = self.roster.members.all().count() == 1 && self.roster.generation == 0;
        if is_alone {
            return Err(Reason::RivalGroup(sender.node));
        }
        let (node, address, group) = (sender.node, sender.address, self.id);
        context
            .complain(format_args!("{node} at {address:?} belongs to another group named {group}"));
        context.outbox.reply(sender, self.id, &Note::Absent);
        Ok(())
    }
}

/// The configuration that a lane is to ask Raft for next, if any. `own` is the one in force in it; `merged` and `logged`
/// are those of all lanes, at the merged place and at the end of the logs.
fn next_step(
    wanted: &Members,
    own: &Configuration,
    merged: &[&Configuration],
    logged: &[&Configuration],
) -> Option<Configuration> {
    let voters: Vec<NodeId> = wanted.voters.keys().copied().collect();
    let may_lead = |it: &&Configuration| [&it.voters[..], &it.outgoing, &it.voters_next].concat();
    let leaders = merged.iter().chain(logged).flat_map(may_lead);
    let members: BTreeSet<NodeId> = wanted.all().map(|(node, _)| node).chain(leaders).collect();
    let is_on_its_way = own.voters_next == voters && members.iter().all(|&it| own.is_member(it));
    if own.is_joint() || is_on_its_way {
        return None;
    }
    // A staged change that leads elsewhere is undone first, by asking for the voters in force.
    let are_everywhere = merged.iter().all(|it| voters.iter().all(|&node| it.is_member(node)));
    let voters = if are_everywhere && !own.is_staged() { &voters } else { &own.voters };
    Some(configuration(voters, &members)).filter(|target| target != own)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lane(voters: &[u64], learners: &[u64]) -> Configuration {
        let nodes = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<Vec<_>>();
        configuration(&nodes(voters), &nodes(&[voters, learners].concat()).into_iter().collect())
    }

    fn step(wanted: &str, own: &Configuration, other: &Configuration) -> Option<Configuration> {
        next_step(&wanted.parse().expect("a list"), own, &[own, other], &[own, other])
    }

    #[test]
    fn a_lane_waits_for_the_others_before_each_step() {
        let wanted = "3=c,4=d,5=e";
        let (old, joined) = (lane(&[1, 2, 3], &[]), lane(&[1, 2, 3], &[4, 5]));
        let (moved, new) = (lane(&[3, 4, 5], &[1, 2]), lane(&[3, 4, 5], &[]));
        assert_eq!(step(wanted, &old, &old), Some(joined.clone()));
        assert_eq!(step(wanted, &joined, &old), None);
        assert_eq!(step(wanted, &joined, &joined), Some(moved.clone()));
        assert_eq!(step(wanted, &moved, &joined), None);
        assert_eq!(step(wanted, &moved, &moved), Some(new.clone()));
        assert_eq!(step(wanted, &new, &moved), None);
    }

    #[test]
    fn a_staged_change_goes_on_unless_the_roster_wants_another() {
        let joined = lane(&[1, 2, 3], &[4]);
        let staged = Configuration { voters_next: [2, 3, 4].map(NodeId).into(), ..joined.clone() };
        assert_eq!(step("2=b,3=c,4=d", &staged, &joined), None);
        assert_eq!(step("1=a,2=b,3=c", &staged, &joined), Some(joined));
    }
}
