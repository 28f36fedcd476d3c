//! Answers the queries (`ASK`) of a gateway's rehearsal: describes a slot's keys, and executes the run's commands on
//! temporary copies of them.
//!
//! A large value is copied on write, so a command costs the same on the copy. A run that has locked a range of slots
//! gets a copy of all tables.

use std::ops::RangeInclusive;

use sunstar_base::Slot;
use sunstar_base::call::{arguments_of, push_argument};
use sunstar_base::scope::Scope;
use sunstar_meter as meter;
use sunstar_store::indexes::LockMode;
use sunstar_store::slots::{LogEntryContext, SlotTables};
use sunstar_store::table::{Location, Name, entry_cost};
use sunstar_txn::Answer;
use sunstar_txn::encoding::{take_argument, take_word};
use sunstar_txn::envelope::{CoveredSlots, StepCall};

use super::format::{
    KeySummary, QUERY_CACHED_REPLY, QUERY_CHECK_KEY, QUERY_CHECK_WATCH, QUERY_DESCRIBE_KEY,
    QUERY_FETCH_KEY, QUERY_LIST_KEYS, QUERY_LOAD_KEY, QUERY_LOAD_UPLOADED_VALUE,
    QUERY_REPLAY_WRITES, QUERY_RUN_COMMAND, QUERY_RUN_WITHOUT_SLOT_CHECK, QUERY_VALUE_PIECE,
    QueryHeader, QueryResponseHeader, Response, ValuePiece, key_state_hash, write_response,
};
use crate::calls::call::Call;
use crate::calls::failure::{Failure, MALFORMED, unknown_command};
use crate::calls::memory::to_usize;
use crate::calls::{Keyspace, Outcome, Reply, atomicity};
use crate::commands::cross::answers::write_answer;
use crate::commands::cross::participant::begin_prepare;
use crate::commands::cross::prepared::LOG2_RNG_DRAWS_PER_REQUEST;
use crate::commands::cross::transfers;
use crate::commands::cross::txn_step::TxnStep;
use crate::commands::keyspace::scan_page::ScanPage;
use crate::commands::keyspace::slots::ScanArgs;
use crate::commands::transactions::{once, watch};
use crate::state::State;
use crate::state::scratch_copies::ScratchCopy;

/// The error for a query after which the gateway must rerun its transaction. It is sent as an empty response.
const STALE_QUERY_ERROR: Failure = Failure::SlotNotServed;

/// Answers one batch of queries about a slot's keys, for a gateway that runs a transaction on copies of them.
struct QueryHandler<'a> {
    header: QueryHeader,
    scratch_copy: &'a mut ScratchCopy,
    /// The slots, from this one on, that the gateway's transaction has locked for commands such as `KEYS`.
    locked_range: Option<RangeInclusive<Slot>>,
    work_used: u64,
}

