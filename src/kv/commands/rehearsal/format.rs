//! The bodies of `ASK`, `PREPARE` and `COMMIT`, and their receipts.

use sunstar_base::Slot;
use sunstar_base::call::push_argument;
use sunstar_store::collection::Progress;
use sunstar_store::encoding::content_hash;
use sunstar_store::slots::SlotTables;
use sunstar_store::table::{Entry, cost_of};
use sunstar_txn::encoding::{take, take_argument, take_word};

use crate::calls::failure::{Failure, limit, worded};
use crate::commands::cross::prepared::ExecutionContext;

/// Queries about the slot itself. `FETCH key bytes` and `CHECK key` get a [`Description`].
pub(super) const FETCH: &[u8] = b"FETCH";
pub(super) const CHECK: &[u8] = b"CHECK";
pub(super) const WATCHED: &[u8] = b"WATCHED";
pub(super) const RECALL: &[u8] = b"RECALL";

/// Queries that fill the scratch copy, and have no replies.
pub(super) const LOAD: &[u8] = b"LOAD";
pub(super) const STAGED: &[u8] = b"STAGED";
pub(super) const REPLAY: &[u8] = b"REPLAY";

/// Queries about the scratch copy.
pub(super) const RUN: &[u8] = b"RUN";
pub(super) const ASIDE: &[u8] = b"ASIDE";
pub(super) const DESCRIBE: &[u8] = b"DESCRIBE";
pub(super) const PART: &[u8] = b"PART";
pub(super) const LIST: &[u8] = b"LIST";

/// The first word of the body of `PREPARE`, unless that is empty and only locks.
pub(super) const PLAN: &[u8] = b"PLAN";
pub(super) const PUT: &[u8] = b"PUT";

/// The call by which `COMMIT` stores the reply of a `ONCE`.
pub(super) const REMEMBER: &[u8] = b"REMEMBER";

/// About how many bytes a part of a large value has.
pub(super) const PART_BYTES: usize = 512 << 10;

/// The reply to a query.
pub(super) type Response = Result<Vec<u8>, Failure>;

/// What precedes the queries of an `ASK`.
#[derive(Clone, Copy)]
pub(super) struct Header {
    pub(super) context: ExecutionContext,
    /// The number of the scratch copy, and how many reads of it came before.
    pub(super) scratch: u64,
    pub(super) reads: u32,
    /// The slot must keep the copy for a later read.
    pub(super) is_kept: bool,
    /// The queries go on in the next read.
    pub(super) has_more: bool,
}

/// What precedes the replies in the receipt of an `ASK`.
#[derive(Clone, Copy)]
pub(super) struct Reading {
    pub(super) date: u64,
    /// How far the date is ahead of the slot's time.
    pub(super) date_ahead_ms: i64,
    /// The instructions that a call may take in this group, and those that the queries have taken.
    pub(super) work_max: u64,
    pub(super) work: u64,
    /// The most bytes that a call's reply may have in this group.
    pub(super) reply_max: u64,
}

/// What a slot reports of one key, in all databases.
pub(super) struct Description {
    pub(super) sign: u64,
    /// A hash that changes whenever a key of the slot is removed. It differs between replicas.
    pub(super) removals: u64,
    /// From when to when, in the slot's time, no expiry changes the key.
    pub(super) window: [u64; 2],
    pub(super) cost: u64,
    /// How far the time of the key's slot is ahead of that of the slot that was asked.
    pub(super) offset: i64,
    /// One bit for each database that has the key.
    pub(super) databases: u16,
    /// The whole values, as far as they were asked for.
    pub(super) values: Vec<(u8, Part)>,
}

/// A value, or a part of a large one.
pub(super) struct Part {
    pub(super) expiry: u64,
    /// The flags of the part's form.
    pub(super) flags: u8,
    pub(super) is_last: bool,
    pub(super) bytes: Vec<u8>,
}

/// A key's sign: a hash that is equal for two states of the key only if it has not changed between them, or was absent in both.
pub(super) fn sign_of(tables: &SlotTables, key: &[u8]) -> u64 {
    sunstar_meter::charge_bytes(40, key.len());
    tables.in_databases(Slot::of_key(key), key).fold(0, |sign, (database, entry)| {
        content_hash::of_words(sign, &[database.into(), entry.content_hash()])
    })
}

/// What a write adds to the sum by which a slot and the gateway compare their replies.
pub(super) fn digest_of_write(request_digest: u64, reply: &[u8]) -> u64 {
    content_hash::of_bytes(request_digest, reply)
}

pub(super) fn write_response(response: &Response, out: &mut Vec<u8>) {
    let (status, bytes) = match response {
        Ok(reply) => (0, &reply[..]),
        Err(failure) => (1 + u8::from(failure.is_limit()), failure.text().as_bytes()),
    };
    out.push(status);
    push_argument(out, bytes);
}

pub(super) fn take_response(bytes: &mut &[u8]) -> Option<Response> {
    let ([status], response) = (take(bytes)?, take_argument(bytes)?);
    let text = || String::from_utf8_lossy(response).into_owned();
    Some(match status {
        0 => Ok(response.to_vec()),
        1 => Err(worded(text())),
        _ => Err(limit(text())),
    })
}

