//! Keeps a cluster of version 4 from committing writes that it would then fail to apply.
//!
//! There, the writes of a prepared *run* (range) of slots are tried within the usual limits, but are executed within
//! lower ones, and an error is discarded. So the gateway adds *probes* to the requests of a run: reads that measure
//! what a write works on. It takes their replies out of the receipt, and gives the transaction up if they are too high.
//! The run is locked, so they stay true.

use std::collections::BTreeMap;

use sunstar_base::call::{arguments_of, call_of, push_argument};
use sunstar_base::limits::DATABASES;
use sunstar_base::scope::Scope;
use sunstar_base::{Slot, decimal};
use sunstar_commands::{Command, Id};
use sunstar_txn::Answer;
use sunstar_txn::encoding::{take_argument, take_word};

use crate::protocol::{CallResult, Refusal, SharedBytes};

/// The most elements and bytes that cluster version 4 can write when it commits a transaction on a slot range.
const V4_COMMIT_ELEMENTS_MAX: i64 = 500_000;
const V4_COMMIT_BYTES_MAX: i64 = 128 << 20;

/// The most keys that an atomic flush may delete in one slot range. It leaves a margin for internal session and `WATCH`
/// records, which the size check cannot count.
const FLUSH_KEYS_PER_RANGE_MAX: i64 = 400_000;

/// The most keys of a `PFMERGE`. Each counts as 250 elements against [`V4_COMMIT_ELEMENTS_MAX`].
const PFMERGE_KEYS_MAX: usize = 2_000;

/// The commands that measure a key's number of elements. Only the one for the key's type succeeds.
const ELEMENT_COUNT_COMMANDS: &[&[&str]] =
    &[&["HLEN"], &["LLEN"], &["SCARD"], &["XLEN"], &["ZCARD"]];

/// For each slot range, which of the last requests are the transaction's own, and which are added size checks.
#[derive(Debug, Default)]
pub(super) struct WriteSizeChecks(BTreeMap<Slot, Vec<SizeCheckRequestKind>>);

#[derive(Clone, Copy, Debug)]
enum SizeCheckRequestKind {
    /// A request of the transaction itself, not a size probe.
    TransactionRequest,
    /// A command that needs no size check: its arguments alone exceed what cluster version 4 can commit.
    OversizedCommand,
    SizeCheck,
    /// The last of several size queries (such as `HLEN`) for one write. Holds the limit on the sum of their results.
    LastSizeCheck(i64),
}

/// A transaction's requests to one range of slots, stored back to back with length prefixes.
#[derive(Default)]
struct SlotRangeRequests {
    bytes: Vec<u8>,
    request_kinds: Vec<SizeCheckRequestKind>,
}

impl WriteSizeChecks {
    /// Rewrites a group's response before the coordinator sees it. If it lists requests to prepare, adds reads that
    /// measure how large the writes are. If it has prepare results, removes the replies to those reads.
    pub(super) fn rewrite_response(&mut self, slot: Slot, answer: SharedBytes) -> CallResult {
        match (Answer::read(&answer), self.0.get(&slot)) {
            (Some(Answer::Needs(fence, needs)), _) => {
                let probed =
                    needs.iter().map(|it| (it.0, SlotRangeRequests::with_size_checks(it.1)));
                let probed: Vec<_> = probed.collect();
                let needs = probed.iter().map(|(slot, it)| (*slot, &it.bytes[..])).collect();
                let answer = Answer::Needs(fence, needs).to_bytes();
                self.0.extend(probed.into_iter().map(|(slot, it)| (slot, it.request_kinds)));
                Ok(answer.into())
            }
            (Some(Answer::Receipt(receipt)), Some(roles)) => {
                let stripped = strip_size_check_replies(receipt, roles);
                Ok(stripped.ok_or(Refusal::TooLargeToCommit)?.into())
            }
            _ => Ok(answer),
        }
    }
}

impl SlotRangeRequests {
    fn with_size_checks(mut own: &[u8]) -> Self {
        let mut requests = Self::default();
        while let Some(request) = take_argument(&mut own) {
            requests.add(request);
        }
        requests
    }

