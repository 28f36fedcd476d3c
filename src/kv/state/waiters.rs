//! The records of blocked clients (`commands/blocking`), and the tokens by which the host wakes them.

use sunstar_base::Slot;
use sunstar_rdb::StreamId;
use sunstar_store::encoding::{Reader, UnexpectedEnd};
use sunstar_store::slots::SlotTables;
use sunstar_store::table::Name;
use sunstar_store::table::records::WAITER_PREFIX;

/// A blocked client that waits, or has been served and has not collected its reply. Times are the slot's, in milliseconds.
#[derive(Default)]
pub(crate) struct Waiter {
    pub(crate) deadline: u64,
    /// The time until which the blocked client may be served, and the group and Raft term that granted this lease.
    pub(crate) lease_end: u64,
    pub(crate) leader_term: u64,
    /// The IDs of the wait queues that the waiter is in; empty once it is served.
    pub(crate) queues: Vec<u64>,
    /// The IDs after which `XREAD` reads its streams. They keep what `$` meant when the wait began.
    pub(crate) stream_ids: Vec<StreamId>,
    /// The encoded request of a blocked client to have its pop run in another client's transaction; otherwise empty.
    pub(crate) txn_join_info: Vec<u8>,
    pub(crate) call: Vec<u8>,
    /// The waiter's reply. Empty until it is served.
    pub(crate) reply: Vec<u8>,
    /// The key that the waiter was served from, if the cluster version can push elements back.
    pub(crate) popped_from: Option<PoppedKeyState>,
}

/// The state of the key that a waiter popped from: enough to push its elements back.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PoppedKeyState {
    /// The ID of the key's wait queue, and the key's expiry before the pop.
    pub(crate) queue_id: u64,
    pub(crate) expiry: u64,
    pub(crate) pop_order: PopOrder,
}

/// Orders the pops for a slot's blocked clients: by the slot's time, log index, and position in the log entry.
pub(crate) type PopOrder = [u64; 3];

/// The flag, stored in a waiter record's command length, that a [`PoppedKeyState`] follows.
const HAS_POPPED_KEY_STATE: u64 = 1 << 63;

/// The flag, stored in a waiter record's command length, that a length-prefixed `txn_join_info` precedes the command.
const HAS_TXN_JOIN_INFO: u64 = 1 << 62;

/// A wait queue that is paused because its key is reserved for its first waiter.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PausedWaitQueue {
    pub(crate) queue_id: u64,
    pub(crate) database: u8,
    pub(crate) key: Vec<u8>,
}

pub(crate) fn waiter_record_name(id: &[u8]) -> Vec<u8> {
    [&[WAITER_PREFIX], id].concat()
}

pub(crate) fn wakeup_token(name: &[u8]) -> u64 {
    Name::of_record(name).hash()
}

impl Waiter {
    pub(crate) fn find(tables: &SlotTables, slot: Slot, name: &[u8]) -> Option<Self> {
        Self::decode(&tables.live_entry(slot, Name::of_record(name))?.text()?.bytes()).ok()
    }

    pub(crate) const fn has_joined_transaction(&self) -> bool {
        !self.txn_join_info.is_empty()
    }

    /// Returns whether the waiter, whose record is in `slot`, may be served now.
    pub(crate) fn has_lease(&self, tables: &SlotTables, slot: Slot) -> bool {
        tables.now_ms(slot) < self.lease_end && self.leader_term == tables.context().leader_term_id
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let [queues, positions, call] =
            [self.queues.len(), self.stream_ids.len(), self.call.len()].map(|count| count as u64);
        let join_len = (!self.txn_join_info.is_empty()).then_some(self.txn_join_info.len() as u64);
        let call = call
            | self.popped_from.map_or(0, |_| HAS_POPPED_KEY_STATE)
            | join_len.map_or(0, |_| HAS_TXN_JOIN_INFO);
        let head = [self.deadline, self.lease_end, self.leader_term, queues, positions, call];
        let source =
            self.popped_from.map(|PoppedKeyState { queue_id, expiry, pop_order: [a, b, c] }| {
                [queue_id, expiry, a, b, c]
            });
        let words = head.iter().chain(source.iter().flatten()).chain(&self.queues);
        let words = words.flat_map(|word| word.to_le_bytes());
        let words = words.chain(self.stream_ids.iter().flat_map(|id| id.to_bytes()));
        let words = words.chain(join_len.into_iter().flat_map(u64::to_le_bytes));
        [&words.collect::<Vec<_>>()[..], &self.txn_join_info, &self.call, &self.reply].concat()
    }

    fn decode(bytes: &[u8]) -> Result<Self, UnexpectedEnd> {
        let mut reader = Reader(bytes);
        let (deadline, lease_end, leader_term) = (reader.u64()?, reader.u64()?, reader.u64()?);
        let (queues, stream_ids, call) = (reader.u64()?, reader.u64()?, reader.u64()?);
        let mut popped_from = None;
        if call & HAS_POPPED_KEY_STATE != 0 {
            let (queue_id, expiry) = (reader.u64()?, reader.u64()?);
            let pop_order = [reader.u64()?, reader.u64()?, reader.u64()?];
            popped_from = Some(PoppedKeyState { queue_id, expiry, pop_order });
        }
        let queues = (0..queues).map(|_| reader.u64()).collect::<Result<_, _>>()?;
        let stream_ids = (0..stream_ids).map(|_| reader.take(16).map(StreamId::from_bytes));
        let stream_ids = stream_ids.collect::<Result<_, _>>()?;
        let txn_join_info = if call & HAS_TXN_JOIN_INFO == 0 { 0 } else { reader.u64()? };
        let mut take = |length| -> Result<_, UnexpectedEnd> {
            Ok(reader.take(usize::try_from(length).map_err(|_| UnexpectedEnd)?)?.to_vec())
        };
        let (txn_join_info, call) =
            (take(txn_join_info)?, take(call & !(HAS_POPPED_KEY_STATE | HAS_TXN_JOIN_INFO))?);
        Ok(Self {
            deadline,
            lease_end,
            leader_term,
            queues,
            stream_ids,
            txn_join_info,
            call,
            reply: reader.0.to_vec(),
            popped_from,
        })
    }
}