/// Answers the key queries (`ASK`) that a gateway sends while it tries out a cross-group script or transaction.
pub(crate) fn handle_queries(
    space: &mut Keyspace<'_>,
    step: &StepCall<'_>,
    reply: &mut Reply,
) -> Outcome {
    if !space.rules().has_rehearsals() {
        return Err(unknown_command(&[b"ASK"]));
    }
    let StepCall::ReadForRehearsal(step_header, mut body, extent) = *step else {
        return Err(MALFORMED);
    };
    let txn_step = TxnStep::new(step_header, space.rules());
    let header = QueryHeader::decode(&mut body).ok_or(MALFORMED)?;
    if header.earlier_requests == 0 {
        // A query numbered 0 starts afresh, so drop the key copies kept for the gateway's earlier queries. Gateways
        // also send one just to free those copies, so do this before a lock check can return early.
        space.state().scratch_copies.borrow_mut().take(header.scratch_copy_id);
    }
    let Some(mut prepared) = begin_prepare(space, &txn_step, CoveredSlots::Slot, reply)? else {
        return Ok(());
    };
    let kept = space.state().scratch_copies.borrow_mut().take(header.scratch_copy_id);
    let mut scratch = kept.unwrap_or_default();
    let mut response = Err(STALE_QUERY_ERROR);
    if scratch.served_request_count == header.earlier_requests
        && prepared.locked_range_end.is_none() == (extent == CoveredSlots::Slot)
    {
        let locked_range = prepared.locked_range_end.map(|last| space.slot..=last);
        let mut handler =
            QueryHandler { header, scratch_copy: &mut scratch, locked_range, work_used: 0 };
        let usage;
        (response, usage) = space
            .with_lock_state(txn_step.initial_lock_state(&prepared), |space| {
                handler.answer_queries(space, body)
            });
        if let Some(refusal) = txn_step.validate_and_lock(space, &mut prepared, usage, false) {
            // The real keys are locked, but this run's private copies of them are still valid. Keep those for the retry.
            retain_scratch_copy(space, header, scratch);
            return txn_step.refuse(space, refusal, reply);
        }
    } else if scratch.served_request_count == header.earlier_requests.wrapping_add(1) {
        response = Ok(std::mem::take(&mut scratch.last_response));
    }
    write_answer(reply, &Answer::Receipt(&[]))?;
    match response {
        Ok(response) => {
            reply.push_raw(&response);
            if header.keeps_scratch_copy || header.has_more || scratch.next_piece_cursor.is_some() {
                let fragment = if header.has_more { body } else { &[] };
                let repeats = scratch.served_request_count != header.earlier_requests;
                scratch.partial_query_bytes.truncate(if header.has_more { usize::MAX } else { 0 });
                scratch.partial_query_bytes.extend_from_slice(if repeats { &[] } else { fragment });
                (scratch.served_request_count, scratch.last_response) =
                    (header.earlier_requests.wrapping_add(1), response);
                retain_scratch_copy(space, header, scratch);
            }
            Ok(())
        }
        Err(Failure::SlotNotServed) => Ok(()),
        Err(failure) => Err(failure),
    }
}

fn retain_scratch_copy(space: &Keyspace<'_>, header: QueryHeader, scratch: Box<ScratchCopy>) {
    if scratch.served_request_count > 0 {
        let mut copies = space.state().scratch_copies.borrow_mut();
        copies.insert(header.scratch_copy_id, scratch, space.tables());
    }
}

