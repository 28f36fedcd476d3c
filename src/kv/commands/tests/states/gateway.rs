//! A test gateway, which turns a command into the calls of `schema/values.md` and `schema/across.md`.

use std::collections::BTreeMap;

use fastrand::Rng;
use sunstar_base::call::call_of;
use sunstar_base::scope::Scope;
use sunstar_base::{ClusterVersion, Slot};
use sunstar_commands::{BehaviorInScripts, Command, Flags};
use sunstar_generator::{GeneratedCommand, KEYS_MAX};
use sunstar_txn::{Answer, NO_FENCE, RUNS, SlotRanges, Step, Transaction};

use super::groups::{KEYS, KeySetup, SLOTS, START_MS, TestGroups};
use super::{InitialKeyStates, is_keyspace_wide};
use crate::WaitNotice;

/// The ID that this test gateway gives to all its transactions and pipeline locks.
const NONCE: u64 = 2;

/// The limit on a transaction's rounds: more than any command's chain of dependent requests.
const ROUNDS_MAX: usize = 12;

/// A counter in the first key's slot, which transactions and scripts increment before and after their command. It
/// reveals repeated or partial execution.
const COUNTER_KEY: &str = "{b}witness";

const WRAPPER_SCRIPT: &str = "redis.call('incr', KEYS[1]) local reply
    for _ = 1, TIMES do reply = redis.pcall(unpack(ARGV)) end
    redis.call('incr', KEYS[1]) return {1, reply, 2}";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CommandForm {
    Plain,
    Multi,
    Script,
    ExactlyOnce,
}

/// The path by which a call reaches its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    /// One group has all the keys, and receives the command as a plain read, write or blocking call.
    OneGroup,
    /// The command is sent whole to one group's Raft log (as `LOCAL`), in the hope that the group has all its keys.
    Optimistic,
    UnderPipelineLock,
    /// Each key is in a separate group. The home slot is that of the key with the given index.
    CrossGroup(usize),
    /// The command runs as a transaction that locks slot ranges. The slot that decides its commit has none of its keys.
    TxnLockingSlotRanges,
}

#[derive(Debug)]
pub(super) struct Request {
    pub(super) generated: GeneratedCommand,
    pub(super) form: CommandForm,
    pub(super) repeat_count: usize,
    /// Whether the request's keys have TTLs, and whether its transaction watches them.
    has_ttls: bool,
    watches_keys: bool,
}

impl CommandForm {
    pub(super) fn supports_command(self, row: &'static Command) -> bool {
        if self == Self::Script {
            return row.container().in_scripts != BehaviorInScripts::NotAllowed;
        }
        !row.keys.is_empty() || is_keyspace_wide(row)
    }
}

impl Route {
    pub(super) const fn crosses_groups(self) -> bool {
        matches!(self, Self::CrossGroup(_) | Self::TxnLockingSlotRanges)
    }
}

impl Request {
    pub(super) fn new(generated: GeneratedCommand, form: CommandForm, random: &mut Rng) -> Self {
        let (has_ttls, watches_keys) = (random.bool(), form == CommandForm::Multi && random.bool());
        Self { generated, form, repeat_count: 1, has_ttls, watches_keys }
    }

    /// Returns the number of keys to create for the request.
    pub(super) fn key_count(&self) -> usize {
        let GeneratedCommand { command, key_count, .. } = self.generated;
        if is_keyspace_wide(command) { KEYS_MAX } else { key_count.max(1) }
    }

    /// Returns all routes that apply to the request, with `Route::OneGroup` first.
    pub(super) fn routes(&self) -> Vec<Route> {
        let mut routes = vec![Route::OneGroup, Route::Optimistic, Route::TxnLockingSlotRanges];
        if !is_keyspace_wide(self.generated.command) {
            let count = self.key_count();
            routes.push(Route::CrossGroup(KEYS_MAX));
            routes.extend((count == 1).then_some(Route::UnderPipelineLock));
            routes.extend((0..count).filter(|_| count > 1).map(Route::CrossGroup));
        }
        routes
    }

