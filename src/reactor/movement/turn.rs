//! Movement's part of a turn: hands messages to the leaders here, and carries out their
//! `MoveEffects`.

use sunstar_base::{AlignedBuf, GroupId, Micros, NodeId, Slot, Time};
use sunstar_placement::{Command, META};
use sunstar_wire::movement::Message;

use super::Movement;
use super::paths::{By, Origin};
use crate::convert::map::encode_command;
use crate::core::Core;
use crate::host::Host;
use crate::planted::{PlantedBug, is_planted};
use crate::state::memory::cost::Cost;
use crate::state::movement::effects::{LeaderMessage, MoveEffects};
use crate::state::movement::report::{REPORT_REPEATS, Report};
use crate::state::movement::room::Room;
use crate::state::movement::view::Resources;

/// Bytes of messages that may wait for the end of the turn; more are as if they were lost.
const INBOX_BYTES_MAX: usize = 32 << 20;

/// Keys of dropped slots that one turn frees, about: some tenths of a millisecond.
const TURN_KEYS: usize = 4_096;

/// How soon to try again to free dropped slots that a snapshot still holds.
const HELD_FOR: Micros = Micros::from_secs(1);

impl Movement {
    /// Queues a message from another group's leader to the leader of `group`, for the end of the
    /// turn.
    pub(crate) fn told(
        &mut self,
        core: &mut Core,
        group: GroupId,
        origin: Option<Origin>,
        frame: &[u8],
    ) {
        if core.inbox_bytes + frame.len() <= INBOX_BYTES_MAX {
            core.inbox_bytes += frame.len();
            self.inbox.push_back((group, origin, AlignedBuf::copy_of(frame)));
        }
    }

    /// Has every group led here report its progress again, because group 0 has a new leader or
    /// there is a new map.
    pub(crate) fn report_all(&mut self, host: &mut Host) {
        for i in 0..host.replicas.len() {
            if host.replicas[i].leads_movement() {
                self.report(host, i);
            }
        }
    }

    /// Has every group led here report its progress again, if `node` leads group 0 and may have
    /// missed it.
    pub(crate) fn report_all_to(&mut self, host: &mut Host, node: NodeId) {
        if host.core.known_leader(META) == Some(node) {
            self.report_all(host);
        }
    }

    fn report(&mut self, host: &mut Host, i: usize) {
        let replica = &mut host.replicas[i];
        replica.moves.reported_in = replica.raft.term();
        replica.moves.report = Report { said: None, left: REPORT_REPEATS };
        self.ready.insert(i);
    }

    /// Takes the oldest message. If its group is in the middle of a long call, moves it to the back
    /// instead.
    pub(crate) fn next_message(
        &mut self,
        host: &mut Host,
    ) -> Option<(GroupId, Option<Origin>, AlignedBuf)> {
        let (group, origin, frame) = self.inbox.pop_front()?;
        if host.position(group).is_some_and(|i| host.replicas[i].machine.is_suspended()) {
            self.inbox.push_back((group, origin, frame));
            return None;
        }
        host.core.inbox_bytes -= frame.len();
        Some((group, origin, frame))
    }

    /// Has each leader that is ready or due decide about its slots, and carries that out.
    pub(crate) fn move_on(&mut self, host: &mut Host, now: Time) {
        while let Some(&(at, i)) = self.due.first().filter(|(at, _)| *at <= now) {
            self.due.remove(&(at, i));
            host.replicas[i].moves.due = None;
            self.ready.insert(i);
        }
        if self.ready.is_empty() {
            return;
        }
        for i in std::mem::take(&mut self.ready) {
            if host.replicas[i].machine.is_suspended() {
                self.ready.insert(i);
                continue;
            }
            if let Some(due) = host.replicas[i].moves.due.take() {
                self.due.remove(&(due, i));
            }
            let resources = self.resources(host, now, i);
            let map = host.core.map_for_slots().clone();
            let effects = host.replicas[i].move_on(&map, resources, now);
            self.carry_out(host, now, i, None, effects);
        }
    }

    /// Schedules a decision or the freeing of dropped slots, if a replica's turn has given cause
    /// for it.
    pub(crate) fn note(&mut self, host: &mut Host, i: usize) {
        let replica = &host.replicas[i];
        let term = replica.raft.term();
        if replica.leads_movement() && replica.moves.reported_in != term {
            self.report(host, i);
        } else if replica.has_moved(host.core.map_for_slots().epoch, host.core.cluster_version()) {
            self.ready.insert(i);
        }
        let machine = &host.replicas[i].machine;
        if machine.unreclaimed_keys() > 0 && self.reclaiming.insert(i) {
            self.reclaim_at = Some(Time(0));
        }
    }

    /// Schedules a decision for a group whose arriving slots wait for memory, if it has got more.
    #[inline]
    pub(crate) fn note_room_for_slots(&mut self, host: &mut Host, i: usize) {
        let replica = &mut host.replicas[i];
        if replica.take_more_for_slots() && replica.moves.gaining.lacking().is_some() {
            self.ready.insert(i);
        }
    }

    /// Adds the memory that the exports of slots hold to `costs`.
    pub(crate) fn measure_exports(&mut self, host: &mut Host, now: Time, costs: &mut Vec<Cost>) {
        self.exporting.retain(|&i| {
            let replica = &mut host.replicas[i];
            replica.moves.giving.measure(now, &replica.machine, costs);
            replica.moves.giving.has_exports()
        });
    }

