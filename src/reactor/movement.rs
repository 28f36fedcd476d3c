//! Slots on their way between groups.
//!
//! # The problem
//! The shard master says in each epoch which group is to have which slot. Getting there takes time: a slot may
//! hold gigabytes, it is written to meanwhile, and every leader concerned may fail at any moment. At no moment
//! may two groups serve it, or what was acknowledged be missing where it is served next.
//!
//! # The model
//! What is decided stands in the logs of the two groups concerned, and nowhere else:
//!
//! ```text
//!  old owner's log   Adopt(loses s) ──────────────────── Freeze s ──────────────────── Drop s
//!                                │ content   │ changes │    │ the last changes            ▲
//!                                ▼           ▼         ▼    ▼                             │ Taken
//!  new owner's log   Adopt(gains s) ────── pieces ─ pieces ─ piece, Serve s ──────────────┘
//! ```
//!
//! The new owner serves only what a frozen old owner gave it the last piece of, and the old one drops only
//! what the new one serves: both are committed before the other's leader hears of it.
//!
//! **The map says where a slot should be; logs say where it is.** A group adopts the newest map at once, and offers
//! what it holds to that map's owners (`offers`). So nobody remembers epochs for a group that was away, and that group
//! holds up only its own slots. If a later map takes a slot from its new owner before it has come, the new owner
//! refuses the freeze for good and the old one thaws it (`state`). A taker that cannot be asked may serve the slot
//! already: then the old owner waits.
//!
//! In version 1 of the cluster a group takes the epochs one after the other (`BeginEpoch`), each when the one before is
//! done, and asks the shard master what they mean. That is a special case of the above, so a group may change to
//! version 2 in the middle of a move, or when the shard master has forgotten its next epoch.
//!
//! Leaders drive this (`gaining`, `giving`). They go by the state that their logs gave them, and say again what
//! is not answered: whatever they hold in memory may be lost. `orders` says what the entries do, `state` what
//! they leave behind. **A group that is where the map has it costs nothing**: no timer, no message.
//!
//! A message that comes is kept for the end of the turn: pieces are made and taken by a bounded number of
//! bytes a turn, so that clients are served beside them.

mod doings;
mod gaining;
mod giving;
mod legs;
mod members;
mod offers;
mod orders;
mod pull;
mod room;
mod state;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

pub(super) use self::doings::{Doings, Saying};
pub(super) use self::orders::Hosted;
pub(super) use self::state::{GroupState, NOBODY, runs_of};

use sunstar_base::{
    AlignedBuf, GroupId, Index, Micros, Mistake, NodeId, SlotSet, Term, Time, makes,
};
use sunstar_placement::{Command, FIRST_EPOCH, META, ShardMap};
use sunstar_wire::frame::scan_trusted;
use sunstar_wire::movement::{Message, Order, parse_message};

use self::gaining::{Gaining, Means, View, tell_verdicts};
use self::giving::Giving;
use self::legs::Leg;
use self::offers::Offers;
use self::pull::RETRY_AFTER;
use self::room::Room;
use self::state::Verdict;
use super::Reactor;
use super::convert::map::encode_command;
use super::governance::first_slots;
use super::replica::Replica;
use super::ways::{By, Origin};

/// Bytes of messages that may wait for the end of the turn; more are as if they were lost.
const INBOX_BYTES_MAX: usize = 32 << 20;

/// Bytes of pieces that one turn makes or takes in, about.
const TURN_BYTES: usize = 1 << 20;

/// Keys of dropped slots whose memory one turn gives back, about: some tenths of a millisecond.
const TURN_KEYS: usize = 4_096;

/// When to look again at dropped slots that a snapshot still holds.
const HELD_FOR: Micros = Micros::from_secs(1);

/// How often the meta group's leader is told how far a group is, while that changes.
const REPORT_EVERY: Micros = Micros::from_millis(500);

/// How often it is told the last word, which might be lost.
const LAST_WORDS: u32 = 3;