impl QueryHandler<'_> {
    /// Runs the queries and returns the encoded response. Stops after the first query that exceeds a limit.
    fn answer_queries(&mut self, space: &mut Keyspace<'_>, fragment: &[u8]) -> Response {
        let joined;
        let mut queries = match &self.scratch_copy.partial_query_bytes[..] {
            _ if self.header.has_more => &[],
            [] => fragment,
            earlier => {
                joined = [earlier, fragment].concat();
                &joined
            }
        };
        let mut replies = Vec::new();
        while let Some(query) = take_argument(&mut queries) {
            space.start_work_meter();
            let response = match self.answer_query(space, &arguments_of(query).ok_or(MALFORMED)?) {
                Err(Failure::SlotNotServed) => return Err(STALE_QUERY_ERROR),
                response => response.transpose(),
            };
            if let Some(response) = &response {
                write_response(response, &mut replies);
            }
            space.check_working_memory(2 * replies.len())?;
            if response.is_some_and(|response| response.is_err_and(|it| it.is_limit_error())) {
                break;
            }
        }
        let header = QueryResponseHeader {
            unix_ms: space.unix_ms(),
            wall_offset_ms: space.wall_offset_ms(),
            work_max: space.limits.work_max,
            work_used: self.work_used,
            reply_max: space.limits.piecewise_reply_max as u64,
        };
        let mut body = Vec::new();
        header.encode(&mut body);
        body.extend_from_slice(&replies);
        Ok(body)
    }

    fn answer_query(
        &mut self,
        space: &mut Keyspace<'_>,
        query: &[&[u8]],
    ) -> Outcome<Option<Vec<u8>>> {
        let number = |mut bytes: &[u8]| take_word(&mut bytes).ok_or(MALFORMED);
        let (slot, tables) = (space.slot, space.tables());
        let response = match *query {
            [QUERY_FETCH_KEY, key, bytes_max] => {
                describe_key(space, key, number(bytes_max)?, record_access)
            }
            [QUERY_CHECK_KEY, key] => describe_key(space, key, 0, record_expiry_use),
            [QUERY_CHECK_WATCH, key, sign] => {
                let is_unchanged = space.in_scope(Slot::of_key(key), Scope::default(), |space| {
                    watch::is_unchanged(space, key, sign)
                });
                Ok(vec![is_unchanged?.into()])
            }
            [QUERY_CACHED_REPLY, _, token, sequence] => {
                once::recall(space, token, sequence).map(Option::unwrap_or_default)
            }
            [QUERY_LOAD_KEY, key, hash] if key_state_hash(tables, key) == number(hash)? => {
                let copy = self.scratch_slot_tables(space);
                for (database, entry) in tables.find_in_dbs(Slot::of_key(key), key) {
                    let name = Name { database, ..Name::of_user_key(key) };
                    let mut cursor = copy.raw_cursor(Slot::of_key(key), name);
                    cursor.copy_value_from(entry, 0, entry.expiry());
                }
                return Ok(None);
            }
            [QUERY_LOAD_UPLOADED_VALUE, name] if let Some(entry) = space.internal_record(name) => {
                let copy = self.scratch_slot_tables(space);
                copy.raw_cursor(slot, Name::of_internal_record(name)).copy_value_from(entry, 0, 0);
                return Ok(None);
            }
            [QUERY_LOAD_KEY | QUERY_LOAD_UPLOADED_VALUE, ..] => Err(STALE_QUERY_ERROR),
            [QUERY_REPLAY_WRITES, first, mut writes] => {
                for ordinal in number(first)?.. {
                    let Some(write) = take_argument(&mut writes) else { break };
                    space.start_work_meter();
                    // This write already succeeded in the gateway's rehearsal, so an error means that a key has changed
                    // since.
                    self.run_on_key_copies(space, |copy| execute_request(copy, ordinal, write))
                        .map_err(|it| if it.is_limit_error() { it } else { STALE_QUERY_ERROR })?;
                }
                return Ok(None);
            }
            [name @ (QUERY_RUN_COMMAND | QUERY_RUN_WITHOUT_SLOT_CHECK), ordinal, request] => {
                let ordinal = number(ordinal)?;
                let response = self.run_on_key_copies(space, |copy| {
                    copy.slot_range.take_if(|_| name == QUERY_RUN_WITHOUT_SLOT_CHECK);
                    execute_request(copy, ordinal, request)
                });
                self.work_used += meter::used();
                response
            }
            [QUERY_DESCRIBE_KEY, key, bytes_max] => {
                let copy = self.scratch_slot_tables(space);
                Ok(KeySummary::new(copy, slot, key, number(bytes_max)?).to_bytes())
            }
            [QUERY_VALUE_PIECE, key, &[database]] => {
                Ok(self.next_value_piece(space, key, database))
            }
            [QUERY_LIST_KEYS, cursor, count, &[database], ref options @ ..] => {
                let mut search = ScanArgs::parse(options, space.rules())?;
                search.count = number(count)?;
                let cursor = number(cursor)?;
                let response = self.run_on_key_copies(space, |copy| {
                    copy.in_database(database, |copy| encode_scan_page(copy, cursor, &search))
                });
                self.work_used += meter::used();
                response
            }
            _ => Err(MALFORMED),
        };
        response.map(Some)
    }

    fn scratch_slot_tables(&mut self, space: &Keyspace<'_>) -> &mut SlotTables {
        self.scratch_copy.tables.get_or_insert_with(|| {
            let has_range = self.locked_range.is_some();
            let mut tables =
                if has_range { space.tables().scratch_copy() } else { SlotTables::new_scratch() };
            let rules = space.rules();
            tables.set_log_context(LogEntryContext { rules, ..LogEntryContext::default() });
            tables
        })
    }

    /// Runs `work` on the temporary key copies kept for a transaction that a gateway is running, at its timestamp.
    fn run_on_key_copies<T>(
        &mut self,
        space: &Keyspace<'_>,
        work: impl FnOnce(&mut Keyspace<'_>) -> T,
    ) -> T {
        self.scratch_slot_tables(space);
        let mut state =
            State::from_tables(self.scratch_copy.tables.take().expect("they were just made"));
        let bounds = space.call_context();
        let mut copy = Keyspace::for_write(&mut state, space.dispatcher, space.slot, bounds);
        (copy.piece_owner, copy.scope.is_across) = (space.piece_owner, self.locked_range.is_some());
        copy.slot_range.clone_from(&self.locked_range);
        // Count the key copies kept for other cross-group transactions as used memory, since all share one budget.
        copy.working_memory_bytes = to_usize(space.state().scratch_copies.borrow().bytes());
        let result = self.header.execution_context.run_in_context(&mut copy, work);
        drop(copy);
        self.scratch_copy.tables = Some(state.tables);
        result
    }

    /// Returns the next piece of a key's value; empty if the key does not exist. From cluster version 6 on, the whole
    /// value's size in memory follows the piece.
    fn next_value_piece(&mut self, space: &Keyspace<'_>, key: &[u8], database: u8) -> Vec<u8> {
        space.tables().protect_key_from_eviction(Slot::of_key(key), key);
        let (at, mut bytes) =
            (self.scratch_copy.next_piece_cursor.take().unwrap_or_default(), Vec::new());
        let mut entries = self.scratch_slot_tables(space).find_in_dbs(Slot::of_key(key), key);
        let entry = entries.find(|it| it.0 == database).map(|it| it.1);
        let found = entry.map(|entry| (ValuePiece::new(entry, at), entry_cost(entry).bytes));
        drop(entries);
        if let Some(((part, next), cost)) = found {
            part.write(&mut bytes);
            if space.rules().announces_staged_cost() {
                bytes.extend(cost.to_le_bytes());
            }
            self.scratch_copy.next_piece_cursor = next;
        }
        bytes
    }
}

