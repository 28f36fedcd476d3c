//! The bank workload, which tests cross-group transactions. Its Redis clients (tellers) move money, tokens and members
//! between keys of several slots.
//!
//! | promise | check |
//! |---|---|
//! | a transaction is whole, and nobody sees half of it | every read of all accounts, lists or sets finds their sum |
//! | a move that shares a commit with other transactions is whole too | those transactions count the lists' elements |
//! | it runs once under `ONCE`, and a later read sees it | each teller counts its transfers in a key of its own |
//! | a prepared slot commits the result that it reported | members that are popped at random are neither lost nor doubled |
//! | it commits as of the time of its prepare | a key that was saved from its expiry stays |
//! | other work on a locked slot waits, and runs once | tickets from one counter are all different, and no read of it goes back |
//! | a read of several groups sees one moment | a baton that goes back and forth is always in one place |
//! | commands on the whole keyspace see one moment | `KEYS` finds balanced accounts; marks are flushed all or none |
//! | nothing stays locked | the last audit gets its reply |
//!
//! A slot is locked for milliseconds, so tellers working at random times would rarely conflict. They work in *rounds*:
//! all start together, on the same kind of operation, and do not pause. Their slots are those of the other clients' hot
//! keys, so those clients' checks also cover locked slots.

mod operations;

use std::collections::BTreeSet;

use fastrand::Rng;
use sunstar_base::{Slot, Time};
use sunstar_client::Reply;

use self::operations::{BankOperation, BankRoundKind, ExpectedReply, KeyPrefixes, TOTAL_ELEMENTS};
use super::observations::Observations;
use super::sender::RetryingSender;
use crate::probes::Violation;
use crate::world::{ClientEvent, World};

/// The number of bank clients. It exceeds the usual node count, so that some share a gateway.
const BANK_CLIENTS: usize = 5;

/// The mean number of commands that a bank client sends per round.
const COMMANDS_PER_ROUND: u8 = 5;

/// The interval between rounds of the bank workload, as a multiple of the other Redis clients' mean pause.
pub(super) const ROUND_INTERVAL_FACTOR: u64 = 2;

/// The errors with which a gateway rejects cross-group commands and scripts until it knows the cluster version.
pub(super) const NOT_READY_ERRORS: [&str; 4] =
    ["CROSSSLOT", "ERR unknown command", "ERR scripts need", "ERR a script can use"];

#[derive(Debug, Default)]
pub(crate) struct BankWorkload {
    key_prefixes: KeyPrefixes,
    clients: Vec<BankClient>,
    /// The RNG seed that, with a workload round's number, selects the kind of operations in that round.
    seed: u64,
    pub(crate) is_initialized: bool,
    /// All values that increments of the shared counter have returned.
    counter_values: BTreeSet<i64>,
}

#[derive(Debug)]
struct BankClient {
    id: u64,
    random: Rng,
    sender: RetryingSender,
    expected_reply: ExpectedReply,
    /// The operation to send immediately, as a follow-up to the last reply.
    follow_up_operation: Option<BankOperation>,
    /// How many of the client's writes were acknowledged: cross-slot transactions, then single-slot writes.
    acked_writes: [i64; 2],
    idle_until: Time,
}

impl BankWorkload {
    /// Creates the bank's clients. `tags` are the hash tags of the slots to share with other clients.
    pub(crate) fn new(
        next_client: &mut u64,
        tags: impl Iterator<Item = String>,
        random: &mut Rng,
        world: &mut World,
    ) -> Self {
        let key_prefixes = KeyPrefixes::new(tags);
        world.register_slots_with_keys(key_prefixes.all().map(|it| Slot::of_key(it.as_bytes())));
        let numbers = *next_client..*next_client + BANK_CLIENTS as u64;
        *next_client = numbers.end;
        let client = |id| BankClient {
            id,
            random: random.fork(),
            sender: RetryingSender::new(id, random.fork()),
            expected_reply: ExpectedReply::ListElement,
            follow_up_operation: None,
            acked_writes: [0; 2],
            idle_until: Time(0),
        };
        let clients = numbers.map(client).collect();
        Self { key_prefixes, clients, seed: random.u64(..), ..Self::default() }
    }

    pub(crate) fn key_prefixes(&self) -> impl Iterator<Item = String> {
        self.key_prefixes.all().cloned()
    }