/// What a core knows of movements beside its replicas.
#[derive(Debug, Default)]
pub(super) struct Movement {
    /// Messages that are to be looked at, oldest first: each with the group that it is for, and where it came from if
    /// that was another node.
    inbox: VecDeque<(GroupId, Option<Origin>, AlignedBuf)>,
    /// Bytes of them.
    inbox_bytes: usize,
    /// Replicas to be looked at in the next turn.
    ready: BTreeSet<usize>,
    /// When others are: `replicas[i].moves.due`.
    due: BTreeSet<(Time, usize)>,
    /// Replicas that lead groups which have promised room to slots.
    promising: BTreeSet<usize>,
    /// Replicas that have dropped slots whose memory is not given back yet.
    reclaiming: BTreeSet<usize>,
    /// When to give it back.
    reclaim_at: Option<Time>,
    /// When to tell leaders elsewhere that the disk is full.
    full_told_at: Option<Time>,
}

impl Movement {
    /// When a turn is wanted.
    pub(super) fn deadline(&self) -> Option<Time> {
        if !self.inbox.is_empty() || !self.ready.is_empty() {
            return Some(Time(0));
        }
        let due = self.due.first().map(|(at, _)| *at);
        due.into_iter().chain(self.reclaim_at).chain(self.full_told_at).min()
    }

    /// Bytes of messages held.
    pub(super) const fn bytes(&self) -> usize {
        self.inbox_bytes
    }

    fn pop(&mut self) -> Option<(GroupId, Option<Origin>, AlignedBuf)> {
        let (group, origin, frame) = self.inbox.pop_front()?;
        self.inbox_bytes -= frame.len();
        Some((group, origin, frame))
    }
}

/// What a leader does about its group's slots. Ends with its leadership.
#[derive(Default)]
pub(super) struct Moves {
    /// The last term in which this replica led, and had reported how far its group is.
    reported_in: Term,
    /// In which term; nothing while there is nothing to do.
    term: Option<Term>,
    /// The state's count of changes when it was looked at last.
    seen: u64,
    /// When to look again, as it stands in `Movement::due`.
    due: Option<Time>,
    gaining: Gaining,
    giving: Giving,
    offers: Offers,
    /// Members whose disks are full, and when they said so first and last.
    full: BTreeMap<NodeId, (Time, Time)>,
    /// In which epoch it last tried to begin a later one, and when.
    advanced: Option<(u64, Time)>,
    report: Report,
}

/// How far a group is: its epoch, that of its members, slots arriving and leaving.
type Progress = (u64, u64, usize, usize);

/// What the meta group's leader was told.
#[derive(Debug, Default)]
struct Report {
    /// The last of it, and when that was said.
    said: Option<(Progress, Time)>,
    /// How often it is to be said again.
    left: u32,
}

impl Replica {
    /// Whether it decides about its group's slots.
    fn leads_movement(&self) -> bool {
        let leads = self.is_leader() && self.is_here() && !self.is_quarantined();
        let has_slots = self.group != META && self.group.lane() == 0;
        // Before that there may be more of its predecessors' in its log than in its state.
        leads && has_slots && self.log_applied().1 == self.raft.term()
    }

    /// Whether its group is not where the map of epoch `newest` has it, or not everybody was told so.
    fn is_to_move(&self, newest: u64) -> bool {
        self.slots.is_pending()
            || self.slots.epoch() < newest
            // Members on their way come late, and that is to be told then.
            || self.slots.members_epoch() < self.members_epoch
            || self.moves.report.left > 0
            // What was said last was said often enough, and then came the end.
            || self.moves.report.said.is_some_and(|(said, _)| said != progress_of(&self.slots))
    }

    /// Whether there is something new to be looked at.
    fn has_moved(&self, newest: u64) -> bool {
        if !self.leads_movement() || !self.is_to_move(newest) {
            return self.moves.term.is_some();
        }
        self.moves.term != Some(self.raft.term()) || self.moves.seen != self.slots.changes()
    }

    /// Bytes that slots on their way in were promised, each.
    fn promised(&self) -> impl Iterator<Item = u64> {
        self.moves.gaining.promised()
    }

