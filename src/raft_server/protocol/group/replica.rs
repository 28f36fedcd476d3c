//! A member that takes part: its lanes, their merged order, and the state machine.
//!
//! A group with one leader is a merge of one lane, so there is one path for both.
//!
//! Commands are executed in `applying`. The members and leaders are in `steering`, and snapshots in `snapshots` and `transfers`.

use std::rc::Rc;

use sunstar_base::{Bytes, GroupId, Index, Micros, NodeId, Term, Time};
use sunstar_merge::{Merge, MergeConfig};
use sunstar_raft::hosting::LogClock;
use sunstar_raft::{Entry, EntryKind, Input, Message, Outcome};

use super::desk::Desk;
use super::lane::{Lane, for_merge, is_change};
use super::state::applying::Applying;
use super::state::snapshots::Snapshots;
use super::state::steering::Steering;
use crate::api::error::Reason;
use crate::api::members::Address;
use crate::parts::{Record, StoredLog};
use crate::protocol::context::Context;
use crate::protocol::deadline::NEVER;
use crate::protocol::frame::{Note, Sender, Word};
use crate::protocol::image::Image;
use crate::protocol::journal::Sequel;
use crate::protocol::machine::Machine;
use crate::protocol::payload::Payload;
use crate::protocol::peers::PeerEvent;
use crate::protocol::roster::{Charter, Roster};

const MERGE: MergeConfig =
    MergeConfig { clock_ahead_max: Micros::from_secs(1), backlog_bytes_max: 32 << 20 };

pub(super) struct Replica {
    pub id: GroupId,
    pub charter: Charter,
    /// As of the last entry that is merged.
    pub roster: Roster,
    pub lanes: Vec<Lane>,
    /// Every entry that it has handed out is applied, or is the one that `applying` has begun.
    pub merge: Merge,
    pub machine: Rc<dyn Machine>,
    /// The commands applied.
    pub commands: u64,
    pub steering: Steering,
    pub snapshots: Snapshots,
    /// Peers that are alive, but have said that this group does not run there. The lanes take them for down.
    absent: Vec<NodeId>,
    pub applying: Applying,
    /// The addresses that the server was started with. The members may have moved there.
    pub hints: Vec<Address>,
    pub clock: LogClock,
    /// When a leader next compares the clock with the voters' dates.
    pub date_at: Time,
}

impl Replica {
    pub(super) fn new(
        context: &mut Context,
        machine: Rc<dyn Machine>,
        image: Image,
        logs: Vec<StoredLog>,
    ) -> Result<Self, Reason> {
        let header = &image.header;
        for (node, address) in header.roster.addresses() {
            context.peers.learn(context.now, node, address);
        }
        let mut lanes = Vec::new();
        for (&log, stored) in header.cut.lanes.keys().zip(logs) {
            stored.entries.iter().for_each(|entry| learn_addresses(context, entry));
            lanes.push(Lane::new(context, header, log, stored).map_err(Reason::Storage)?);
        }
        let mut replica = Self {
            id: header.cut.newest.base(),
            charter: header.charter.clone(),
            roster: header.roster.clone(),
            lanes,
            merge: Merge::new(MERGE, header.cut.clone()),
            machine,
            commands: header.commands,
            steering: Steering::new(context),
            snapshots: Snapshots::new(image),
            absent: Vec::new(),
            applying: Applying::default(),
            hints: Vec::new(),
            clock: LogClock::default(),
            date_at: context.now,
        };
        for event in context.peers.events_so_far() {
            replica.peer_event(context, event);
        }
        Ok(replica)
    }