    pub(crate) fn has_client(&self, number: u64) -> bool {
        self.clients.iter().any(|client| client.id == number)
    }

    pub(crate) fn pending_command(&self) -> Option<&String> {
        self.clients.iter().find_map(|it| it.sender.pending_command())
    }

    /// Sends the requests that are due. Starts new commands only if `pause_us`, the mean pause, is given.
    pub(crate) fn poll(&mut self, pause_us: Option<u64>, world: &mut World) {
        for at in 0..self.clients.len() {
            if let Some(pause_us) = pause_us
                && self.clients[at].sender.command.is_none()
                && let Some(activity) = self.next_operation(at, pause_us, world)
            {
                self.start_operation(at, activity, world.now());
            }
            let client = &mut self.clients[at];
            client.sender.poll(client.idle_until, world);
        }
    }

    /// Starts the final reads of all accounts, lists and sets.
    pub(crate) fn start_audit(&mut self, now: Time) {
        if self.is_initialized {
            self.start_operation(0, BankOperation::Audit, now);
            self.start_operation(1, BankOperation::ReadAccounts, now);
        }
    }

    pub(crate) fn handle_client_event(
        &mut self,
        event: &ClientEvent,
        world: &mut World,
        observed: &mut Observations,
    ) -> Result<(), Violation> {
        let at = self.clients.iter().position(|it| it.id == event.client()).expect("it has it");
        let caller = &mut self.clients[at].sender;
        let Some(reply) = caller.handle_client_event(event, world, observed) else { return Ok(()) };
        let (command, began) = caller.command.take().expect("it was answered");
        if matches!(&reply, Reply::Error(error) if NOT_READY_ERRORS.iter().any(|it| error.starts_with(it)))
        {
            caller.retry_if_uncertain(command, began, world);
            return Ok(());
        }
        let Some(counter) = self.check_reply(at, &reply) else {
            let BankClient { expected_reply, acked_writes, .. } = &self.clients[at];
            let detail =
                format!("{command}: {reply:?}, not {expected_reply:?} after {acked_writes:?}");
            return Err(("a transaction across groups has a wrong reply", detail));
        };
        observed.count(counter);
        Ok(())
    }

    /// Picks an idle client's next operation, if one is due. A round lasts `ROUND_INTERVAL_FACTOR` mean pauses.
    fn next_operation(&mut self, at: usize, pause_us: u64, world: &World) -> Option<BankOperation> {
        let (client, now) = (&mut self.clients[at], world.now());
        if client.follow_up_operation.is_some() || now < client.idle_until {
            return client.follow_up_operation.take();
        }
        let period_us = ROUND_INTERVAL_FACTOR * pause_us;
        let number = now.0 / period_us;
        let round_kind = BankRoundKind::choose(&mut Rng::with_seed(self.seed ^ number));
        if !self.is_initialized || client.random.u8(..COMMANDS_PER_ROUND) == 0 {
            client.idle_until = Time((number + 1) * period_us);
        }
        if !self.is_initialized {
            return (at == 0).then_some(BankOperation::Initialize);
        }
        // Use whole-keyspace commands only if this run's instruction limit and time slices are large enough for them.
        let limits = world.spec.limits;
        let may_use_all = limits.work_max > 1_000_000 && limits.time_slice_work >= 1 << 12;
        Some(round_kind.pick_next(at, may_use_all, &mut client.random))
    }