    /// Whether orders are on their way through the log, or about to be.
    pub(super) fn has_orders_in_flight(&self) -> bool {
        !self.orders.is_empty() || self.ordered > self.log_applied().0
    }

    /// Does what is to be done about the group's slots.
    fn move_on(&mut self, (map, means): (&ShardMap, Means), now: Time) -> Doings {
        let newest = map.epoch;
        let mut doings = Doings::default();
        if !self.leads_movement() || !self.is_to_move(newest) {
            self.moves.forget();
            return doings;
        }
        let (moves, view) = self.moves_and_view(means);
        moves.seen = view.slots.changes();
        moves.gaining.go_on(view, now, &mut doings);
        moves.giving.go_on(view, now, &mut doings);
        if view.skips_epochs() {
            moves.offers.go_on(view, map, now, &mut doings);
        }
        if view.slots.epoch() < newest && (view.skips_epochs() || view.slots.is_done()) {
            moves.advance(view, map, now, &mut doings);
        }
        moves.report.tell(view, now, &mut doings);
        doings
    }

    /// The leader of another group, or of the meta group, says something to this one.
    fn moves_told(&mut self, message: Message<'_>, means: Means, now: Time) -> Doings {
        let mut doings = Doings::default();
        if !self.leads_movement() {
            return doings;
        }
        let (moves, view) = self.moves_and_view(means);
        match message {
            Message::Transition { epoch, gained, lost } => {
                let next = view.slots.goes_on_to(epoch);
                if next && view.slots.is_done() && !view.in_flight && !view.skips_epochs() {
                    doings.order(&Order::BeginEpoch { epoch, gained, lost });
                }
            }
            Message::Pull { epoch, group, slot, arrival, next, room } => {
                let (taker, wanted) = (Leg { group, epoch }, (slot, arrival, next, room));
                moves.giving.pulled(view, taker, wanted, now, &mut doings);
            }
            Message::Offer { epoch, group, slots } => {
                view.expect((group, epoch), &slots, &mut doings);
                if moves.gaining.offered(group, &slots) {
                    moves.gaining.go_on(view, now, &mut doings);
                }
            }
            Message::PieceSent { epoch, bytes, .. } => {
                moves.gaining.piece(view, epoch, bytes, &mut doings);
            }
            Message::RoomWanted { slot, arrival, bytes, .. } => {
                moves.gaining.room_wanted(view, (slot, arrival, bytes), now, &mut doings);
            }
            Message::ArrivalUnknown { slot, arrival, .. } => {
                moves.gaining.unknown(view, (slot, arrival), &mut doings);
            }
            Message::TakenAsked { epoch, group, slots } => {
                let awaited = view.judged(&slots, epoch, Verdict::Awaited);
                view.expect((group, epoch), &awaited, &mut doings);
                moves.gaining.hurry(view, &awaited, now, &mut doings);
                tell_verdicts(view, (group, epoch), &slots, &mut doings);
            }
            Message::Taken { epoch, slots } => Giving::taken(view, epoch, &slots, &mut doings),
            Message::Refused { epoch, slots } => Giving::refused(view, epoch, &slots, &mut doings),
            Message::TransitionWanted { .. }
            | Message::DiskFull { .. }
            | Message::DiskHasRoom { .. }
            | Message::LinkBroken { .. }
            | Message::Progress { .. }
            | Message::DoneByHand { .. } => {}
        }
        doings
    }

    /// What is known of its movements in this term, and what they go by.
    fn moves_and_view(&mut self, means: Means) -> (&mut Moves, View<'_>) {
        let term = Some(self.raft.term());
        if self.moves.term != term {
            self.ordered = Index::ZERO;
            let Moves { reported_in, due, report, full, .. } = std::mem::take(&mut self.moves);
            self.moves = Moves { reported_in, term, due, full, report, ..Moves::default() };
        }
        let in_flight = self.has_orders_in_flight();
        let Self { group, machine, slots, moves, .. } = self;
        (moves, View { group: *group, machine, slots, in_flight, means })
    }
}

impl Moves {
    /// Nothing is to be done, or the state that this went by is another one.
    pub(super) fn forget(&mut self) {
        let Self { due, reported_in, full, .. } = std::mem::take(self);
        *self = Self { reported_in, due, full, ..Self::default() };
    }

