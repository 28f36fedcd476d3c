//! The calls that a gateway makes of a command (`schema/values.md`, `schema/across.md`).

use std::collections::BTreeMap;

use fastrand::Rng;
use sunstar_base::Slot;
use sunstar_base::call::call_of;
use sunstar_base::scope::Scope;
use sunstar_commands::{Command, Flags, InScripts};
use sunstar_generator::{KEYS_MAX, Sample};
use sunstar_txn::{Answer, NO_FENCE, RUNS, SlotRanges, Step, Transaction};

use super::groups::{Fill, Groups, KEYS, SLOTS, START_MS};
use super::{Fills, uses_keyspace};
use crate::Notice;

/// The nonce of the gateway's own transactions and pipeline locks.
const NONCE: u64 = 2;

/// No command has so many steps that depend on each other.
const ROUNDS_MAX: usize = 12;

/// Transactions and scripts count in this key, beside the first one, before and after their command. So it shows if they
/// run twice or in part.
const WITNESS: &str = "{b}witness";

const SCRIPT: &str = "redis.call('incr', KEYS[1]) local reply
    for _ = 1, TIMES do reply = redis.pcall(unpack(ARGV)) end
    redis.call('incr', KEYS[1]) return {1, reply, 2}";

/// How a client wraps a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    Alone,
    Multi,
    Script,
    Once,
}

/// How it reaches its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    /// One group has them all, and gets a read, a write or `BLOCK`.
    Direct,
    /// The call is sent by `LOCAL`, and always through the log.
    Local,
    /// The call is sent under a pipeline's lock.
    Claim,
    /// Each key is in a group of its own. The home is the slot of the key of this number.
    Across(usize),
    /// The transaction locks ranges, and its primary slot has none of the call's keys.
    Runs,
}

#[derive(Debug)]
pub(super) struct Request {
    pub(super) sample: Sample,
    pub(super) form: Form,
    /// How often a transaction or a script runs the command.
    pub(super) times: usize,
    /// Whether its keys have lifetimes, and whether a transaction watches them.
    expires: bool,
    watches: bool,
}

impl Form {
    pub(super) fn suits(self, row: &'static Command) -> bool {
        if self == Self::Script {
            return row.container().in_scripts != InScripts::NotAllowed;
        }
        !row.keys.is_empty() || uses_keyspace(row)
    }
}

impl Route {
    pub(super) const fn crosses_groups(self) -> bool {
        matches!(self, Self::Across(_) | Self::Runs)
    }
}

impl Request {
    pub(super) fn new(sample: Sample, form: Form, random: &mut Rng) -> Self {
        let (expires, watches) = (random.bool(), form == Form::Multi && random.bool());
        Self { sample, form, times: 1, expires, watches }
    }

    /// How many keys are there for it.
    pub(super) fn key_count(&self) -> usize {
        if uses_keyspace(self.sample.command) { KEYS_MAX } else { self.sample.key_count.max(1) }
    }

    /// The direct one comes first.
    pub(super) fn routes(&self) -> Vec<Route> {
        let mut routes = vec![Route::Direct, Route::Local, Route::Runs];
        if !uses_keyspace(self.sample.command) {
            let count = self.key_count();
            routes.push(Route::Across(KEYS_MAX));
            routes.extend((count == 1).then_some(Route::Claim));
            routes.extend((0..count).filter(|_| count > 1).map(Route::Across));
        }
        routes
    }

    pub(super) fn prepare(&self, route: Route, fills: Fills) -> Groups {
        let uses_all = uses_keyspace(self.sample.command);
        let mut groups = Groups::new(route.crosses_groups(), uses_all);
        for (key, &fill) in fills[..self.key_count()].iter().enumerate() {
            groups.fill(key, fill, self.sample.content, self.expires);
            if self.watches && fill != Fill::Expired {
                let reply = groups.write(SLOTS[key], &call_of(["WATCH", KEYS[key]])).unwrap();
                let sign = str::from_utf8(&reply).unwrap().lines().last().unwrap();
                groups.watched.extend([KEYS[key].into(), sign.into()]);
            }
        }
        if uses_all {
            // So that one run has several keys.
            groups.write(SLOTS[1], &call_of("MSET {c}x 1 {c}y 2 {c}z 3".split(' '))).unwrap();
        }
        groups
    }

    /// Whether the command itself has failed, by the reply to its form.
    pub(super) fn is_error(&self, reply: &[u8]) -> bool {
        let is_wrapped = matches!(self.form, Form::Multi | Form::Script);
        reply.starts_with(b"-") || is_wrapped && reply.starts_with(b"*3\r\n:1\r\n-")
    }