    pub(super) fn receive(
        &mut self,
        context: &mut Context,
        desk: &mut Desk,
        sender: &Sender<'_>,
        note: Note<'_>,
    ) -> Result<(), Reason> {
        let from = sender.node;
        // A host that was given a used ID does not speak for the member.
        let is_member = |replica: &Self| {
            replica.peers().any(|node| node == from)
                && context.peers.address(from).is_some_and(|it| it.as_str() == sender.address)
        };
        match note {
            Note::Member { identity, word } if identity == self.charter.identity => {
                self.note_present(context, from);
                self.enlighten(context, desk, sender);
                return self.hear(context, desk, from, word);
            }
            Note::Member { .. } => return self.meet_rival(context, sender),
            Note::Ask { joins } => {
                if is_member(self) {
                    // It may have lost its log, and may know nobody to tell. A quiet leader must probe it.
                    self.note_present(context, from);
                    let is_quiet =
                        |lane: &&mut Lane| lane.is_leader() && lane.raft.deadline() == NEVER;
                    for lane in self.lanes.iter_mut().filter(is_quiet) {
                        lane.step(context, Input::PeerReset { peer: from });
                    }
                }
                self.describe(context, desk, sender, joins);
            }
            Note::Blank(_) if self.newest_roster().lists(from) => {
                self.describe(context, desk, sender, false);
            }
            Note::Description(description) if description.charter == self.charter => {
                self.note_description(context, *description);
                // The charter proves that the sender is of this group, wherever the roster lists it.
                if self.peers().any(|node| node == from) {
                    context.peers.learn(context.now, from, &sender.address.into());
                }
            }
            Note::Absent if is_member(self) && !self.absent.contains(&from) => {
                self.absent.push(from);
                self.tell(context, PeerEvent::Down(from));
            }
            _ => {}
        }
        Ok(())
    }

    fn note_present(&mut self, context: &Context, node: NodeId) {
        if let Some(at) = self.absent.iter().position(|&absent| absent == node) {
            self.absent.swap_remove(at);
            context.peers.event_of(node).into_iter().for_each(|it| self.tell(context, it));
        }
    }

    fn hear(
        &mut self,
        context: &mut Context,
        desk: &mut Desk,
        from: NodeId,
        word: Word<'_>,
    ) -> Result<(), Reason> {
        match word {
            Word::Raft { lane, message } if message.from == from => {
                let at = usize::from(lane);
                if self
                    .lanes
                    .get(at)
                    .is_none_or(|lane| self.fitness(context, lane).declines(&message.body))
                {
                    return Ok(());
                }
                self.lanes[at].step(context, Input::Message(message));
                // At once, so that a proposal is appended in the term in which it was sent.
                for proposal in std::mem::take(&mut self.lanes[at].output.forwarded) {
                    self.take_forwarded(context, at, proposal);
                }
            }
            Word::Busy { transfer } => self.note_busy(context, transfer),
            Word::Fetching { transfer, chunks } => {
                self.note_fetching(context, from, transfer, chunks);
            }
            Word::Denied { ticket, denial } => desk.commands.denied(ticket, &denial.into()),
            Word::Raft { .. } => {}
            Word::Fill { lane, stamp } => {
                let lane = self.lanes.get_mut(usize::from(lane));
                if let Some(lane) = lane.filter(|lane| stamp > lane.raft.last_timestamp()) {
                    // A member that does not lead any more is asked again.
                    _ = lane.raft.propose(context.now, stamp, Bytes::new(), &mut lane.output);
                }
            }
            Word::Offer { lane, place, merged } => {
                self.consider_offer(context, desk, from, lane, place, merged);
            }
            Word::Fetch { transfer, sequence } => {
                self.serve_fetch(context, from, transfer, sequence);
            }
            Word::Chunk { transfer, sequence, bytes } => {
                return self.take_chunk(context, desk, (transfer, sequence), bytes);
            }
        }
        Ok(())
    }

    pub(super) fn peer_event(&mut self, context: &Context, event: PeerEvent) {
        if let PeerEvent::Up { node, .. } = event {
            // It may have restarted, with this group. If not, it says so again.
            self.absent.retain(|&absent| absent != node);
        }
        self.tell(context, event);
    }

    fn tell(&mut self, context: &Context, event: PeerEvent) {
        for lane in &mut self.lanes {
            let input = match event {
                PeerEvent::Up { node, life } => {
                    if lane.raft.config().preferred_leader == Some(node) {
                        lane.balance_at = context.after_timeouts(2);
                    }
                    Input::PeerUp { peer: node, incarnation: life }
                }
                PeerEvent::Down(peer) => Input::PeerDown { peer },
                PeerEvent::Reset(peer) => Input::PeerReset { peer },
            };
            lane.step(context, input);
        }
    }

    /// Whether a member's server of this group answers.
    pub(super) fn reaches(&self, context: &Context, node: NodeId) -> bool {
        node == context.node() || context.peers.is_up(node) && !self.absent.contains(&node)
    }

    /// Everyone whom this member may have to call, some more than once.
    pub(super) fn peers(&self) -> impl Iterator<Item = NodeId> {
        let in_lanes = self.lanes.iter().flat_map(|lane| lane.raft.configuration().members());
        self.roster.members.all().map(|(node, _)| node).chain(in_lanes)
    }

