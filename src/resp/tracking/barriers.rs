//! Lets a caching client read its own writes.
//!
//! A write's outcome comes from its leader. Its invalidations come from this node's replica, which may apply it later, and
//! on another core. So after a burst with writes the connection waits at a barrier:
//!
//! 1. Its transactions finish in all their groups.
//! 2. This node's replica of each written group answers a linearizable read, and so has applied the writes.
//! 3. The replica's core echoes a message, which travels behind the changes that it has sent.
//! 4. The turn ends, and the tracker tells those changes.
//!
//! No command is looked into, so only keys that did change are named, declared or not. A group of which this node hears
//! nothing is skipped, since clients keep no copies of its keys. If a step fails or is slow, the client drops all copies.

use std::collections::{BTreeMap, VecDeque};

use sunstar_base::{AlignedBuf, ConnectionId, GroupId, Micros, Time};
use sunstar_placement::ShardMap;
use sunstar_wire::client::{Outcome, ReplyHead, RequestBuilder};

use super::tracker::Tracker;
use crate::connection::Connection;
use crate::context::{Content, Context};

/// How long replies wait for a replica that lags.
const WAIT_MAX: Micros = Micros::from_secs(1);

/// The key that a barrier reads. Any will do: a replica catches up before it checks whether the key is its own.
const KEY: &[u8] = b"sunstar:barrier";

/// The barriers of one core's connections.
#[derive(Debug, Default)]
pub(crate) struct Barriers {
    /// Whether the driver takes reads to this node's replicas.
    pub(crate) is_enabled: bool,
    /// The open barriers by number, which is also the order of their deadlines.
    open: BTreeMap<u64, Barrier>,
    begun: u64,
    /// Reads to be sent, each with its barrier's number.
    reads: VecDeque<(u64, GroupId)>,
    /// A barrier's number for each of its groups whose changes have arrived in this turn.
    heard: Vec<u64>,
    /// The numbers of the barriers whose connections may go on.
    over: Vec<u64>,
}

#[derive(Debug)]
struct Barrier {
    connection: ConnectionId,
    deadline: Time,
    /// How many groups' changes have not arrived yet; `None` until the reads are sent.
    awaited: Option<usize>,
}

impl Barriers {
    pub(crate) fn is_busy(&self) -> bool {
        !self.open.is_empty()
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.open.first_key_value().map(|(_, barrier)| barrier.deadline)
    }

    /// Begins or ends one barrier, if that is due. Call it only after the tracker has sent all due invalidations.
    #[inline]
    pub(crate) fn maybe_advance(&mut self, cx: &mut Context, tracker: &Tracker) -> bool {
        if let Some(connection) = cx.outbox.at_barrier.pop() {
            self.begin(cx, tracker, connection);
        } else if let Some(number) = self.over.pop() {
            self.end(cx, number);
        } else {
            return false;
        }
        true
    }

    /// Gives a waiting connection its barrier, and asks the replicas once its transactions have finished.
    fn begin(&mut self, cx: &mut Context, tracker: &Tracker, connection: ConnectionId) {
        let state = cx.connections.get_mut(connection).filter(|it| it.is_at_barrier());
        let Some(writes) = state.and_then(Connection::own_writes) else { return };
        let number = *writes.barrier.get_or_insert_with(|| {
            self.begun += 1;
            self.begun
        });
        let new = Barrier { connection, deadline: cx.now + WAIT_MAX, awaited: None };
        let barrier = self.open.entry(number).or_insert(new);
        if barrier.awaited.is_some() || !writes.unfinished.is_empty() {
            return;
        }
        writes.groups.retain(|&group| self.is_enabled && tracker.hears(group));
        barrier.awaited = Some(writes.groups.len());
        self.reads.extend(writes.groups.iter().map(|&group| (number, group)));
        self.over.extend(writes.groups.is_empty().then_some(number));
    }

    fn end(&mut self, cx: &mut Context, number: u64) {
        let Some(Barrier { connection, awaited, .. }) = self.open.remove(&number) else { return };
        let Some(state) = cx.connections.get_mut(connection) else { return };
        let Some(writes) = state.own_writes().filter(|it| it.barrier == Some(number)) else {
            return;
        };
        writes.is_in_doubt |= awaited != Some(0);
        state.leave_barrier();
        cx.proceed(connection);
    }

    pub(crate) fn has_reads(&self) -> bool {
        !self.reads.is_empty()
    }

    /// The next read of a barrier, as a frame for this core's reactor.
    pub(crate) fn take_read(&mut self) -> Option<AlignedBuf> {
        let (number, group) = self.reads.pop_front()?;
        let (mut builder, mut frame) = (RequestBuilder::new(), Vec::new());
        builder.push_get(KEY);
        builder.encode_read(number, group, &mut frame);
        Some(AlignedBuf::copy_of(&frame))
    }

    /// Takes a replica's answer to a barrier's read.
    pub(crate) fn answered(&mut self, cx: &mut Context, head: &ReplyHead) {
        let core = ShardMap::home_core(head.group, cx.settings.smp).0;
        if head.outcome != Outcome::Ok {
            self.over.push(head.request);
        } else if core == cx.settings.core {
            self.caught_up(head.request);
        } else {
            cx.send_to(core, Content::Barrier(head.request));
        }
    }

    /// Notes that this core will have one more group's changes for a barrier by the end of this turn.
    pub(crate) fn caught_up(&mut self, number: u64) {
        self.heard.push(number);
    }

    pub(crate) fn end_turn(&mut self) {
        while let Some(number) = self.heard.pop() {
            if let Some(Barrier { awaited: Some(awaited), .. }) = self.open.get_mut(&number) {
                *awaited -= 1;
                self.over.extend((*awaited == 0).then_some(number));
            }
        }
    }

    pub(crate) fn tick(&mut self, now: Time) {
        let late = self.open.iter().take_while(|(_, barrier)| barrier.deadline <= now);
        self.over.extend(late.map(|(number, _)| number));
    }
}
