//! The records of blocked clients (`commands/blocking`), and the tokens by which the host wakes them.

use sunstar_base::{Index, Slot};
use sunstar_rdb::StreamId;
use sunstar_store::encoding::{Reader, UnexpectedEnd};
use sunstar_store::slots::SlotTables;
use sunstar_store::table::Name;
use sunstar_store::table::records::WAITER_PREFIX;

use super::presence::Sighting;

/// A blocked client that still waits, or has yet to fetch its reply. Times are milliseconds on its slot's clock.
#[derive(Clone, Default)]
pub(crate) struct Waiter {
    pub(crate) deadline: u64,
    /// The blocked client is served only until `lease_end`. `leader_term` names the group and Raft term that set it.
    pub(crate) lease_end: u64,
    pub(crate) leader_term: u64,
    /// The client that has last renewed the wait, and in which entry. `None` before cluster version 10.
    pub(crate) renewal: Option<Sighting>,
    /// The IDs of the wait queues that the waiter is in; empty once it is served.
    pub(crate) queue_ids: Vec<u64>,
    /// For a blocked `XREAD`, the ID to read after in each stream, with `$` resolved when the client began to wait.
    pub(crate) xread_after_ids: Vec<StreamId>,
    /// The encoded data with which another client's transaction can also pop for this client. Empty if not requested.
    pub(crate) encoded_join_txn_request: Vec<u8>,
    pub(crate) call: Vec<u8>,
    /// The waiter's reply. Empty until it is served.
    pub(crate) reply: Vec<u8>,
    /// The key that the element was popped from, kept to undo the pop. `None` if the cluster version cannot undo it.
    pub(crate) popped_key_state: Option<PoppedKeyState>,
}

/// The state of the key that a waiter popped from: enough to push its elements back.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PoppedKeyState {
    /// The ID of the queue of clients blocked on the key. `expiry_before_pop` below is the key's expiry time before the pop.
    pub(crate) queue_id: u64,
    pub(crate) expiry_before_pop: u64,
    pub(crate) pop_order: PopOrder,
}

/// When an element was popped for a blocked client, as a sort key: time, log index and position in the log entry.
pub(crate) type PopOrder = [u64; 3];

/// The flag, stored in a waiter record's command length, that a [`PoppedKeyState`] follows.
const POPPED_KEY_STATE_FLAG: u64 = 1 << 63;

/// A flag bit in the stored length of a blocked client's command. If it is set, a length-prefixed `encoded_join_txn_request` comes
/// before the command.
const JOIN_TXN_REQUEST_FLAG: u64 = 1 << 62;

/// The flag, in the same length, that a waiter's `renewal` follows.
const RENEWAL_FLAG: u64 = 1 << 61;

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
    Name::of_internal_record(name).hash()
}

impl Waiter {
    pub(crate) fn find(tables: &SlotTables, slot: Slot, name: &[u8]) -> Option<Self> {
        Self::decode(&tables.live_entry(slot, Name::of_internal_record(name))?.as_string()?.bytes())
            .ok()
    }

    pub(crate) const fn has_joined_txn(&self) -> bool {
        !self.encoded_join_txn_request.is_empty()
    }

    /// Returns whether the waiter, whose record is in `slot`, may be served now.
    pub(crate) fn has_valid_lease(&self, tables: &SlotTables, slot: Slot) -> bool {
        tables.now_ms(slot) < self.lease_end
            && self.leader_term == tables.log_context().group_and_term_id
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let lengths = [self.queue_ids.len(), self.xread_after_ids.len(), self.call.len()];
        let [queues, positions, call] = lengths.map(|count| count as u64);
        let join_request = &self.encoded_join_txn_request;
        let join_len = self.has_joined_txn().then_some(join_request.len() as u64);
        let call = call
            | self.popped_key_state.map_or(0, |_| POPPED_KEY_STATE_FLAG)
            | self.renewal.map_or(0, |_| RENEWAL_FLAG)
            | join_len.map_or(0, |_| JOIN_TXN_REQUEST_FLAG);
        let head = [self.deadline, self.lease_end, self.leader_term, queues, positions, call];
        let source = self.popped_key_state.map(|popped| {
            let [time, index, position] = popped.pop_order;
            [popped.queue_id, popped.expiry_before_pop, time, index, position]
        });
        let renewal = self.renewal.map(|it| [it.client, it.index.0]);
        let words = head.iter().chain(source.iter().flatten()).chain(renewal.iter().flatten());
        let words = words.chain(&self.queue_ids);
        let words = words.flat_map(|word| word.to_le_bytes());
        let words = words.chain(self.xread_after_ids.iter().flat_map(|id| id.to_bytes()));
        let words = words.chain(join_len.into_iter().flat_map(u64::to_le_bytes));
        [&words.collect::<Vec<_>>()[..], join_request, &self.call, &self.reply].concat()
    }

    fn decode(bytes: &[u8]) -> Result<Self, UnexpectedEnd> {
        let mut reader = Reader(bytes);
        let (deadline, lease_end, leader_term) = (reader.u64()?, reader.u64()?, reader.u64()?);
        let (queue_ids, xread_after_ids, command) = (reader.u64()?, reader.u64()?, reader.u64()?);
        let mut popped_key_state = None;
        if command & POPPED_KEY_STATE_FLAG != 0 {
            let (queue_id, expiry_before_pop) = (reader.u64()?, reader.u64()?);
            let pop_order = [reader.u64()?, reader.u64()?, reader.u64()?];
            popped_key_state = Some(PoppedKeyState { queue_id, expiry_before_pop, pop_order });
        }
        let mut renewal = None;
        if command & RENEWAL_FLAG != 0 {
            renewal = Some(Sighting { client: reader.u64()?, index: Index(reader.u64()?) });
        }
        let queue_ids = (0..queue_ids).map(|_| reader.u64()).collect::<Result<_, _>>()?;
        let xread_after_ids =
            (0..xread_after_ids).map(|_| reader.take(16).map(StreamId::from_bytes));
        let xread_after_ids = xread_after_ids.collect::<Result<_, _>>()?;
        let join_len = if command & JOIN_TXN_REQUEST_FLAG == 0 { 0 } else { reader.u64()? };
        let mut take = |length| -> Result<_, UnexpectedEnd> {
            Ok(reader.take(usize::try_from(length).map_err(|_| UnexpectedEnd)?)?.to_vec())
        };
        Ok(Self {
            deadline,
            lease_end,
            leader_term,
            renewal,
            queue_ids,
            xread_after_ids,
            encoded_join_txn_request: take(join_len)?,
            call: take(command & !(POPPED_KEY_STATE_FLAG | JOIN_TXN_REQUEST_FLAG | RENEWAL_FLAG))?,
            reply: reader.0.to_vec(),
            popped_key_state,
        })
    }
}