    pub(super) fn set_up_groups(&self, route: Route, setups: InitialKeyStates) -> TestGroups {
        let uses_all = is_keyspace_wide(self.generated.command);
        let mut groups = TestGroups::new(ClusterVersion::NEWEST, route.crosses_groups(), uses_all);
        for (key, &setup) in setups[..self.key_count()].iter().enumerate() {
            groups.set_up_key(key, setup, self.generated.fixture, self.has_ttls);
            if self.watches_keys && setup != KeySetup::Expired {
                let reply = groups.write(SLOTS[key], &call_of(["WATCH", KEYS[key]])).unwrap();
                let token = str::from_utf8(&reply).unwrap().lines().last().unwrap();
                groups.watched_keys.extend([KEYS[key].into(), token.into()]);
            }
        }
        if uses_all {
            // Add keys to one slot, so that a keyspace-wide command finds several keys in one slot range.
            groups.write(SLOTS[1], &call_of("MSET {c}x 1 {c}y 2 {c}z 3".split(' '))).unwrap();
        }
        groups
    }

    /// Returns whether the command failed, looking inside the reply of its transaction or script.
    pub(super) fn is_error(&self, reply: &[u8]) -> bool {
        let is_wrapped = matches!(self.form, CommandForm::Multi | CommandForm::Script);
        reply.starts_with(b"-") || is_wrapped && reply.starts_with(b"*3\r\n:1\r\n-")
    }

    /// Sends the request by `route`. Returns the reply, or `None` if it was rejected without being executed.
    pub(super) fn send(&self, groups: &mut TestGroups, route: Route) -> Option<Vec<u8>> {
        groups.advance_clock();
        let home = match route {
            Route::CrossGroup(key) => key,
            Route::TxnLockingSlotRanges => KEYS_MAX,
            _ => 0,
        };
        let (slot, call, command) =
            (SLOTS[home], self.encode_call(groups, home), self.generated.command);
        match route {
            Route::OneGroup if self.is_blocking() => block_then_cancel(groups, &call),
            Route::OneGroup if self.form == CommandForm::Plain && command.is_read() => {
                groups.read(slot, &call)
            }
            // An exactly-once (`ONCE`) command with several keys must use `Route::Optimistic`. Sent directly, it would store
            // the error for a key in another group as its result.
            Route::OneGroup if self.form != CommandForm::ExactlyOnce || self.key_count() == 1 => {
                groups.write(slot, &call)
            }
            Route::OneGroup | Route::Optimistic => {
                let answer = groups.write(slot, &[Step::Local.head(), call].concat())?;
                match Answer::read(&answer) {
                    Some(Answer::Committed(_, reply)) => Some(reply.to_vec()),
                    Some(Answer::Foreign) => None,
                    _ => Some(answer),
                }
            }
            Route::UnderPipelineLock => {
                groups.try_pipeline_lock(NONCE, home).then_some(())?;
                let reply = groups.write(slot, &[Step::Within.of_claim(NONCE), call].concat());
                groups.apply_final_step(slot, &Step::Release.of_claim(NONCE));
                reply
            }
            Route::CrossGroup(_) => run_transaction(groups, slot, None, &call),
            Route::TxnLockingSlotRanges => {
                let next_slots = SLOTS.iter().filter_map(|slot| Slot::new(slot.number() + 1));
                let range_starts = next_slots.filter(|_| !is_keyspace_wide(command)).chain(*SLOTS);
                run_transaction(groups, slot, Some(&SlotRanges::new(range_starts, slot)), &call)
            }
        }
    }

    /// Returns whether the request is wrapped in the internal blocking call (`BLOCK`) if one group has all its keys.
    pub(super) fn is_blocking(&self) -> bool {
        self.generated.command.has(Flags::BLOCKING)
            && (self.form == CommandForm::Plain
                || self.form == CommandForm::ExactlyOnce && self.key_count() == 1)
    }

