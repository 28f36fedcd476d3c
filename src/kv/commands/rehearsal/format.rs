//! The wire format of the `ASK`, `PREPARE` and `COMMIT` requests and their responses.

use sunstar_base::Slot;
use sunstar_base::call::push_argument;
use sunstar_store::collection::ValueDiffCursor;
use sunstar_store::encoding::content_hash;
use sunstar_store::slots::SlotTables;
use sunstar_store::table::{Entry, entry_cost};
use sunstar_txn::encoding::{take, take_argument, take_word};

use crate::calls::Outcome;
use crate::calls::failure::{limit_error, owned_error};
use crate::commands::cross::prepared::ExecutionContext;

/// A gateway's queries about a slot's committed keys. `FETCH key bytes` and `CHECK key` return a [`KeySummary`].
pub(super) const QUERY_FETCH_KEY: &[u8] = b"FETCH";
pub(super) const QUERY_CHECK_KEY: &[u8] = b"CHECK";
pub(super) const QUERY_CHECK_WATCH: &[u8] = b"WATCHED";
pub(super) const QUERY_CACHED_REPLY: &[u8] = b"RECALL";

/// Queries without replies that fill the temporary key copies on which a slot runs an uncommitted transaction.
pub(super) const QUERY_LOAD_KEY: &[u8] = b"LOAD";
pub(super) const QUERY_LOAD_UPLOADED_VALUE: &[u8] = b"STAGED";
pub(super) const QUERY_REPLAY_WRITES: &[u8] = b"REPLAY";

/// The names of the queries that run on temporary key copies, and so see the transaction's uncommitted writes.
pub(super) const QUERY_RUN_COMMAND: &[u8] = b"RUN";
pub(super) const QUERY_RUN_WITHOUT_SLOT_CHECK: &[u8] = b"ASIDE";
pub(super) const QUERY_DESCRIBE_KEY: &[u8] = b"DESCRIBE";
pub(super) const QUERY_VALUE_PIECE: &[u8] = b"PART";
pub(super) const QUERY_LIST_KEYS: &[u8] = b"LIST";

/// The tag of a `PREPARE` request that carries a rehearsal's reads and writes. An empty request only takes locks.
pub(super) const PREPARE_PLAN_TAG: &[u8] = b"PLAN";
pub(super) const PREPARE_PIECE_TAG: &[u8] = b"PUT";

/// The internal command that stores the reply of an exactly-once (`ONCE`) transaction at its commit, for retries.
pub(super) const CACHE_REPLY_COMMAND: &[u8] = b"REMEMBER";

/// The approximate size in bytes of each piece in which a large value is transferred.
pub(super) const VALUE_PIECE_BYTES: usize = 512 << 10;

pub(super) type Response = Outcome<Vec<u8>>;

/// The header of an `ASK` request, by which a gateway reads a slot's keys to run a cross-group transaction.
#[derive(Clone, Copy)]
pub(super) struct QueryHeader {
    pub(super) execution_context: ExecutionContext,
    /// The ID of the temporary key copies that the slot keeps for this transaction. `earlier_requests` is the number of
    /// earlier requests that used them.
    pub(super) scratch_copy_id: u64,
    pub(super) earlier_requests: u32,
    /// Whether the group must keep its temporary copies of the transaction's keys for a later request.
    pub(super) keeps_scratch_copy: bool,
    /// Whether the encoded queries were too long for one request, and continue in the next.
    pub(super) has_more: bool,
}

/// The header of a slot's response to a gateway that reads its keys to rehearse a cross-group transaction.
#[derive(Clone, Copy)]
pub(super) struct QueryResponseHeader {
    pub(super) unix_ms: u64,
    /// The offset from the slot's log time to wall-clock time, in milliseconds.
    pub(super) wall_offset_ms: i64,
    /// The group's instruction limit per call, and the instructions that the queries have used.
    pub(super) work_max: u64,
    pub(super) work_used: u64,
    /// The most bytes that a call's reply may have in this group.
    pub(super) reply_max: u64,
}