    /// Has the group begin a later epoch, and tries again until it has.
    fn advance(&mut self, view: View<'_>, map: &ShardMap, now: Time, doings: &mut Doings) {
        let present = view.slots.epoch();
        let tried = self.advanced.filter(|&(epoch, _)| epoch == present);
        let again = tried.map(|(_, at)| at + RETRY_AFTER);
        if let Some(again) = again.filter(|&again| now < again) {
            return doings.wake(again);
        }
        doings.wake(now + RETRY_AFTER);
        // Pieces may be in flight all the time, and an adoption need not wait for them.
        if view.in_flight && (again.is_some() || !view.skips_epochs()) {
            return;
        }
        self.advanced = Some((present, now));
        if !view.skips_epochs() {
            view.begin_next_epoch(map, again.is_some(), doings);
        } else if let Some(order) = view.adoption(map) {
            doings.order(&order);
        }
    }
}

impl View<'_> {
    /// Asks what the next epoch means for the group, unless it is the first and that is known here.
    fn begin_next_epoch(self, map: &ShardMap, again: bool, doings: &mut Doings) {
        let Some(info) = map.group(self.group) else { return };
        let (group, born) = (self.group, self.slots.is_born());
        let epoch = if born { self.slots.epoch() + 1 } else { info.born };
        if !born && (epoch, map.epoch) == (FIRST_EPOCH, FIRST_EPOCH) {
            let (gained, lost) = (first_slots(map, group), Vec::new());
            doings.order(&Order::BeginEpoch { epoch, gained, lost });
        } else {
            doings.say_again(META, &Message::TransitionWanted { group, epoch }, again);
        }
    }
}

impl Report {
    /// Says how far the group is: now and then while that changes, and some more times what it came to. That there
    /// is nothing left to do somebody may wait for: it is said at once.
    fn tell(&mut self, view: View<'_>, now: Time, doings: &mut Doings) {
        let present = progress_of(view.slots);
        let news = self.said.is_none_or(|(said, _)| said != present);
        if news {
            self.left = LAST_WORDS;
        }
        let is_at_rest = news && !view.slots.is_pending();
        let due = self.said.filter(|_| !is_at_rest).map_or(now, |(_, at)| at + REPORT_EVERY);
        if self.left == 0 {
            return;
        }
        if now < due {
            return doings.wake(due);
        }
        let count = |slots: usize| u32::try_from(slots).expect("there are SLOT_COUNT slots");
        let (epoch, members_epoch, arriving, leaving) = present;
        let (arriving, leaving) = (count(arriving), count(leaving));
        let group = view.group;
        let message = Message::Progress { group, epoch, members_epoch, arriving, leaving };
        doings.say(META, &message);
        self.said = Some((present, now));
        self.left -= 1;
        if self.left > 0 {
            doings.wake(now + REPORT_EVERY);
        }
    }
}

fn progress_of(slots: &GroupState) -> Progress {
    let (arriving, leaving) = (slots.arriving().len(), slots.leaving().len());
    (slots.epoch(), slots.members_epoch(), arriving, leaving)
}

impl Reactor {
    /// The leader of another group says something to that of `group`. It is looked at when the turn ends.
    pub(super) fn movement_told(&mut self, group: GroupId, origin: Option<Origin>, frame: &[u8]) {
        if self.movement.inbox_bytes + frame.len() <= INBOX_BYTES_MAX {
            self.movement.inbox_bytes += frame.len();
            self.movement.inbox.push_back((group, origin, AlignedBuf::copy_of(frame)));
        }
    }

    /// The slots that `group` serves, as far as its replica here has come, if there is one.
    pub fn served_slots(&self, group: GroupId) -> Option<&SlotSet> {
        self.position(group).map(|i| self.replicas[i].machine.served_slots())
    }

    /// Tells the leader of the meta group again how far the groups are that are led here: it is another one,
    /// or there is another map.
    pub(super) fn report_movements(&mut self) {
        for i in 0..self.replicas.len() {
            if self.replicas[i].leads_movement() {
                self.report_movement(i);
            }
        }
    }