    /// Encodes the request as a call to the slot of key number `home`.
    pub(super) fn encode_call(&self, groups: &TestGroups, home: usize) -> Vec<u8> {
        let GeneratedCommand { command, ref words, key_count, .. } = self.generated;
        let head = call_of(is_keyspace_wide(command).then_some("KEYSPACE"));
        let (own, count) = ([head, call_of(words)].concat(), call_of(["INCR", COUNTER_KEY]));
        let parts = match self.form {
            CommandForm::Plain => vec![own],
            CommandForm::Multi => vec![
                call_of(["EXEC", &(groups.watched_keys.len() / 2).to_string()]),
                call_of(&groups.watched_keys),
                call_of([&count].into_iter().chain(vec![&own; self.repeat_count]).chain([&count])),
            ],
            CommandForm::Script => vec![
                call_of(["RUN", "", "", ""]),
                call_of([WRAPPER_SCRIPT.replace("TIMES", &self.repeat_count.to_string())]),
                call_of([&(1 + key_count).to_string(), COUNTER_KEY]),
                call_of(&KEYS[..key_count]),
                call_of(words),
            ],
            CommandForm::ExactlyOnce => {
                vec![call_of(["ONCE", KEYS[home], &format!("{START_MS}-1-1"), "1"]), own]
            }
        };
        Scope { database: 0, is_across: self.key_count() > 1 || home > 0 }.around(&parts.concat())
    }
}

/// Sends one step of a blocking wait, such as `START` or `CANCEL`, to the slot of the first key.
pub(super) fn send_wait_request(
    groups: &mut TestGroups,
    step: &str,
    call: &[u8],
) -> Option<Vec<u8>> {
    groups.write(SLOTS[0], &[&call_of(["BLOCK", step, "id"]), call].concat())
}

fn block_then_cancel(groups: &mut TestGroups, call: &[u8]) -> Option<Vec<u8>> {
    let reply = send_wait_request(groups, "START", call)?;
    if WaitNotice::read(&reply).is_none() {
        return Some(reply);
    }
    groups.resource_limit = None;
    assert_eq!(send_wait_request(groups, "CANCEL", call).unwrap(), b"+CANCELLED\r\n");
    Some(b"_\r\n".to_vec())
}

/// Makes one attempt at a cross-group transaction, and releases all its locks afterwards.
fn run_transaction(
    groups: &mut TestGroups,
    home: Slot,
    ranges: Option<&SlotRanges>,
    call: &[u8],
) -> Option<Vec<u8>> {
    let mut transaction =
        Transaction { since: 2, nonce: NONCE, home, fence: NO_FENCE, lease_ms: 100, joins: 0 };
    let range_starts = ranges.map_or_default(|ranges| call_of([RUNS, &ranges.to_bytes()]));
    let (mut receipts, mut prepared) = (BTreeMap::new(), Vec::new());
    let mut decide = || {
        for round in 0..ROUNDS_MAX {
            let step = if round == 0 { Step::Try } else { Step::TryHolding }.of(&transaction);
            let all = call_of([call_of(receipts.values())]);
            let answer = groups.write(home, &[&step, &all, &range_starts, call].concat())?;
            let Some(Answer::Needs(fence, needs)) = Answer::read(&answer) else {
                return Some(answer);
            };
            transaction.fence = fence;
            prepared.extend((round == 1).then_some(home));
            for (slot, requests) in needs {
                let last =
                    call_of(ranges.map(|ranges| ranges.last_of(slot).number().to_le_bytes()));
                let prepare_call =
                    [Step::Hold.of(&transaction), call_of([requests]), last].concat();
                let answer = groups.write(slot, &prepare_call)?;
                prepared.push(slot);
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
            prepared.retain(|slot| !slots.contains(slot));
            for slot in slots {
                groups.apply_final_step(slot, &Step::Run.of(&transaction));
            }
            groups.apply_final_step(home, &Step::Forget.of(&transaction));
            Some(reply.to_vec())
        }
        Some(Answer::Busy(_) | Answer::Draining | Answer::Lacks(_)) => None,
        _ => Some(answer),
    });
    for slot in prepared {
        groups.apply_final_step(slot, &Step::Drop.of(&transaction));
    }
    reply
}