    pub(super) fn send(&self, context: &mut Context, to: NodeId, word: Word<'_>) {
        context.outbox.send(to, self.id, &Note::Member { identity: self.charter.identity, word });
    }

    pub(super) fn lane_is_durable(
        &mut self,
        context: &mut Context,
        lane: u16,
        messages: Vec<Message>,
        last: Option<(Term, Index)>,
    ) {
        for message in messages {
            if message.to == context.node() {
                self.lanes[usize::from(lane)].step(context, Input::Message(message));
            } else {
                self.send(context, message.to, Word::Raft { lane, message });
            }
        }
        if let Some((term, index)) = last {
            self.lanes[usize::from(lane)].step(context, Input::Appended { term, index });
        }
    }

    /// This group's part of a turn.
    pub(super) fn advance(&mut self, context: &mut Context, desk: &mut Desk) -> Result<(), Reason> {
        for at in 0..self.lanes.len() {
            self.tick(context, at);
            self.lanes[at].announce(context);
        }
        self.time(context);
        self.applying.begin_turn(context);
        loop {
            self.dispatch(context, desk);
            self.perform(context, desk);
            let fixed_index = |lane| self.merge.fixed_index(self.id.with_lane(lane));
            if desk.commands.answer_placed(fixed_index) {
                self.applying.give_way();
            }
            self.apply(context, desk)?;
            desk.commands.give_up_overtaken(|lane| {
                self.merge.point(self.id.with_lane(lane)).map_or(Index::ZERO, |point| point.index)
            });
            self.steer(context, desk);
            self.dispatch(context, desk);
            self.keep_lanes_abreast(context);
            if self.lanes.iter().all(|lane| lane.output.is_empty()) {
                break;
            }
        }
        self.tend_snapshots(context, desk);
        self.begin_exports(context, desk)
    }

    /// Does what the lanes ask of their host, until they ask for nothing.
    pub(super) fn perform(&mut self, context: &mut Context, desk: &mut Desk) {
        for at in 0..self.lanes.len() {
            while !self.lanes[at].output.is_empty() {
                self.send_and_store(context, at);
                self.take_results(context, desk, at);
            }
        }
    }

    fn send_and_store(&mut self, context: &mut Context, at: usize) {
        let Lane { number, log, raft, output, last_change, .. } = &mut self.lanes[at];
        let (lane, log, identity) = (*number, *log, self.charter.identity);
        for message in output.messages.drain(..) {
            let (to, word) = (message.to, Word::Raft { lane, message });
            context.outbox.send(to, self.id, &Note::Member { identity, word });
        }
        if let Some(hard_state) = output.hard_state.take() {
            context.journal.stage(log, Record::HardState(hard_state));
        }
        let last = output.entries.last().map(|entry| (entry.term, entry.index));
        for entry in output.entries.drain(..) {
            if entry.kind != EntryKind::Command {
                // It is a configuration, or a new leader's entry, which may replace one.
                self.steering.unsettle();
            }
            if is_change(&entry) || entry.index < *last_change {
                *last_change = entry.index;
            }
            learn_addresses(context, &entry);
            context.journal.stage(log, Record::Entry(entry));
        }
        if std::mem::take(&mut output.doubt_ended) {
            context.journal.stage(log, Record::Doubt(None));
        }
        if let Some(doubt) = raft.take_noticed_loss() {
            tracing::warn!(%log, "the storage lacks entries that were acknowledged: the leader repairs it");
            context.journal.stage(log, Record::Doubt(Some(doubt)));
        }
        let messages = std::mem::take(&mut output.messages_after_durable);
        if last.is_some() || !messages.is_empty() {
            context.journal.then(self.id, Sequel::Lane { lane, messages, last });
        }
    }