    fn start_operation(&mut self, at: usize, activity: BankOperation, now: Time) {
        let highest_count = self.counter_values.last().copied().unwrap_or(0);
        let expected = match activity {
            BankOperation::Initialize => ExpectedReply::Initialized,
            BankOperation::Audit => ExpectedReply::AuditTotals,
            BankOperation::ReadAccounts => {
                ExpectedReply::Balances(self.clients.iter().map(|it| it.acked_writes[0]).collect())
            }
            BankOperation::Transfer(..) | BankOperation::RewriteMarkerKeys => {
                ExpectedReply::NextWriteCount(0)
            }
            BankOperation::MoveListElement(..) | BankOperation::MoveListElementBlocking(..) => {
                ExpectedReply::ListElement
            }
            BankOperation::CountListElements(_) => ExpectedReply::ListLengths,
            BankOperation::SingleSlotWrite => ExpectedReply::NextWriteCount(1),
            BankOperation::IncrementCounter(..) => ExpectedReply::CounterAbove(highest_count),
            BankOperation::ReadCounter(..) => ExpectedReply::CounterAtLeast(highest_count),
            BankOperation::MoveKey(..)
            | BankOperation::FindMovingKey(..)
            | BankOperation::ScanForMovingKey(..) => ExpectedReply::OneKeyFound,
            BankOperation::SetExpiring(place, _) => ExpectedReply::TtlSet(place),
            BankOperation::Persist(place) => ExpectedReply::PersistResult(place),
            BankOperation::CheckKeyAfterPersist(_, exists) => ExpectedReply::KeyExists(exists),
        };
        let command = self.key_prefixes.command_line_for(activity, at);
        let client = &mut self.clients[at];
        client.expected_reply = expected;
        client.sender.submit(command, activity.skips_exactly_once(), now);
    }

    /// Checks and records a reply. Returns the coverage counter to increment, or `None` if the reply is wrong.
    fn check_reply(&mut self, at: usize, reply: &Reply) -> Option<&'static str> {
        let client = &mut self.clients[at];
        match (&client.expected_reply, reply) {
            (ExpectedReply::Initialized, Reply::Null) => {
                self.is_initialized = true;
                Some("bank opened")
            }
            (&ExpectedReply::NextWriteCount(which), &Reply::Integer(count)) => {
                (count == client.acked_writes[which] + 1).then(|| {
                    client.acked_writes[which] = count;
                    ["transfer across slots", "write beside transfers"][which]
                })
            }
            (ExpectedReply::ListElement, Reply::Bulk(_) | Reply::Null) => {
                Some("element moved across slots")
            }
            (ExpectedReply::ListLengths, Reply::Array(replies)) => {
                let lengths = replies.iter().filter_map(|it| match it {
                    Reply::Integer(length) => Some(length),
                    _ => None,
                });
                (lengths.sum::<i64>() == TOTAL_ELEMENTS).then_some("elements counted amid moves")
            }
            (ExpectedReply::Balances(acked), Reply::Array(values)) => {
                are_balances_valid(values, acked).then_some("read across slots")
            }
            (ExpectedReply::AuditTotals, Reply::Array(sums)) => {
                let is_right = *sums
                    == [0, TOTAL_ELEMENTS, TOTAL_ELEMENTS, TOTAL_ELEMENTS].map(Reply::Integer);
                is_right.then_some("audit across slots")
            }
            (&ExpectedReply::CounterAbove(last), &Reply::Integer(ticket)) => {
                (ticket > last && self.counter_values.insert(ticket)).then_some("ticket drawn")
            }
            (&ExpectedReply::CounterAtLeast(last), Reply::Bulk(_) | Reply::Null) => {
                (parse_number(reply) >= last).then_some("tickets read")
            }
            (ExpectedReply::OneKeyFound, Reply::Integer(1)) => Some("baton found"),
            (&ExpectedReply::TtlSet(place), Reply::Simple(_)) => {
                client.follow_up_operation = Some(BankOperation::Persist(place));
                Some("loan made")
            }
            (&ExpectedReply::PersistResult(place), &Reply::Integer(kept @ (0 | 1))) => {
                client.follow_up_operation =
                    Some(BankOperation::CheckKeyAfterPersist(place, kept == 1));
                Some(if kept == 1 { "loan kept" } else { "loan expired" })
            }
            (&ExpectedReply::KeyExists(exists), &Reply::Integer(found)) => {
                (found == i64::from(exists)).then_some("loan checked")
            }
            _ => None,
        }
    }
}

fn are_balances_valid(values: &[Reply], acked: &[i64]) -> bool {
    let (accounts, counts) = values.split_at(values.len().saturating_sub(acked.len()));
    accounts.iter().map(parse_number).sum::<i64>() == 0
        && counts.len() == acked.len()
        && counts.iter().map(parse_number).zip(acked).all(|(count, acked)| count >= *acked)
}

fn parse_number(value: &Reply) -> i64 {
    match value {
        Reply::Bulk(text) => sunstar_base::decimal::read(text).unwrap_or(i64::MIN / 16),
        _ => 0,
    }
}
