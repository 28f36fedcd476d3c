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

/// The element and byte limits under which cluster version 4 applies the committed writes of a slot range.
const WRITE_ELEMENTS_MAX: i64 = 500_000;
const WRITE_BYTES_MAX: i64 = 128 << 20;

/// The maximum keys that one slot range may flush. It leaves a margin for session and watch records, which cannot be
/// counted.
const FLUSHED_KEYS_MAX: i64 = 400_000;

/// The most keys of a `PFMERGE`. Each counts as 250 elements against [`WRITE_ELEMENTS_MAX`].
const PFMERGE_KEYS_MAX: usize = 2_000;

/// The commands that measure a key's number of elements. Only the one for the key's type succeeds.
const LENGTH_PROBES: &[&[&str]] = &[&["HLEN"], &["LLEN"], &["SCARD"], &["XLEN"], &["ZCARD"]];

/// Records, per slot range, which of a transaction's latest requests are reads added to check the size of a write.
#[derive(Debug, Default)]
pub(super) struct SizeProbes(BTreeMap<Slot, Vec<RequestRole>>);

#[derive(Clone, Copy, Debug)]
enum RequestRole {
    /// A request of the transaction itself, not a size probe.
    Original,
    /// One of the transaction's own commands, whose arguments alone exceed cluster version 4's limits on a commit.
    TooLarge,
    SizeCheck,
    /// The last of the reads that measure a write's size. The sum of their replies must not exceed this limit.
    LastSizeCheck(i64),
}

/// The requests for one slot range, each encoded as an argument.
#[derive(Default)]
struct SlotRangeRequests {
    bytes: Vec<u8>,
    roles: Vec<RequestRole>,
}

impl SizeProbes {
    /// Rewrites a group's response before the coordinator sees it: adds reads that measure the size of writes to the
    /// requests that it lists, and strips those reads' replies.
    pub(super) fn rewrite_response(&mut self, slot: Slot, answer: SharedBytes) -> CallResult {
        match (Answer::read(&answer), self.0.get(&slot)) {
            (Some(Answer::Needs(fence, needs)), _) => {
                let probed =
                    needs.iter().map(|it| (it.0, SlotRangeRequests::with_size_checks(it.1)));
                let probed: Vec<_> = probed.collect();
                let needs = probed.iter().map(|(slot, it)| (*slot, &it.bytes[..])).collect();
                let answer = Answer::Needs(fence, needs).to_bytes();
                self.0.extend(probed.into_iter().map(|(slot, it)| (slot, it.roles)));
                Ok(answer.into())
            }
            (Some(Answer::Receipt(receipt)), Some(roles)) => {
                Ok(strip_size_checks(receipt, roles).ok_or(Refusal::TooLargeToCommit)?.into())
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
        let Some(call) = arguments_of(request) else {
            return self.push(request, RequestRole::Original);
        };
        let (scope, args) = Scope::default().enter(&call);
        let name = if let [b"KEYSPACE", name, ..] = args { name } else { args[0] };
        let Some(command) = Command::named(name) else {
            return self.push(request, RequestRole::Original);
        };
        let per_key = |reads: &[&[&str]]| {
            let keys = command.keys.iter().flat_map(|it| it.find(args.len(), |at| args[at]));
            let probes = keys.flat_map(|at| {
                reads.iter().map(move |read| [call_of(*read), call_of([args[at]])].concat())
            });
            probes.map(|probe| scope.around(&probe)).collect::<Vec<_>>()
        };
        match command.id {
            Id::FLUSHALL | Id::FLUSHDB => {
                let count = |it| Scope::of(it).around(&call_of(["KEYSPACE", "DBSIZE"]));
                let probes: Vec<_> = (0..DATABASES).map(count).collect();
                self.add_size_checks(&probes, FLUSHED_KEYS_MAX);
            }
            Id::PFMERGE if args.len() > PFMERGE_KEYS_MAX => {
                return self.push(request, RequestRole::TooLarge);
            }
            id if may_exceed_limits(id) => {
                self.add_size_checks(&per_key(LENGTH_PROBES), WRITE_ELEMENTS_MAX);
                self.add_size_checks(&per_key(&[&["MEMORY", "USAGE"]]), WRITE_BYTES_MAX);
            }
            _ => {}
        }
        self.push(request, RequestRole::Original);
        // `RESTORE` is how `RENAME`, `COPY` and others bring a value to another slot.
        if command.id == Id::RESTORE {
            self.add_size_checks(&per_key(LENGTH_PROBES), WRITE_ELEMENTS_MAX);
        }
    }

    fn add_size_checks(&mut self, probes: &[Vec<u8>], sum_max: i64) {
        let Some((last, others)) = probes.split_last() else { return };
        for probe in others {
            self.push(probe, RequestRole::SizeCheck);
        }
        self.push(last, RequestRole::LastSizeCheck(sum_max));
    }

    fn push(&mut self, request: &[u8], role: RequestRole) {
        push_argument(&mut self.bytes, request);
        self.roles.push(role);
    }
}

/// Whether a command may exceed cluster version 4's write limits on large keys. That version gains no new commands.
const fn may_exceed_limits(id: Id) -> bool {
    matches!(id, Id::LINSERT | Id::LREM | Id::LTRIM | Id::SORT | Id::SPOP | Id::XADD | Id::XTRIM)
        || matches!(id, Id::GEORADIUS | Id::GEORADIUSBYMEMBER | Id::GEOSEARCHSTORE)
        || matches!(id, Id::SDIFFSTORE | Id::SINTERSTORE | Id::SUNIONSTORE)
        || matches!(id, Id::ZDIFFSTORE | Id::ZINTERSTORE | Id::ZUNIONSTORE | Id::ZRANGESTORE)
        || matches!(id, Id::ZREMRANGEBYLEX | Id::ZREMRANGEBYRANK | Id::ZREMRANGEBYSCORE)
}

/// Strips the replies of the added size checks from a response. Returns `None` if they show that a write is too large.
fn strip_size_checks(receipt: &[u8], roles: &[RequestRole]) -> Option<Vec<u8>> {
    let (slot, mut rest) = receipt.split_at_checked(size_of::<u16>())?;
    let (mut answer, mut sum) = (Answer::Receipt(slot).to_bytes(), 0);
    let replies = std::iter::from_fn(|| take_word(&mut rest).zip(take_argument(&mut rest)));
    for (role, (digest, reply)) in roles.iter().zip(replies) {
        match (role, reply) {
            (RequestRole::Original, _) => {
                answer.extend(digest.to_le_bytes());
                push_argument(&mut answer, reply);
            }
            // A reply that starts with a zero byte means that the probe itself has exceeded a limit.
            (RequestRole::TooLarge, _) | (_, [0, ..]) => return None,
            (_, [b':', digits @ ..]) => sum += decimal::read(digits.trim_ascii_end())?,
            _ => {}
        }
        if let RequestRole::LastSizeCheck(sum_max) = *role
            && std::mem::take(&mut sum) > sum_max
        {
            return None;
        }
    }
    Some(answer)
}
