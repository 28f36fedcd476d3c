//! Lets a caching client read its own writes.
//!
//! A write's outcome comes from its leader. Its invalidations come from this node's replica, which may apply it later, and
//! on another core. So after a batch with writes the connection waits at a barrier:
//!
//! 1. Its transactions finish in all their groups.
//! 2. This node's replica of each written group answers a linearizable read, and so has applied the writes.
//! 3. The replica's core echoes a message, which travels behind the changes that it has sent.
//! 4. The turn ends, and the tracker sends the invalidations.
//!
//! Commands are not inspected, so exactly the changed keys are invalidated, declared or not. A group whose changes this
//! node does not receive is skipped, since clients keep no copies of its keys. If a step fails or is slow, the client
//! drops all copies.

use std::collections::{BTreeMap, VecDeque};

use sunstar_base::{AlignedBuf, ConnectionId, GroupId, Micros, Time};
use sunstar_placement::ShardMap;
use sunstar_wire::client::{Outcome, ReplyHead, RequestBuilder};
use sunstar_wire::retries::Timeout;

use super::tracker::KeyTracker;
use crate::connection::Connection;
use crate::context::{Context, MessageBody};

/// How long a caching client's replies wait for a lagging local replica to report the client's own writes.
const REPLICA_WAIT_MAX: Micros = Micros::from_secs(1);

/// The dummy key that is read to wait for a replica to catch up. The key need not belong to that group, because the
/// replica checks slot ownership only after it has caught up.
const CATCH_UP_READ_DUMMY_KEY: &[u8] = b"sunstar:barrier";

/// One core's barriers, each of which holds a caching client's replies until its writes' invalidations have arrived.
#[derive(Debug, Default)]
pub(crate) struct InvalidationBarriers {
    /// Whether a `CLIENT TRACKING` client's replies wait for the invalidations that its own writes cause. This works
    /// only if the I/O driver can read this node's replicas.
    pub(crate) is_enabled: bool,
    /// The caching clients that wait for their writes' invalidations, by barrier ID, which is also deadline order.
    pending_by_barrier_id: BTreeMap<u64, Barrier>,
    last_id: u64,
    /// The unsent reads that wait for a local replica to catch up, each as its barrier's ID and the group.
    unsent_catch_up_reads: VecDeque<(u64, GroupId)>,
    /// The IDs of clients' waits for cache invalidations, once for each group whose invalidations arrived this turn.
    caught_up_barriers: Vec<u64>,
    /// The IDs of the finished waits for invalidations (barriers), whose connections may be resumed.
    finished_barrier_ids: Vec<u64>,
}

#[derive(Debug)]
struct Barrier {
    connection: ConnectionId,
    deadline: Time,
    /// How many of the groups that the client wrote to have yet to report their changed keys; `None` until asked.
    groups_left: Option<usize>,
}

impl InvalidationBarriers {
    pub(crate) fn is_busy(&self) -> bool {
        !self.pending_by_barrier_id.is_empty()
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.pending_by_barrier_id.first_key_value().map(|(_, barrier)| barrier.deadline)
    }

    /// Starts or ends one caching client's wait for the invalidations of its own writes, if that is due. Call it only
    /// after the tracker has sent all due invalidations.
    #[inline]
    pub(crate) fn maybe_advance(&mut self, cx: &mut Context, tracker: &KeyTracker) -> bool {
        if let Some(connection) = cx.outbox.awaiting_invalidations.pop() {
            self.begin(cx, tracker, connection);
        } else if let Some(number) = self.finished_barrier_ids.pop() {
            self.end(cx, number);
        } else {
            return false;
        }
        true
    }

    /// Makes a `CLIENT TRACKING` client wait for the invalidations that its own writes cause. Once its transactions
    /// have finished, a read from each affected replica confirms that the writes are applied there.
    fn begin(&mut self, cx: &mut Context, tracker: &KeyTracker, connection: ConnectionId) {
        let state = cx.connections.get_mut(connection).filter(|it| it.awaits_invalidations());
        let Some(writes) = state.and_then(Connection::own_writes) else { return };
        let number = *writes.invalidation_barrier_id.get_or_insert_with(|| {
            self.last_id += 1;
            self.last_id
        });
        let new = Barrier { connection, deadline: cx.now + REPLICA_WAIT_MAX, groups_left: None };
        let barrier = self.pending_by_barrier_id.entry(number).or_insert(new);
        if barrier.groups_left.is_some() || !writes.unfinished_jobs.is_empty() {
            return;
        }
        writes.groups.retain(|&group| self.is_enabled && tracker.receives_changes(group));
        barrier.groups_left = Some(writes.groups.len());
        self.unsent_catch_up_reads.extend(writes.groups.iter().map(|&group| (number, group)));
        self.finished_barrier_ids.extend(writes.groups.is_empty().then_some(number));
    }

    fn end(&mut self, cx: &mut Context, number: u64) {
        let Some(barrier) = self.pending_by_barrier_id.remove(&number) else { return };
        let Some(state) = cx.connections.get_mut(barrier.connection) else { return };
        let writes = state.own_writes().filter(|it| it.invalidation_barrier_id == Some(number));
        let Some(writes) = writes else { return };
        writes.must_invalidate_all |= barrier.groups_left != Some(0);
        state.release_held_replies();
        cx.resume_connection(barrier.connection);
    }

    pub(crate) fn has_unsent_reads(&self) -> bool {
        !self.unsent_catch_up_reads.is_empty()
    }

    /// Returns the next dummy read for this core's reactor. Its reply shows that the local replica has caught up.
    pub(crate) fn take_catch_up_read(&mut self) -> Option<AlignedBuf> {
        let (number, group) = self.unsent_catch_up_reads.pop_front()?;
        let (mut builder, mut frame) = (RequestBuilder::new(), Vec::new());
        builder.push_get(CATCH_UP_READ_DUMMY_KEY);
        builder.encode_read(number, group, &mut frame);
        Some(AlignedBuf::copy_of(&frame))
    }

    /// Handles the reply to an internal read, sent to confirm that this node has applied a caching client's writes.
    pub(crate) fn handle_reply(&mut self, cx: &mut Context, head: &ReplyHead) {
        let core = ShardMap::core_of_group(head.group, cx.settings.core_count).0;
        if head.outcome != Outcome::Ok {
            self.finished_barrier_ids.push(head.request);
        } else if core == cx.settings.core {
            self.mark_caught_up(head.request);
        } else {
            cx.send_to_core(core, MessageBody::InvalidationBarrier(head.request));
        }
    }

    /// Records that the wait with ID `number` gets one more group's invalidations by the end of this loop iteration.
    pub(crate) fn mark_caught_up(&mut self, number: u64) {
        self.caught_up_barriers.push(number);
    }

    pub(crate) fn finish_caught_up_barriers(&mut self) {
        while let Some(number) = self.caught_up_barriers.pop() {
            let barrier = self.pending_by_barrier_id.get_mut(&number);
            if let Some(Barrier { groups_left: Some(awaited), .. }) = barrier {
                *awaited -= 1;
                self.finished_barrier_ids.extend((*awaited == 0).then_some(number));
            }
        }
    }

    pub(crate) fn tick(&mut self, now: Time) {
        let late = self.pending_by_barrier_id.iter().take_while(|(_, it)| it.deadline <= now);
        for (&number, _) in late {
            Timeout::Invalidation.count();
            self.finished_barrier_ids.push(number);
        }
    }
}
