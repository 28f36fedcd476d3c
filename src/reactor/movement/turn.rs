//! Movement's part of a turn: hands messages to the leaders here, and carries out their `Doings`.

use sunstar_base::{AlignedBuf, GroupId, Micros, Mistake, NodeId, Slot, SlotSet, Time, makes};
use sunstar_placement::{Command, META};
use sunstar_wire::frame::scan_trusted;
use sunstar_wire::movement::{Message, parse_message};

use super::doings::{Doings, Saying};
use super::report::{LAST_WORDS, Report};
use super::room::Room;
use super::view::Means;
use super::ways::{By, Origin};
use crate::Reactor;
use crate::convert::map::encode_command;
use crate::memory::Cost;

/// Bytes of messages that may wait for the end of the turn; more are as if they were lost.
const INBOX_BYTES_MAX: usize = 32 << 20;

/// Bytes of pieces that one turn makes or takes in, about.
const TURN_BYTES: usize = 1 << 20;

/// Keys of dropped slots whose memory one turn gives back, about: some tenths of a millisecond.
const TURN_KEYS: usize = 4_096;

/// When to look again at dropped slots that a snapshot still holds.
const HELD_FOR: Micros = Micros::from_secs(1);

impl Reactor {
    /// The leader of another group says something to that of `group`. It is looked at when the turn ends.
    pub(crate) fn movement_told(&mut self, group: GroupId, origin: Option<Origin>, frame: &[u8]) {
        if self.movement.inbox_bytes + frame.len() <= INBOX_BYTES_MAX {
            self.movement.inbox_bytes += frame.len();
            self.movement.inbox.push_back((group, origin, AlignedBuf::copy_of(frame)));
        }
    }

    /// The slots that `group` serves, as far as its replica here has come, if there is one.
    pub fn served_slots(&self, group: GroupId) -> Option<&SlotSet> {
        self.position(group).map(|i| self.replicas[i].machine.served_slots())
    }

    /// Tells the leader of group 0 again how far the groups are that are led here: it is another one,
    /// or there is another map.
    pub(crate) fn report_movements(&mut self) {
        for i in 0..self.replicas.len() {
            if self.replicas[i].leads_movement() {
                self.report_movement(i);
            }
        }
    }

    /// A node may have missed what it was told: if that leads group 0, it hears again how far the groups
    /// are that are led here.
    pub(crate) fn report_movements_to(&mut self, node: NodeId) {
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
    pub(crate) fn move_slots(&mut self, now: Time) {
        self.tell_disk_full(now);
        let mut left = TURN_BYTES;
        for _ in 0..self.movement.inbox.len() {
            let Some((group, origin, frame)) = (left > 0).then(|| self.movement.pop()).flatten()
            else {
                break;
            };
            if self.position(group).is_some_and(|i| self.replicas[i].machine.is_suspended()) {
                self.movement.inbox_bytes += frame.len();
                self.movement.inbox.push_back((group, origin, frame));
                continue;
            }
            let made = self.take_message(now, group, origin, &frame);
            left = left.saturating_sub(frame.len().max(made));
        }
        while let Some(&(at, i)) = self.movement.due.first().filter(|(at, _)| *at <= now) {
            self.movement.due.remove(&(at, i));
            self.replicas[i].moves.due = None;
            self.movement.ready.insert(i);
        }
        if self.movement.ready.is_empty() {
            return;
        }
        for i in std::mem::take(&mut self.movement.ready) {
            if self.replicas[i].machine.is_suspended() {
                self.movement.ready.insert(i);
                continue;
            }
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
    pub(crate) fn note_movement(&mut self, i: usize) {
        let replica = &self.replicas[i];
        let term = replica.raft.term();
        if replica.leads_movement() && replica.moves.reported_in != term {
            self.report_movement(i);
        } else if replica.has_moved(self.map_for_slots().epoch, self.cluster_version()) {
            self.movement.ready.insert(i);
        }
        let machine = &self.replicas[i].machine;
        if machine.unreclaimed_keys() > 0 && self.movement.reclaiming.insert(i) {
            self.movement.reclaim_at = Some(Time(0));
        }
    }

    /// Has slots that wait for memory looked at, if their group has got more.
    #[inline]
    pub(crate) fn note_room_for_slots(&mut self, i: usize) {
        let replica = &mut self.replicas[i];
        if replica.take_more_for_slots() && replica.moves.gaining.lacking().is_some() {
            self.movement.ready.insert(i);
        }
    }

    /// Says what the slots cost that are being read out.
    pub(crate) fn measure_exports(&mut self, now: Time, costs: &mut Vec<Cost>) {
        self.movement.exporting.retain(|&i| {
            let replica = &mut self.replicas[i];
            replica.moves.giving.measure(now, &replica.machine, costs);
            replica.moves.giving.has_exports()
        });
    }

    /// Lets go of a slot that is being read out: its arrival begins anew.
    pub(crate) fn drop_export(&mut self, group: GroupId, slot: Slot) {
        if let Some(i) = self.position(group) {
            self.replicas[i].moves.giving.drop_dear(slot);
        }
    }

    /// Keys of dropped slots, and of states that are of no use any more, whose memory is not given back yet.
    pub(crate) fn unreclaimed_keys(&self) -> u64 {
        let reclaiming = self.movement.reclaiming.iter();
        let dropped = reclaiming.map(|&i| self.replicas[i].machine.unreclaimed_keys() as u64);
        dropped.sum::<u64>() + self.core.remains.keys() as u64
    }

    /// Gives back memory of dropped slots, as far as one turn may.
    pub(crate) fn reclaim(&mut self, now: Time) {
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
            Message::LinkBroken { node } => self.replicas[i].leadership.link_broken(node, now),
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
        let mut room = Room::new(self.replicas[i].room_for_slots(), segment);
        let promised = self.movement.promising.iter().flat_map(|&i| self.replicas[i].promised());
        promised.for_each(|bytes| room.keep(bytes));
        let time = self.replicas[i].time.read(now);
        let (map_epoch, in_force) = (self.map_for_slots().epoch, self.cluster_version());
        let is_hurried = self.core.is_hurried();
        Means {
            room,
            disk_full,
            is_hurried,
            piece_bytes: config.piece_bytes,
            time,
            map_epoch,
            in_force,
        }
    }

    /// `origin`: where the message came from that is answered, if one is.
    fn carry_out(&mut self, now: Time, i: usize, origin: Option<Origin>, doings: Doings) {
        if self.replicas[i].promised().any(|bytes| bytes > 0) {
            self.movement.promising.insert(i);
        } else {
            self.movement.promising.remove(&i);
        }
        let replica = &mut self.replicas[i];
        let (promised, lacking) = (replica.promised().sum(), replica.moves.gaining.lacking());
        replica.reserve_for_slots(&mut self.core, now, promised, lacking);
        self.note_room_for_slots(i);
        if self.replicas[i].moves.giving.has_exports() {
            self.movement.exporting.insert(i);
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

    /// Somebody did something to a group by hand: the map is to say so, too. Whether it will is not known.
    pub(crate) fn tell_done_by_hand(&mut self, now: Time, group: GroupId, command: &Command) {
        let (command, mut frame) = (encode_command(command), Vec::new());
        Message::DoneByHand { command: &command }.encode(&mut frame);
        self.send_to_leader(now, (group, META), By::Usual, AlignedBuf::copy_of(&frame));
    }
}
