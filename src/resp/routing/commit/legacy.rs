//! Keeps a cluster of version 4 from committing writes that it would then leave out.
//!
//! There, the writes of a prepared *run* of slots are tried within the usual limits, but are executed within lower ones, and an
//! error is discarded. So the gateway adds *probes* to the requests of a run: reads that measure what a write works on. It takes
//! their replies out of the receipt, and gives the transaction up if they are too high. The run is locked, so they stay true.

use std::collections::BTreeMap;

use sunstar_base::call::{arguments_of, call_of, push_argument};
use sunstar_base::limits::DATABASES;
use sunstar_base::scope::Scope;
use sunstar_base::{Slot, decimal};
use sunstar_commands::{Command, Id};
use sunstar_txn::Answer;
use sunstar_txn::encoding::{take_argument, take_word};

use crate::protocol::{Answered, Refusal, Shared};

/// The limits within which cluster version 4 executes the committed writes of a run: elements, and bytes.
const ELEMENTS_MAX: i64 = 500_000;
const BYTES_MAX: i64 = 128 << 20;

/// The most keys that a run may flush. Records of sessions and watches count too, and no request reports their number.
const FLUSHED_MAX: i64 = 400_000;

/// The most keys of a `PFMERGE`. Each counts as 250 elements against [`ELEMENTS_MAX`].
const MERGED_MAX: usize = 2_000;

/// The probes for a key's number of elements. The one for the key's type answers, and the others fail.
const LENGTHS: &[&[&str]] = &[&["HLEN"], &["LLEN"], &["SCARD"], &["XLEN"], &["ZCARD"]];

/// The probes of one transaction: for each run of slots, the roles of its latest requests.
#[derive(Debug, Default)]
pub(super) struct SizeProbes(BTreeMap<Slot, Vec<Role>>);

#[derive(Clone, Copy, Debug)]
enum Role {
    /// The request is the transaction's own.
    Own,
    /// The request is the transaction's own, and its arguments alone exceed the limits.
    TooLarge,
    Probe,
    /// The last of some probes, whose replies may add up to at most this number.
    LastProbe(i64),
}

/// The requests of a run, each as an argument.
#[derive(Default)]
struct Requests {
    bytes: Vec<u8>,
    roles: Vec<Role>,
}

impl SizeProbes {
    /// Turns the answer to a step into the one that the transaction is to see.
    pub(super) fn take(&mut self, slot: Slot, answer: Shared) -> Answered {
        match (Answer::read(&answer), self.0.get(&slot)) {
            (Some(Answer::Needs(fence, needs)), _) => {
                let probed: Vec<_> = needs.iter().map(|it| (it.0, Requests::of(it.1))).collect();
                let needs = probed.iter().map(|(slot, it)| (*slot, &it.bytes[..])).collect();
                let answer = Answer::Needs(fence, needs).to_bytes();
                self.0.extend(probed.into_iter().map(|(slot, it)| (slot, it.roles)));
                Ok(answer.into())
            }
            (Some(Answer::Receipt(receipt)), Some(roles)) => {
                Ok(without_probes(receipt, roles).ok_or(Refusal::TooLargeToCommit)?.into())
            }
            _ => Ok(answer),
        }
    }
}

impl Requests {
    fn of(mut own: &[u8]) -> Self {
        let mut requests = Self::default();
        while let Some(request) = take_argument(&mut own) {
            requests.add(request);
        }
        requests
    }

    fn add(&mut self, request: &[u8]) {
        let Some(call) = arguments_of(request) else { return self.push(request, Role::Own) };
        let (scope, args) = Scope::default().enter(&call);
        let name = if let [b"KEYSPACE", name, ..] = args { name } else { args[0] };
        let Some(command) = Command::named(name) else { return self.push(request, Role::Own) };
        let of_keys = |reads: &[&[&str]]| {
            let keys = command.keys.iter().flat_map(|it| it.find(args.len(), |at| args[at]));
            let probes = keys.flat_map(|at| {
                reads.iter().map(move |read| [call_of(*read), call_of([args[at]])].concat())
            });
            probes.map(|probe| scope.around(&probe)).collect::<Vec<_>>()
        };
        match command.id {
            Id::FLUSHALL | Id::FLUSHDB => {
                let count = |it| Scope::of(it).around(&call_of(["KEYSPACE", "DBSIZE"]));
                self.measure(&(0..DATABASES).map(count).collect::<Vec<_>>(), FLUSHED_MAX);
            }
            Id::PFMERGE if args.len() > MERGED_MAX => {
                return self.push(request, Role::TooLarge);
            }
            id if has_limit(id) => {
                self.measure(&of_keys(LENGTHS), ELEMENTS_MAX);
                self.measure(&of_keys(&[&["MEMORY", "USAGE"]]), BYTES_MAX);
            }
            _ => {}
        }
        self.push(request, Role::Own);
        // `RESTORE` is how `RENAME`, `COPY` and others bring a value to another slot.
        if command.id == Id::RESTORE {
            self.measure(&of_keys(LENGTHS), ELEMENTS_MAX);
        }
    }

    fn measure(&mut self, probes: &[Vec<u8>], sum_max: i64) {
        let Some((last, others)) = probes.split_last() else { return };
        for probe in others {
            self.push(probe, Role::Probe);
        }
        self.push(last, Role::LastProbe(sum_max));
    }

    fn push(&mut self, request: &[u8], role: Role) {
        push_argument(&mut self.bytes, request);
        self.roles.push(role);
    }
}

/// Whether a write may meet the limits because its keys are large. Version 4 gains no further commands.
const fn has_limit(id: Id) -> bool {
    matches!(id, Id::LINSERT | Id::LREM | Id::LTRIM | Id::SORT | Id::SPOP | Id::XADD | Id::XTRIM)
        || matches!(id, Id::GEORADIUS | Id::GEORADIUSBYMEMBER | Id::GEOSEARCHSTORE)
        || matches!(id, Id::SDIFFSTORE | Id::SINTERSTORE | Id::SUNIONSTORE)
        || matches!(id, Id::ZDIFFSTORE | Id::ZINTERSTORE | Id::ZUNIONSTORE | Id::ZRANGESTORE)
        || matches!(id, Id::ZREMRANGEBYLEX | Id::ZREMRANGEBYRANK | Id::ZREMRANGEBYSCORE)
}

/// The answer that a run would have given to the transaction's own requests; `None` if one of these is too large.
fn without_probes(receipt: &[u8], roles: &[Role]) -> Option<Vec<u8>> {
    let (slot, mut rest) = receipt.split_at_checked(size_of::<u16>())?;
    let (mut answer, mut sum) = (Answer::Receipt(slot).to_bytes(), 0);
    let replies = std::iter::from_fn(|| take_word(&mut rest).zip(take_argument(&mut rest)));
    for (role, (digest, reply)) in roles.iter().zip(replies) {
        match (role, reply) {
            (Role::Own, _) => {
                answer.extend(digest.to_le_bytes());
                push_argument(&mut answer, reply);
            }
            // A reply of 0 says that the probe has met a limit itself.
            (Role::TooLarge, _) | (_, [0, ..]) => return None,
            (_, [b':', digits @ ..]) => sum += decimal::read(digits.trim_ascii_end())?,
            _ => {}
        }
        if let Role::LastProbe(sum_max) = *role
            && std::mem::take(&mut sum) > sum_max
        {
            return None;
        }
    }
    Some(answer)
}