/// A slot's summary of one key across all databases: hash, size, expiry window and optionally the values.
pub(super) struct KeySummary {
    pub(super) state_hash: u64,
    /// A hash that changes whenever a key of the slot is removed. It differs between replicas.
    pub(super) slot_key_deletions_hash: u64,
    /// The time interval, by the clock of the key's slot, in which neither the key nor any of its fields expires.
    pub(super) expiry_free_interval: [u64; 2],
    pub(super) size: u64,
    /// Each slot has its own expiry clock. This is how far the key's slot is ahead of the queried slot, in milliseconds.
    pub(super) slot_clock_skew_ms: i64,
    pub(super) db_mask: u16,
    /// The key's whole values by database, if they fit the requested size.
    pub(super) values_by_database: Vec<(u8, ValuePiece)>,
}

/// A whole value, or one piece of a large value, as sent between a slot and the gateway.
pub(super) struct ValuePiece {
    pub(super) expiry: u64,
    /// The flags that identify the piece's encoding.
    pub(super) flags: u8,
    pub(super) is_last: bool,
    pub(super) bytes: Vec<u8>,
}

/// A key's value and expiry, encoded for transfer to the slot of a command's destination key.
#[derive(Default)]
pub(super) struct EncodedValue {
    /// The current time and the value's expiry time, both by the clock of the slot that the value is copied from.
    pub(super) source_time_and_expiry: [u64; 2],
    /// The flags of `value`, `UPLOADED_VALUE_ENCODING` if that is the name of an upload, or nothing for no value.
    pub(super) encoding: Vec<u8>,
    pub(super) value: Vec<u8>,
    pub(super) total_bytes: u64,
    /// Whether the value was too large to be copied to the gateway. It is then not decoded there either.
    pub(super) is_remote: bool,
}

/// Hashes a key's state in all databases. The hash is equal for two states only if the key is unchanged or absent in both.
pub(super) fn key_state_hash(tables: &SlotTables, key: &[u8]) -> u64 {
    sunstar_meter::charge_bytes(40, key.len());
    tables.find_in_dbs(Slot::of_key(key), key).fold(0, |hash, (database, entry)| {
        content_hash::of_words(hash, &[database.into(), entry.content_hash()])
    })
}

/// Hashes a write with its reply. The gateway and the key's slot compare hash sums to check that their results agree.
pub(super) fn digest_of_write(request_digest: u64, reply: &[u8]) -> u64 {
    content_hash::of_bytes(request_digest, reply)
}

pub(super) fn write_response(response: &Response, out: &mut Vec<u8>) {
    let (status, bytes) = match response {
        Ok(reply) => (0, &reply[..]),
        Err(failure) => (1 + u8::from(failure.is_limit_error()), failure.message().as_bytes()),
    };
    out.push(status);
    push_argument(out, bytes);
}

pub(super) fn take_response(bytes: &mut &[u8]) -> Option<Response> {
    let ([status], response) = (take(bytes)?, take_argument(bytes)?);
    let text = || String::from_utf8_lossy(response).into_owned();
    Some(match status {
        0 => Ok(response.to_vec()),
        1 => Err(owned_error(text())),
        _ => Err(limit_error(text())),
    })
}

fn write_u64s<const N: usize>(words: [u64; N], out: &mut Vec<u8>) {
    out.extend(words.into_iter().flat_map(u64::to_le_bytes));
}

fn take_u64s<const N: usize>(bytes: &mut &[u8]) -> Option<[u64; N]> {
    let (words, _) = bytes.split_off(..8 * N)?.as_chunks();
    Some(std::array::from_fn(|at| u64::from_le_bytes(words[at])))
}

impl QueryHeader {
    pub(super) fn encode(self, out: &mut Vec<u8>) {
        self.execution_context.encode(out);
        out.extend(self.scratch_copy_id.to_le_bytes());
        out.extend(self.earlier_requests.to_le_bytes());
        out.push(u8::from(self.keeps_scratch_copy) | u8::from(self.has_more) << 1);
    }

    pub(super) fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let (execution_context, scratch_copy_id) =
            (ExecutionContext::decode(bytes)?, take_word(bytes)?);
        let (earlier_requests, [flags]) = (u32::from_le_bytes(take(bytes)?), take(bytes)?);
        let (keeps_scratch_copy, has_more) = (flags & 1 != 0, flags & 2 != 0);
        Some(Self {
            execution_context,
            scratch_copy_id,
            earlier_requests,
            keeps_scratch_copy,
            has_more,
        })
    }
}

impl QueryResponseHeader {
    pub(super) fn encode(self, out: &mut Vec<u8>) {
        let Self { unix_ms, wall_offset_ms, work_max, work_used, reply_max } = self;
        write_u64s([unix_ms, wall_offset_ms.cast_unsigned(), work_max, work_used, reply_max], out);
    }