    fn take_results(&mut self, context: &mut Context, desk: &mut Desk, at: usize) {
        let lane = &mut self.lanes[at];
        let retry_at = context.now + Micros(context.heartbeat_interval.0 / 4);
        assert!(lane.output.forwarded.is_empty(), "proposals are accepted as they arrive");
        for read in lane.output.reads.drain(..) {
            desk.reads.confirm(read.context, lane.number, read.index);
        }
        for round in lane.output.reads_failed.drain(..) {
            desk.reads.repeat(round, retry_at);
        }
        // Success shows in the log. So may what Raft calls unknown, which is why neither answers a caller.
        for (attempt, outcome) in lane.output.outcomes.drain(..) {
            if let Outcome::Rejected(_) = outcome {
                desk.commands.refused(attempt, retry_at);
                self.steering.doubt_membership();
            } else {
                desk.commands.left_by_raft(attempt);
            }
        }
        let last = lane.output.committed.last().map(|entry| entry.index);
        for entry in lane.output.committed.drain(..) {
            if entry.term > lane.committed_term {
                lane.committed_term = entry.term;
                lane.balance_at = context.after_timeouts(2);
                desk.commands.term_began(lane.number, entry.term);
                tracing::info!(node = %context.node(), lane = %lane.log, term = %entry.term, "a new term has begun");
            }
            if entry.kind == EntryKind::Command {
                desk.commands.committed(entry.index, &entry.payload);
            }
            self.merge.committed(self.clock.read(context.now), lane.log, for_merge(entry));
        }
        let requests = std::mem::take(&mut lane.output.snapshots);
        if let Some(index) = last {
            lane.step(context, Input::Applied { index });
        }
        for request in requests {
            self.offer_snapshot(context, at, request.to);
        }
        self.recall(context, desk, at);
    }

    /// An entry is merged once all lanes have reached its stamp. So the leader of a lane that is behind appends an
    /// empty entry. It may not hear the lane that is ahead, so the other members remind it after a while.
    fn keep_lanes_abreast(&mut self, context: &mut Context) {
        if self.lanes.len() == 1 {
            return;
        }
        for lane in &self.lanes {
            self.merge.appended(self.clock.read(context.now), lane.log, lane.raft.last_timestamp());
        }
        for at in 0..self.lanes.len() {
            let lane = &mut self.lanes[at];
            let merged = self.merge.point(lane.log).map(|point| point.index);
            lane.raft.note_state(context.now, merged, &mut lane.output);
            let last = lane.raft.last_timestamp();
            let wanted = self.merge.wanted(lane.log, last).filter(|_| !self.steering.is_removed());
            let reminder = lane.reminder.take().filter(|&(lacked, _)| lacked > last);
            let Some(stamp) = wanted else { continue };
            if lane.raft.propose(context.now, stamp, Bytes::new(), &mut lane.output).is_ok() {
                continue;
            }
            let is_due = reminder.is_some_and(|(_, at)| at <= context.now);
            let next = (stamp, context.now + context.heartbeat_interval);
            lane.reminder = reminder.filter(|_| !is_due).or(Some(next));
            if let Some(leader) = lane.raft.leader().filter(|_| is_due && !lane.is_leader()) {
                let word = Word::Fill { lane: lane.number, stamp };
                self.send(context, leader, word);
            }
        }
    }

    pub(super) fn deadline(&self, context: &Context, desk: &Desk) -> Time {
        if self.applying.has_backlog() {
            return context.now;
        }
        // What is queued and not held waits for a leader or for room, which some input announces.
        let retry = |has_queued, held_until: Time| match has_queued {
            true if held_until > context.now => held_until,
            true => context.now + context.heartbeat_interval,
            false => NEVER,
        };
        let of_lane = |lane: &Lane| {
            self.tick_at(lane)
                .min(lane.announcement_due())
                .min(lane.reminder.map_or(NEVER, |it| it.1))
        };
        [
            retry(desk.commands.has_queued(), desk.commands.held_until()),
            retry(desk.reads.has_queued(), desk.reads.held_until()),
            self.steering_deadline(context),
            self.snapshots.deadline(context),
        ]
        .into_iter()
        .chain(self.lanes.iter().map(of_lane))
        .fold(NEVER, Time::min)
    }

    /// Tells the others at once, since this host goes on answering their pings.
    pub(super) fn say_goodbye(&self, context: &mut Context) {
        let own = context.node();
        for node in self.peers().filter(|&node| node != own) {
            context.outbox.send(node, self.id, &Note::Absent);
        }
    }

    pub(super) fn close(mut self, reason: &Reason) {
        self.applying.close(reason);
        self.steering.close(reason);
        self.snapshots.close(reason);
    }
}

/// Learns addresses from an entry before it is committed: the votes that commit it may have to come from there.
fn learn_addresses(context: &mut Context, entry: &Entry) {
    let change = Payload::change_in(&entry.payload).filter(|_| entry.kind == EntryKind::Command);
    for (node, address) in change.iter().flat_map(|change| change.addresses()) {
        context.peers.learn(context.now, node, address);
    }
}