    /// The keys of dropped slots and discarded states whose memory is not freed yet.
    pub(crate) fn unreclaimed_keys(&self, host: &Host) -> u64 {
        let reclaiming = self.reclaiming.iter();
        let dropped = reclaiming.map(|&i| host.replicas[i].machine.unreclaimed_keys() as u64);
        dropped.sum::<u64>() + host.core.remains.keys() as u64
    }

    /// Frees the memory of dropped slots and discarded states, as much as one turn may.
    pub(crate) fn reclaim(&mut self, host: &mut Host, now: Time) {
        host.core.reclaim(now);
        if self.reclaim_at.is_none_or(|at| at > now) {
            return;
        }
        let mut more = false;
        let replicas = &mut host.replicas;
        self.reclaiming.retain(|&i| {
            let machine = &mut replicas[i].machine;
            more |= machine.reclaim(TURN_KEYS);
            machine.unreclaimed_keys() > 0
        });
        let held = !self.reclaiming.is_empty();
        self.reclaim_at = held.then_some(if more { Time(0) } else { now + HELD_FOR });
    }

    /// Handles a message of `length` bytes for the replica at `i`, which is not of group 0. Returns
    /// the bytes of the resulting messages and orders.
    pub(crate) fn group_told(
        &mut self,
        host: &mut Host,
        now: Time,
        i: usize,
        origin: Option<Origin>,
        message: Message<'_>,
        length: usize,
    ) -> usize {
        let crowded = host.is_crowded(length);
        // A piece may be of a newer version, which this node heard of in the same batch. The group
        // must raise itself first.
        let is_outdated = host.replicas[i].machine.version() < host.core.version_wanted();
        if (crowded || is_outdated) && matches!(message, Message::PieceSent { .. }) {
            return 0;
        }
        match message {
            Message::DiskFull { node } => host.replicas[i].note_full(node, now),
            Message::DiskHasRoom { node } => _ = host.replicas[i].moves.full.remove(&node),
            message => {
                let resources = self.resources(host, now, i);
                let effects = host.replicas[i].moves_told(message, resources, now);
                let bytes = effects.bytes();
                self.carry_out(host, now, i, origin, effects);
                return bytes;
            }
        }
        0
    }

    /// The room and settings for the moves of the replica at `i`.
    fn resources(&self, host: &Host, now: Time, i: usize) -> Resources {
        let (config, persistence) = (&host.core.config, &host.core.persistence);
        let disk_full = persistence.is_full() || host.replicas[i].has_full_majority(Micros(0), now);
        let disk_full = disk_full && !is_planted(PlantedBug::FreezesForFullDisk);
        let segment = if disk_full { 0 } else { persistence.log().segment_bytes() };
        let mut room = Room::new(host.replicas[i].room_on_loan(&host.core.map), segment);
        let promised = self.promising.iter().flat_map(|&i| host.replicas[i].promised());
        promised.for_each(|bytes| room.keep(bytes));
        let time = host.replicas[i].time.read(now);
        let (map_epoch, in_force) = (host.core.map_for_slots().epoch, host.core.cluster_version());
        let is_hurried = host.core.is_hurried();
        Resources {
            room,
            disk_full,
            is_hurried,
            piece_bytes: config.piece_bytes.min(config.entry_bytes_max()),
            time,
            map_epoch,
            in_force,
        }
    }

    /// Carries out a leader's decision. `origin`: where the message came from that it answers, if
    /// any.
    fn carry_out(
        &mut self,
        host: &mut Host,
        now: Time,
        i: usize,
        origin: Option<Origin>,
        effects: MoveEffects,
    ) {
        if host.replicas[i].promised().any(|bytes| bytes > 0) {
            self.promising.insert(i);
        } else {
            self.promising.remove(&i);
        }
        let replica = &mut host.replicas[i];
        let (promised, lacking) = (replica.promised().sum(), replica.moves.gaining.lacking());
        replica.reserve_for_slots(&mut host.core, now, promised, lacking);
        self.note_room_for_slots(host, i);
        if host.replicas[i].moves.giving.has_exports() {
            self.exporting.insert(i);
        }
        let MoveEffects { messages, orders, inquiries, wake_at } = effects;
        for (frame, promised) in orders {
            host.order_frame(i, &frame, promised);
        }
        let sender = host.replicas[i].group;
        for LeaderMessage { to, frame, again } in messages {
            let by = match origin.filter(|origin| origin.sender == to) {
                Some(origin) => By::Node(origin.node),
                None if again => By::Any,
                None => By::Usual,
            };
            self.send_to_leader(host, now, sender, to, by, frame);
        }
        for group in inquiries {
            host.core.inquire(group);
        }
        let moves = &mut host.replicas[i].moves;
        if let Some(at) = wake_at
            && moves.due.is_none_or(|due| at < due)
        {
            assert!(at > now, "movements of a group: {at:?} is not after {now:?}");
            if let Some(due) = moves.due.replace(at) {
                self.due.remove(&(due, i));
            }
            self.due.insert((at, i));
        }
    }

    /// Asks the shard master to record a manual change of `group` in the map. The message may be
    /// lost.
    pub(crate) fn tell_done_by_hand(
        &mut self,
        host: &mut Host,
        now: Time,
        group: GroupId,
        command: &Command,
    ) {
        let (command, mut frame) = (encode_command(command), Vec::new());
        Message::DoneByHand { command: &command }.encode(&mut frame);
        self.send_to_leader(host, now, group, META, By::Usual, AlignedBuf::copy_of(&frame));
    }
}

/// Drops the export of a slot, whose arrival then begins anew.
pub(crate) fn drop_export(host: &mut Host, group: GroupId, slot: Slot) {
    if let Some(i) = host.position(group) {
        host.replicas[i].moves.giving.drop_costly(slot);
    }
}