    pub(super) fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let [unix_ms, ahead, work_max, work_used, reply_max] = take_u64s(bytes)?;
        Some(Self { unix_ms, wall_offset_ms: ahead.cast_signed(), work_max, work_used, reply_max })
    }
}

impl KeySummary {
    /// Summarizes a key, including its values in all databases if their total size is at most `bytes_max`.
    pub(super) fn new(tables: &SlotTables, queried_slot: Slot, key: &[u8], bytes_max: u64) -> Self {
        let (slot, offsets) = (Slot::of_key(key), tables.offsets());
        let removals = [tables.last_bulk_removal_version(), tables.last_key_removal_version(slot)];
        let rules = tables.log_context().rules;
        let mut all = Self {
            state_hash: key_state_hash(tables, key),
            slot_key_deletions_hash: content_hash::of_counters(rules, removals),
            expiry_free_interval: [0, u64::MAX],
            size: 0,
            slot_clock_skew_ms: offsets.get(slot) - offsets.get(queried_slot),
            db_mask: 0,
            values_by_database: Vec::new(),
        };
        let entries: Vec<_> = tables.find_in_dbs(slot, key).collect();
        for &(database, entry) in &entries {
            let [passed, upcoming] = tables.previous_and_next_expiry(slot, entry);
            let [from, to] = &mut all.expiry_free_interval;
            *from = passed.unwrap_or(0).max(*from);
            *to = upcoming.unwrap_or(u64::MAX).min(*to);
            all.size += entry_cost(entry).bytes_for(rules);
            all.db_mask |= 1 << database;
        }
        if all.size <= bytes_max {
            let first_piece = |entry| ValuePiece::new(entry, ValueDiffCursor::default()).0;
            let parts = entries.iter().map(|&(database, entry)| (database, first_piece(entry)));
            all.values_by_database.extend(parts.filter(|(_, part)| part.is_last));
        }
        all
    }

    pub(super) fn has_value_for_each_db(&self) -> bool {
        self.values_by_database.len() == self.db_mask.count_ones() as usize
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let (mut out, [from, to]) = (Vec::new(), self.expiry_free_interval);
        let offset = self.slot_clock_skew_ms.cast_unsigned();
        let words = [self.state_hash, self.slot_key_deletions_hash, from, to, self.size, offset];
        write_u64s(words, &mut out);
        out.extend(self.db_mask.to_le_bytes());
        for (database, part) in &self.values_by_database {
            out.push(*database);
            part.write(&mut out);
        }
        out
    }

    pub(super) fn decode(mut bytes: &[u8]) -> Option<Self> {
        let bytes = &mut bytes;
        let [state_hash, slot_key_deletions_hash, from, to, size, slot_clock_skew_ms] =
            take_u64s(bytes)?;
        let (db_mask, mut values_by_database) = (u16::from_le_bytes(take(bytes)?), Vec::new());
        while let Some([database]) = take(bytes) {
            values_by_database.push((database, ValuePiece::decode(bytes)?));
        }
        Some(Self {
            state_hash,
            slot_key_deletions_hash,
            expiry_free_interval: [from, to],
            size,
            slot_clock_skew_ms: slot_clock_skew_ms.cast_signed(),
            db_mask,
            values_by_database,
        })
    }
}

impl EncodedValue {
    pub(super) const fn exists(&self) -> bool {
        !self.encoding.is_empty()
    }
}

impl ValuePiece {
    /// Returns the piece of a value at position `at`, and the position of the next piece.
    pub(super) fn new(entry: &Entry, at: ValueDiffCursor) -> (Self, Option<ValueDiffCursor>) {
        let (form, bytes, next) = entry.encode_next_part(None, at, VALUE_PIECE_BYTES);
        let (expiry, flags) = (entry.expiry(), form.flags());
        (Self { expiry, flags, is_last: next.is_none(), bytes: bytes.into_owned() }, next)
    }

    pub(super) fn write(&self, out: &mut Vec<u8>) {
        out.extend(self.expiry.to_le_bytes());
        out.extend([self.flags, self.is_last.into()]);
        push_argument(out, &self.bytes);
    }

    pub(super) fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let (expiry, [flags, is_last]) = (take_word(bytes)?, take(bytes)?);
        Some(Self { expiry, flags, is_last: is_last != 0, bytes: take_argument(bytes)?.to_vec() })
    }
}