    /// A node may have missed what it was told: if that leads the meta group, it hears again how far the groups
    /// are that are led here.
    pub(super) fn report_movements_to(&mut self, node: NodeId) {
        if self.core.known_leader(META) == Some(node) {
            self.report_movements();
        }
    }

    fn report_movement(&mut self, i: usize) {
        let replica = &mut self.replicas[i];
        replica.moves.reported_in = replica.raft.term();
        replica.moves.report = Report { said: None, left: LAST_WORDS };
        self.movement.ready.insert(i);
    }

    /// Goes on with what is on its way, as far as one turn may.
    pub(super) fn move_slots(&mut self, now: Time) {
        self.tell_disk_full(now);
        let mut left = TURN_BYTES;
        while left > 0 {
            let Some((group, origin, frame)) = self.movement.pop() else { break };
            let made = self.take_message(now, group, origin, &frame);
            left = left.saturating_sub(frame.len().max(made));
        }
        while let Some(&(at, i)) = self.movement.due.first().filter(|(at, _)| *at <= now) {
            self.movement.due.remove(&(at, i));
            self.replicas[i].moves.due = None;
            self.movement.ready.insert(i);
        }
        for i in std::mem::take(&mut self.movement.ready) {
            if let Some(due) = self.replicas[i].moves.due.take() {
                self.movement.due.remove(&(due, i));
            }
            let means = self.means(now, i);
            let map = self.map_for_slots().clone();
            let doings = self.replicas[i].move_on((&map, means), now);
            self.carry_out(now, i, None, doings);
        }
    }

    /// Looks whether what was applied concerns slots on their way.
    pub(super) fn note_movement(&mut self, i: usize) {
        let replica = &self.replicas[i];
        let term = replica.raft.term();
        if replica.leads_movement() && replica.moves.reported_in != term {
            self.report_movement(i);
        } else if replica.has_moved(self.map_for_slots().epoch) {
            self.movement.ready.insert(i);
        }
        let machine = &self.replicas[i].machine;
        if machine.unreclaimed_keys() > 0 && self.movement.reclaiming.insert(i) {
            self.movement.reclaim_at = Some(Time(0));
        }
    }

    /// Keys of dropped slots, and of states that are of no use any more, whose memory is not given back yet.
    pub(super) fn unreclaimed_keys(&self) -> u64 {
        let reclaiming = self.movement.reclaiming.iter();
        let dropped = reclaiming.map(|&i| self.replicas[i].machine.unreclaimed_keys() as u64);
        dropped.sum::<u64>() + self.core.remains.keys() as u64
    }

    /// Gives back memory of dropped slots, as far as one turn may.
    pub(super) fn reclaim(&mut self, now: Time) {
        self.core.reclaim(now);
        if self.movement.reclaim_at.is_none_or(|at| at > now) {
            return;
        }
        let mut more = false;
        let replicas = &mut self.replicas;
        self.movement.reclaiming.retain(|&i| {
            let machine = &mut replicas[i].machine;
            more |= machine.reclaim(TURN_KEYS);
            machine.unreclaimed_keys() > 0
        });
        let held = !self.movement.reclaiming.is_empty();
        self.movement.reclaim_at = held.then_some(if more { Time(0) } else { now + HELD_FOR });
    }