    fn add(&mut self, request: &[u8]) {
        use SizeCheckRequestKind::{OversizedCommand, TransactionRequest};
        let Some(call) = arguments_of(request) else {
            return self.push(request, TransactionRequest);
        };
        let (scope, args) = Scope::default().enter(&call);
        let name = if let [b"KEYSPACE", name, ..] = args { name } else { args[0] };
        let Some(command) = Command::for_client(name) else {
            return self.push(request, TransactionRequest);
        };
        let per_key = |reads: &[&[&str]]| {
            let keys = command.keys.iter().flat_map(|it| it.positions(args.len(), |at| args[at]));
            let probes = keys.flat_map(|at| {
                reads.iter().map(move |read| [call_of(*read), call_of([args[at]])].concat())
            });
            probes.map(|probe| scope.around(&probe)).collect::<Vec<_>>()
        };
        match command.id {
            Id::FLUSHALL | Id::FLUSHDB => {
                let count = |it| Scope::of(it).around(&call_of(["KEYSPACE", "DBSIZE"]));
                let probes: Vec<_> = (0..DATABASES).map(count).collect();
                self.add_size_checks(&probes, FLUSH_KEYS_PER_RANGE_MAX);
            }
            Id::PFMERGE if args.len() > PFMERGE_KEYS_MAX => {
                return self.push(request, OversizedCommand);
            }
            id if may_exceed_v4_write_limits(id) => {
                self.add_size_checks(&per_key(ELEMENT_COUNT_COMMANDS), V4_COMMIT_ELEMENTS_MAX);
                self.add_size_checks(&per_key(&[&["MEMORY", "USAGE"]]), V4_COMMIT_BYTES_MAX);
            }
            _ => {}
        }
        self.push(request, TransactionRequest);
        // `RESTORE` is how `RENAME`, `COPY` and others bring a value to another slot.
        if command.id == Id::RESTORE {
            self.add_size_checks(&per_key(ELEMENT_COUNT_COMMANDS), V4_COMMIT_ELEMENTS_MAX);
        }
    }

    fn add_size_checks(&mut self, probes: &[Vec<u8>], sum_max: i64) {
        let Some((last, others)) = probes.split_last() else { return };
        for probe in others {
            self.push(probe, SizeCheckRequestKind::SizeCheck);
        }
        self.push(last, SizeCheckRequestKind::LastSizeCheck(sum_max));
    }

    fn push(&mut self, request: &[u8], role: SizeCheckRequestKind) {
        push_argument(&mut self.bytes, request);
        self.request_kinds.push(role);
    }
}

/// Whether a command may exceed cluster version 4's write limits on large keys. Newer commands cannot run there.
const fn may_exceed_v4_write_limits(id: Id) -> bool {
    matches!(id, Id::LINSERT | Id::LREM | Id::LTRIM | Id::SORT | Id::SPOP | Id::XADD | Id::XTRIM)
        || matches!(id, Id::GEORADIUS | Id::GEORADIUSBYMEMBER | Id::GEOSEARCHSTORE)
        || matches!(id, Id::SDIFFSTORE | Id::SINTERSTORE | Id::SUNIONSTORE)
        || matches!(id, Id::ZDIFFSTORE | Id::ZINTERSTORE | Id::ZUNIONSTORE | Id::ZRANGESTORE)
        || matches!(id, Id::ZREMRANGEBYLEX | Id::ZREMRANGEBYRANK | Id::ZREMRANGEBYSCORE)
}

/// Removes the replies to the size-checking reads that the gateway added. Returns `None` if a write is too large.
fn strip_size_check_replies(receipt: &[u8], roles: &[SizeCheckRequestKind]) -> Option<Vec<u8>> {
    use SizeCheckRequestKind::{LastSizeCheck, OversizedCommand, TransactionRequest};
    let (slot, mut rest) = receipt.split_at_checked(size_of::<u16>())?;
    let (mut answer, mut sum) = (Answer::Receipt(slot).to_bytes(), 0);
    let replies = std::iter::from_fn(|| take_word(&mut rest).zip(take_argument(&mut rest)));
    for (role, (digest, reply)) in roles.iter().zip(replies) {
        match (role, reply) {
            (TransactionRequest, _) => {
                answer.extend(digest.to_le_bytes());
                push_argument(&mut answer, reply);
            }
            // A leading zero byte means that the command added to measure a write's size has itself exceeded a limit.
            (OversizedCommand, _) | (_, [0, ..]) => return None,
            (_, [b':', digits @ ..]) => sum += decimal::read(digits.trim_ascii_end())?,
            _ => {}
        }
        if let LastSizeCheck(sum_max) = *role
            && std::mem::take(&mut sum) > sum_max
        {
            return None;
        }
    }
    Some(answer)
}