fn write_words<const N: usize>(words: [u64; N], out: &mut Vec<u8>) {
    out.extend(words.into_iter().flat_map(u64::to_le_bytes));
}

fn take_words<const N: usize>(bytes: &mut &[u8]) -> Option<[u64; N]> {
    let (words, _) = bytes.split_off(..8 * N)?.as_chunks();
    Some(std::array::from_fn(|at| u64::from_le_bytes(words[at])))
}

impl Header {
    pub(super) fn write(self, out: &mut Vec<u8>) {
        self.context.write(out);
        out.extend(self.scratch.to_le_bytes());
        out.extend(self.reads.to_le_bytes());
        out.push(u8::from(self.is_kept) | u8::from(self.has_more) << 1);
    }

    pub(super) fn take(bytes: &mut &[u8]) -> Option<Self> {
        let (context, scratch) = (ExecutionContext::take(bytes)?, take_word(bytes)?);
        let (reads, [flags]) = (u32::from_le_bytes(take(bytes)?), take(bytes)?);
        Some(Self { context, scratch, reads, is_kept: flags & 1 != 0, has_more: flags & 2 != 0 })
    }
}

impl Reading {
    pub(super) fn write(self, out: &mut Vec<u8>) {
        let Self { date, date_ahead_ms, work_max, work, reply_max } = self;
        write_words([date, date_ahead_ms.cast_unsigned(), work_max, work, reply_max], out);
    }

    pub(super) fn take(bytes: &mut &[u8]) -> Option<Self> {
        let [date, ahead, work_max, work, reply_max] = take_words(bytes)?;
        Some(Self { date, date_ahead_ms: ahead.cast_signed(), work_max, work, reply_max })
    }
}

impl Description {
    /// Describes a key, with its values if they cost no more than `bytes_max` together.
    pub(super) fn of(tables: &SlotTables, asked: Slot, key: &[u8], bytes_max: u64) -> Self {
        let (slot, offsets) = (Slot::of_key(key), tables.offsets());
        let mut all = Self {
            sign: sign_of(tables, key),
            removals: content_hash::of_counters(
                tables.moment().rules,
                [tables.upheaval(), tables.last_removal(slot)],
            ),
            window: [0, u64::MAX],
            cost: 0,
            offset: offsets.of(slot) - offsets.of(asked),
            databases: 0,
            values: Vec::new(),
        };
        let entries: Vec<_> = tables.in_databases(slot, key).collect();
        for &(database, entry) in &entries {
            let [passed, coming] = tables.deadlines_around(slot, entry);
            all.window[0] = all.window[0].max(passed.unwrap_or(0));
            all.window[1] = all.window[1].min(coming.unwrap_or(u64::MAX));
            all.cost += cost_of(entry).by(tables.moment().rules);
            all.databases |= 1 << database;
        }
        if all.cost <= bytes_max {
            let parts = entries.iter().map(|&(at, it)| (at, Part::of(it, Progress::default()).0));
            all.values.extend(parts.filter(|(_, part)| part.is_last));
        }
        all
    }

    pub(super) fn is_whole(&self) -> bool {
        self.values.len() == self.databases.count_ones() as usize
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let (mut out, [from, to]) = (Vec::new(), self.window);
        let offset = self.offset.cast_unsigned();
        write_words([self.sign, self.removals, from, to, self.cost, offset], &mut out);
        out.extend(self.databases.to_le_bytes());
        for (database, part) in &self.values {
            out.push(*database);
            part.write(&mut out);
        }
        out
    }

    pub(super) fn read(mut bytes: &[u8]) -> Option<Self> {
        let bytes = &mut bytes;
        let [sign, removals, from, to, cost, offset] = take_words(bytes)?;
        let (databases, mut values) = (u16::from_le_bytes(take(bytes)?), Vec::new());
        while let Some([database]) = take(bytes) {
            values.push((database, Part::take(bytes)?));
        }
        let (window, offset) = ([from, to], offset.cast_signed());
        Some(Self { sign, removals, window, cost, offset, databases, values })
    }
}

impl Part {
    /// The part of a value at this place, and where the next one is.
    pub(super) fn of(entry: &Entry, at: Progress) -> (Self, Option<Progress>) {
        let (form, bytes, next) = entry.part(None, at, PART_BYTES);
        let (expiry, flags) = (entry.expiry(), form.flags());
        (Self { expiry, flags, is_last: next.is_none(), bytes: bytes.into_owned() }, next)
    }

    pub(super) fn write(&self, out: &mut Vec<u8>) {
        out.extend(self.expiry.to_le_bytes());
        out.extend([self.flags, self.is_last.into()]);
        push_argument(out, &self.bytes);
    }

    pub(super) fn take(bytes: &mut &[u8]) -> Option<Self> {
        let (expiry, [flags, is_last]) = (take_word(bytes)?, take(bytes)?);
        Some(Self { expiry, flags, is_last: is_last != 0, bytes: take_argument(bytes)?.to_vec() })
    }
}
