//! Memory's part of a turn: passes messages on, and serves those who wait for room.

use sunstar_base::{Micros, NodeId, Term, Time};
use sunstar_wire::peer::{PeerBody, RoomMessage};

use super::bank::Lack;
use crate::Reactor;
use crate::core::Core;
use crate::replica::Replica;

/// How often unused reservations are asked for while something waits for them.
const RECLAIM_EVERY: Micros = Micros::from_millis(20);

impl Reactor {
    /// Another member of a group says something about room.
    pub(crate) fn room_message(
        &mut self,
        now: Time,
        i: usize,
        from: (NodeId, Term),
        message: RoomMessage,
    ) {
        self.touch(i);
        if !self.replicas[i].lanes.is_stateless() {
            self.replicas[i].hear_of_room(&mut self.core, now, from, message);
        }
    }

    /// Goes on with what waits for memory or for time. Runs before anything is proposed.
    #[inline]
    pub(crate) fn review_memory(&mut self, now: Time) {
        let memory = &mut self.core.memory;
        let is_due = memory.alarms.first().is_some_and(|&(at, _)| at <= now);
        if std::mem::take(&mut memory.share.is_news) || is_due {
            self.ring_alarms(now);
            self.serve_waiting(now);
            self.wake_stalled();
        }
    }

    /// Looks at what a replica's entries came to.
    #[inline]
    pub(crate) fn note_memory(&mut self, now: Time, i: usize) {
        let (replica, core) = (&mut self.replicas[i], &mut self.core);
        if replica.room.claims.may_lapse(replica.machine.applied().1) {
            replica.let_claims_lapse(core, now);
        }
        replica.note_growth(core, now);
        replica.note_size(core);
        self.note_room_for_slots(i);
    }

    /// Tells the other cores what they have to know, and has those who wait looked at if room was made.
    #[inline]
    pub(crate) fn settle_memory(&mut self, now: Time) {
        let core = &mut self.core;
        let Lack { needed, stalled, .. } = core.memory.share.lack;
        let has_room = needed > 0 && core.free() > 0 || stalled > 0 && core.spare() >= stalled;
        core.memory.share.is_news |= has_room;
        core.review_share(now);
        core.memory.share.take(&mut self.forwards);
    }

    fn ring_alarms(&mut self, now: Time) {
        let alarms = &mut self.core.memory.alarms;
        let due = std::iter::from_fn(|| {
            alarms.first().filter(|&&(at, _)| at <= now)?;
            alarms.pop_first()
        });
        for (_, group) in due.collect::<Vec<_>>() {
            let Some(i) = self.position(group) else { continue };
            self.touch(i).room.alarm = None;
            let (replica, core) = (&mut self.replicas[i], &mut self.core);
            replica.let_claims_lapse(core, now);
            replica.review_asking(core, now);
            replica.review_stall(core, now);
        }
    }

    /// Answers claims in the order in which they came, and takes back for them what others do not use.
    fn serve_waiting(&mut self, now: Time) {
        let mut lack = Lack::default();
        let mut still = Vec::new();
        for group in std::mem::take(&mut self.core.memory.waiting) {
            let Some(i) = self.position(group) else { continue };
            self.touch(i);
            if self.replicas[i].answer_claims(&mut self.core, now, lack.needed == 0, &mut lack) {
                still.push(group);
            }
        }
        let core = &mut self.core;
        core.memory.waiting = still;
        core.memory.share.lack = lack;
        if core.is_squeezed() {
            self.reclaim_room(now);
        }
    }

    fn reclaim_room(&mut self, now: Time) {
        let memory = &mut self.core.memory;
        if now >= memory.reclaim_at {
            memory.reclaim_at = now + RECLAIM_EVERY;
            for i in 0..self.replicas.len() {
                if self.replicas[i].counted.reserved > 0 {
                    self.touch(i);
                    self.replicas[i].reclaim_room(&mut self.core, now);
                }
            }
        }
        // Requests may be lost or come at a bad moment.
        let (at, core) = (self.core.memory.reclaim_at, &mut self.core);
        if let Some(replica) = self.replicas.iter_mut().find(|it| it.counted.reserved > 0) {
            replica.room.wake(&mut core.memory, replica.group, at);
        }
    }

    /// Has the replicas try again whose entries wait for room.
    fn wake_stalled(&mut self) {
        let mut least = None::<u64>;
        for group in self.core.memory.stalled.clone() {
            let i = self.position(group);
            let Some((i, growth)) = i.and_then(|i| Some((i, self.replicas[i].stalled_growth()?)))
            else {
                self.core.memory.stalled.remove(&group);
                continue;
            };
            least = Some(least.map_or(growth, |least| least.min(growth)));
            self.touch(i);
            self.merges.look_at(group);
        }
        self.core.memory.share.lack.stalled = least.unwrap_or(0);
    }
}

impl Replica {
    /// Says something to a member, which may be this one.
    pub(super) fn say_of_room(
        &mut self,
        core: &mut Core,
        now: Time,
        to: NodeId,
        said: RoomMessage,
    ) {
        let term = self.raft.term();
        if to == core.config.node {
            self.hear_of_room(core, now, (to, term), said);
        } else {
            core.peers.send_body(to, self.group, term, &PeerBody::Room(said));
        }
    }

    fn hear_of_room(
        &mut self,
        core: &mut Core,
        now: Time,
        from: (NodeId, Term),
        said: RoomMessage,
    ) {
        match said {
            RoomMessage::Ask(ask) => self.take_ask(core, now, from, ask),
            RoomMessage::Offer(offer) => self.take_offer(core, now, from.0, offer),
            RoomMessage::Reclaim => self.give_room_back(core, now),
            RoomMessage::Stalled { bytes } => self.help_stalled(core, now, from.0, bytes),
        }
    }
}