/// Executes a request ahead of the commit and returns its reply. The request gets the same random numbers as it will at
/// commit, as the slot's `ordinal`-th write, so that both executions have the same result.
pub(super) fn execute_request(space: &mut Keyspace<'_>, ordinal: u64, request: &[u8]) -> Response {
    let args = arguments_of(request).ok_or(MALFORMED)?;
    space.set_random_numbers_drawn(ordinal << LOG2_RNG_DRAWS_PER_REQUEST);
    let mut reply = space.new_nested_reply(Vec::new());
    let outcome = transfers::run_request(space, Call::from_args(space, &args), &mut reply);
    atomicity::check_call_limits(space, reply.len()).and(outcome)?;
    Ok(reply.into_bytes())
}

/// Returns the encoded `KeySummary` of a key in any slot of the group, and has `record` note its use. A lock conflict is
/// recorded instead of failing the query, so that the rehearsal waits for all its keys at once.
fn describe_key(
    space: &mut Keyspace<'_>,
    key: &[u8],
    bytes_max: u64,
    record: fn(&Keyspace<'_>, &[u8]),
) -> Response {
    let (asked, slot) = (space.slot, Slot::of_key(key));
    space.check_key_length(key)?;
    if slot != asked && !space.tables().serves_slot(slot) {
        return Err(STALE_QUERY_ERROR);
    }
    space.in_scope(slot, space.scope, |space| {
        record(space, key);
        _ = space.check_key_lock(key, LockMode::Shared);
    });
    Ok(KeySummary::new(space.tables(), asked, key, bytes_max).to_bytes())
}

/// Records an access for eviction in every database, because the one that the commands will use is unknown here.
fn record_access(space: &Keyspace<'_>, key: &[u8]) {
    let (slot, tables) = (space.slot, space.tables());
    if tables.tracks_usage() {
        for (database, _) in tables.find_in_dbs(slot, key) {
            let name = Name { database, ..Name::of_user_key(key) };
            tables.touch(Location { slot, hash: name.hash() }, name);
        }
        tables.protect_key_from_eviction(slot, key);
    }
}

/// Looks up the expiry of the key and its hash fields only for the side effect: if any expired after the last log
/// entry's timestamp, the read's reply is held until a newer entry is logged.
fn record_expiry_use(space: &Keyspace<'_>, key: &[u8]) {
    let (slot, tables) = (space.slot, space.tables());
    for (_, entry) in tables.find_in_dbs(slot, key).filter(|it| !tables.is_expired(slot, it.1)) {
        entry.collection().map(|collection| space.without_expired_fields(key, collection, None));
    }
}

/// Encodes one `SCAN` result: the next cursor, and then each key preceded by its own cursor.
fn encode_scan_page(space: &Keyspace<'_>, cursor: u64, search: &ScanArgs<'_>) -> Response {
    let ScanPage { keys, next_cursor } = ScanPage::read(space, cursor, search)?;
    let mut bytes = next_cursor.to_le_bytes().to_vec();
    for (cursor, key) in keys {
        bytes.extend(cursor.to_le_bytes());
        push_argument(&mut bytes, key);
    }
    Ok(bytes)
}