    /// Returns the reply, unless a status or an answer says that nothing was executed.
    pub(super) fn send(&self, groups: &mut Groups, route: Route) -> Option<Vec<u8>> {
        groups.pass_time();
        let home = match route {
            Route::Across(key) => key,
            Route::Runs => KEYS_MAX,
            _ => 0,
        };
        let (slot, call, command) = (SLOTS[home], self.call(groups, home), self.sample.command);
        match route {
            Route::Direct if self.waits() => wait_in_vain(groups, &call),
            Route::Direct if self.form == Form::Alone && command.reads() => {
                groups.read(slot, &call)
            }
            // `ONCE` would remember that a slot was elsewhere.
            Route::Direct if self.form != Form::Once || self.key_count() == 1 => {
                groups.write(slot, &call)
            }
            Route::Direct | Route::Local => {
                let answer = groups.write(slot, &[Step::Local.head(), call].concat())?;
                match Answer::read(&answer) {
                    Some(Answer::Committed(_, reply)) => Some(reply.to_vec()),
                    Some(Answer::Foreign) => None,
                    _ => Some(answer),
                }
            }
            Route::Claim => {
                groups.maybe_claim(NONCE, home).then_some(())?;
                let reply = groups.write(slot, &[Step::Within.of_claim(NONCE), call].concat());
                groups.finish(slot, &Step::Release.of_claim(NONCE));
                reply
            }
            Route::Across(_) => transact(groups, slot, None, &call),
            Route::Runs => {
                let behind = SLOTS.iter().filter_map(|slot| Slot::new(slot.number() + 1));
                let firsts = behind.filter(|_| !uses_keyspace(command)).chain(*SLOTS);
                transact(groups, slot, Some(&SlotRanges::new(firsts, slot)), &call)
            }
        }
    }

    /// Whether it is sent with `BLOCK`, if one group has its keys.
    pub(super) fn waits(&self) -> bool {
        self.sample.command.has(Flags::BLOCKING)
            && (self.form == Form::Alone || self.form == Form::Once && self.key_count() == 1)
    }

    /// For the slot of the key `home`.
    pub(super) fn call(&self, groups: &Groups, home: usize) -> Vec<u8> {
        let Sample { command, ref words, key_count, .. } = self.sample;
        let head = call_of(uses_keyspace(command).then_some("KEYSPACE"));
        let (own, count) = ([head, call_of(words)].concat(), call_of(["INCR", WITNESS]));
        let parts = match self.form {
            Form::Alone => vec![own],
            Form::Multi => vec![
                call_of(["EXEC", &(groups.watched.len() / 2).to_string()]),
                call_of(&groups.watched),
                call_of([&count].into_iter().chain(vec![&own; self.times]).chain([&count])),
            ],
            Form::Script => vec![
                call_of(["RUN", "", "", "", &SCRIPT.replace("TIMES", &self.times.to_string())]),
                call_of([&(1 + key_count).to_string(), WITNESS]),
                call_of(&KEYS[..key_count]),
                call_of(words),
            ],
            Form::Once => vec![call_of(["ONCE", KEYS[home], &format!("{START_MS}-1-1"), "1"]), own],
        };
        Scope { database: 0, is_across: self.key_count() > 1 || home > 0 }.around(&parts.concat())
    }
}

/// A step of a wait in the slot of the first key.
pub(super) fn block(groups: &mut Groups, step: &str, call: &[u8]) -> Option<Vec<u8>> {
    groups.write(SLOTS[0], &[&call_of(["BLOCK", step, "id"]), call].concat())
}

fn wait_in_vain(groups: &mut Groups, call: &[u8]) -> Option<Vec<u8>> {
    let reply = block(groups, "START", call)?;
    if Notice::read(&reply).is_none() {
        return Some(reply);
    }
    groups.shortage = None;
    assert_eq!(block(groups, "CANCEL", call).unwrap(), b"+CANCELLED\r\n");
    Some(b"_\r\n".to_vec())
}

/// One attempt at a transaction across groups, which leaves nothing held.
fn transact(
    groups: &mut Groups,
    home: Slot,
    runs: Option<&SlotRanges>,
    call: &[u8],
) -> Option<Vec<u8>> {
    let mut transaction =
        Transaction { since: 2, nonce: NONCE, home, fence: NO_FENCE, lease_ms: 100, joins: 0 };
    let firsts = runs.map(|runs| call_of([RUNS, &runs.to_bytes()])).unwrap_or_default();
    let (mut receipts, mut held) = (BTreeMap::new(), Vec::new());
    let mut decide = || {
        for round in 0..ROUNDS_MAX {
            let step = if round == 0 { Step::Try } else { Step::TryHolding }.of(&transaction);
            let all = call_of([call_of(receipts.values())]);
            let answer = groups.write(home, &[&step, &all, &firsts, call].concat())?;
            let Some(Answer::Needs(fence, needs)) = Answer::read(&answer) else {
                return Some(answer);
            };
            transaction.fence = fence;
            held.extend((round == 1).then_some(home));
            for (slot, requests) in needs {
                let last = call_of(runs.map(|runs| runs.last_of(slot).number().to_le_bytes()));
                let holding = [Step::Hold.of(&transaction), call_of([requests]), last].concat();
                let answer = groups.write(slot, &holding)?;
                held.push(slot);
                let Some(Answer::Receipt(receipt)) = Answer::read(&answer) else {
                    return Some(answer);
                };
                receipts.insert(slot, receipt.to_vec());
            }
        }
        panic!("the transaction asks for more and more");
    };
    let reply = decide().and_then(|answer| match Answer::read(&answer) {
        Some(Answer::Committed(slots, reply)) => {
            held.retain(|slot| !slots.contains(slot));
            for slot in slots {
                groups.finish(slot, &Step::Run.of(&transaction));
            }
            groups.finish(home, &Step::Forget.of(&transaction));
            Some(reply.to_vec())
        }
        Some(Answer::Busy(_) | Answer::Draining | Answer::Lacks(_)) => None,
        _ => Some(answer),
    });
    for slot in held {
        groups.finish(slot, &Step::Drop.of(&transaction));
    }
    reply
}
