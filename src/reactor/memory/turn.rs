//! Memory's part of a turn: passes messages on, and serves the groups that wait for memory.

use sunstar_base::{Micros, NodeId, Term, Time};
use sunstar_wire::peer::{PeerBody, RoomMessage};

use super::surveying::read_ranks;
use crate::core::Core;
use crate::host::Host;
use crate::messages::memory::{Lack, Quota, Report};
use crate::replica::Replica;

/// How often unused reservations are asked back while some group waits for memory.
const RECLAIM_EVERY: Micros = Micros::from_millis(20);

/// Passes another member's message about memory to the replica at `i`.
pub(crate) fn room_message(
    host: &mut Host,
    now: Time,
    i: usize,
    from: NodeId,
    term: Term,
    message: RoomMessage<'_>,
) {
    host.touch(i);
    if !host.replicas[i].lanes.is_stateless() {
        host.replicas[i].hear_of_room(&mut host.core, now, from, term, message);
    }
}

/// Goes on with the requests and stalls that wait for memory or for a timer. Runs before anything
/// is proposed.
#[inline]
pub(crate) fn review_memory(host: &mut Host, now: Time) {
    let memory = &mut host.core.memory;
    let is_due = memory.alarms.first().is_some_and(|&(at, _)| at <= now);
    if std::mem::take(&mut memory.share.is_news) || is_due {
        ring_alarms(host, now);
        serve_waiting(host, now);
        wake_stalled(host);
    }
}

/// Updates a replica's reservations, requests and size after its entries were applied.
#[inline]
pub(crate) fn note_memory(host: &mut Host, now: Time, i: usize) {
    let (replica, core) = (&mut host.replicas[i], &mut host.core);
    if replica.room.reservations.may_lapse(replica.machine.applied().1) {
        replica.let_reservations_lapse(core, now);
    }
    replica.note_use(core, now);
    replica.note_growth(core, now);
    replica.note_size(core);
}

/// At the end of a turn: reports to the other cores if needed, and has waiting groups served if
/// memory was freed.
#[inline]
pub(crate) fn settle_memory(core: &mut Core, now: Time) {
    let Lack { needed, stalled, .. } = core.memory.share.lack;
    let has_room = needed > 0 && core.free() > 0 || stalled > 0 && core.spare() >= stalled;
    core.memory.share.is_news |= has_room;
    core.review_share(now);
    core.note_pressure();
    core.memory.share.take(&mut core.forwards);
}

fn ring_alarms(host: &mut Host, now: Time) {
    let alarms = &mut host.core.memory.alarms;
    let due = std::iter::from_fn(|| {
        alarms.first().filter(|&&(at, _)| at <= now)?;
        alarms.pop_first()
    });
    for (_, group) in due.collect::<Vec<_>>() {
        let Some(i) = host.position(group) else { continue };
        host.touch(i).room.alarm = None;
        let (replica, core) = (&mut host.replicas[i], &mut host.core);
        replica.let_reservations_lapse(core, now);
        replica.review_asking(core, now);
        replica.review_stall(core, now);
    }
}

/// Answers the waiting requests in the order in which they came, and takes back for them what other
/// groups do not use.
fn serve_waiting(host: &mut Host, now: Time) {
    let mut lack = Lack::default();
    let mut still = Vec::new();
    for group in std::mem::take(&mut host.core.memory.waiting) {
        let Some(i) = host.position(group) else { continue };
        host.touch(i);
        if host.replicas[i].answer_requests(&mut host.core, now, lack.needed == 0, &mut lack) {
            still.push(group);
        }
    }
    let core = &mut host.core;
    core.memory.waiting = still;
    core.memory.share.lack = lack;
    if core.is_squeezed() {
        reclaim_room(host, now);
    }
}

fn reclaim_room(host: &mut Host, now: Time) {
    let memory = &mut host.core.memory;
    if now >= memory.reclaim_at {
        memory.reclaim_at = now + RECLAIM_EVERY;
        for i in 0..host.replicas.len() {
            if host.replicas[i].counted.reserved > 0 {
                host.touch(i);
                host.replicas[i].reclaim_room(&mut host.core, now);
            }
        }
    }
    // A request to give memory back may be lost or come at a bad moment, so it is repeated.
    let (at, core) = (host.core.memory.reclaim_at, &mut host.core);
    if let Some(replica) = host.replicas.iter_mut().find(|it| it.counted.reserved > 0) {
        replica.room.wake(&mut core.memory, replica.group, at);
    }
}

/// Has the stalled replicas try again to apply their entries.
fn wake_stalled(host: &mut Host) {
    let mut least = None::<u64>;
    for group in host.core.memory.stalled.clone() {
        let i = host.position(group);
        let Some((i, growth)) = i.and_then(|i| Some((i, host.replicas[i].stalled_growth()?)))
        else {
            host.core.memory.stalled.remove(&group);
            continue;
        };
        least = Some(least.map_or(growth, |least| least.min(growth)));
        host.touch(i);
        host.merges.look_at(group);
    }
    host.core.memory.share.lack.stalled = least.unwrap_or(0);
}

impl Replica {
    /// Sends a message about memory to a member, which may be this node.
    pub(super) fn say_of_room(
        &mut self,
        core: &mut Core,
        now: Time,
        to: NodeId,
        said: RoomMessage<'_>,
    ) {
        let term = self.raft.term();
        if to == core.config.node {
            self.hear_of_room(core, now, to, term, said);
        } else {
            core.peers.send_body(to, self.group, term, &PeerBody::Room(said));
        }
    }

    fn hear_of_room(
        &mut self,
        core: &mut Core,
        now: Time,
        from: NodeId,
        term: Term,
        said: RoomMessage<'_>,
    ) {
        match said {
            RoomMessage::Ask(ask) => self.take_ask(core, now, from, term, ask),
            RoomMessage::Offer(offer) => self.take_offer(core, now, from, offer),
            RoomMessage::Reclaim => self.give_room_back(core, now),
            RoomMessage::Stalled { bytes } => self.help_stalled(core, now, from, bytes),
            RoomMessage::Shrink { bytes } => self.shrink_to(core, now, bytes),
            RoomMessage::Survey { number } => self.answer_survey(core, now, from, number),
            RoomMessage::Report { number, data, unsure, evictable, spared, ranks } => {
                let (group, ranks) = (self.group, read_ranks(ranks));
                core.take_report(
                    now,
                    number,
                    Report { group, data, unsure, evictable, spared, ranks },
                );
            }
            RoomMessage::Evict { bytes, data, rank_min } => {
                self.take_quota(core, now, Quota { group: self.group, bytes, data, rank_min });
            }
        }
    }
}