    /// Looks at a message. Returns how many bytes came of it.
    fn take_message(
        &mut self,
        now: Time,
        group: GroupId,
        origin: Option<Origin>,
        frame: &[u8],
    ) -> usize {
        let Some(frame) = scan_trusted(frame) else { return 0 };
        let message = match parse_message(&frame) {
            Ok(Some(message)) => message,
            Ok(None) => return 0,
            Err(error) => {
                tracing::warn!(%group, %error, "what another group's leader says cannot be read");
                return 0;
            }
        };
        let Some(i) = self.position(group) else { return 0 };
        if group == META {
            self.master_told(now, i, origin, &message);
            return 0;
        }
        let crowded = self.is_crowded(frame.bytes.len());
        // A piece may be of a newer version, of which this node heard with it: the group raises itself first.
        let is_outdated = self.replicas[i].machine.version() < self.version_wanted();
        if (crowded || is_outdated) && matches!(message, Message::PieceSent { .. }) {
            return 0;
        }
        match message {
            Message::LinkBroken { node } => self.replicas[i].broken_links.tell(node, now),
            Message::DiskFull { node } => self.replicas[i].note_full(node, now),
            Message::DiskHasRoom { node } => _ = self.replicas[i].moves.full.remove(&node),
            message => {
                let means = self.means(now, i);
                let doings = self.replicas[i].moves_told(message, means, now);
                let bytes = doings.bytes();
                self.carry_out(now, i, origin, doings);
                return bytes;
            }
        }
        0
    }

    /// What a group's movements may use.
    fn means(&self, now: Time, i: usize) -> Means {
        let (config, persistence) = (&self.core.config, &self.core.persistence);
        let disk_full = persistence.is_full() || self.replicas[i].has_full_majority(Micros(0), now);
        let disk_full = disk_full && !makes(Mistake::FreezesForFullDisk);
        let segment = if disk_full { 0 } else { persistence.log().segment_bytes() };
        let memory = config.memory_max.saturating_sub(self.core.held.state);
        let mut room = Room::new(memory, segment);
        let promised = self.movement.promising.iter().flat_map(|&i| self.replicas[i].promised());
        promised.for_each(|bytes| room.keep(bytes));
        let time = self.replicas[i].log_clock.read(now);
        Means { room, disk_full, piece_bytes: config.piece_bytes, time }
    }

    /// `origin`: where the message came from that is answered, if one is.
    fn carry_out(&mut self, now: Time, i: usize, origin: Option<Origin>, doings: Doings) {
        if self.replicas[i].promised().any(|bytes| bytes > 0) {
            self.movement.promising.insert(i);
        } else {
            self.movement.promising.remove(&i);
        }
        let Doings { messages, orders, inquiries, wake_at } = doings;
        for (frame, promised) in orders {
            self.order_frame(i, &frame, promised);
        }
        let sender = self.replicas[i].group;
        for Saying { to, frame, again } in messages {
            let by = match origin.filter(|origin| origin.sender == to) {
                Some(origin) => By::Node(origin.node),
                None if again => By::Any,
                None => By::Usual,
            };
            self.send_to_leader(now, (sender, to), by, frame);
        }
        for group in inquiries {
            self.inquire(group);
        }
        let moves = &mut self.replicas[i].moves;
        if let Some(at) = wake_at
            && moves.due.is_none_or(|due| at < due)
        {
            assert!(at > now, "movements of a group: {at:?} is not after {now:?}");
            if let Some(due) = moves.due.replace(at) {
                self.movement.due.remove(&(due, i));
            }
            self.movement.due.insert((at, i));
        }
    }

    /// Has a replica's log say something, if it leads. It is not known whether it will: whoever orders
    /// something orders it again.
    pub(super) fn order(&mut self, i: usize, order: &Order<'_>) {
        let mut frame = Vec::new();
        order.encode(&mut frame);
        self.order_frame(i, &frame, false);
    }

    /// `promised`: there is room for it though the disk is full.
    fn order_frame(&mut self, i: usize, frame: &[u8], promised: bool) {
        let has_room = promised || !self.core.persistence.is_full();
        let replica = &mut self.replicas[i];
        if !replica.is_leader() || !has_room || replica.orders.is_full(frame.len()) {
            return;
        }
        if !replica.has_to_propose() {
            self.queued.push(i);
        }
        replica.orders.push_unawaited(frame);
        self.count(i);
    }

    /// Somebody did something to a group by hand: the map is to say so, too. Whether it will is not known.
    pub(super) fn tell_done_by_hand(&mut self, now: Time, group: GroupId, command: &Command) {
        let (command, mut frame) = (encode_command(command), Vec::new());
        Message::DoneByHand { command: &command }.encode(&mut frame);
        self.send_to_leader(now, (group, META), By::Usual, AlignedBuf::copy_of(&frame));
    }
}
