//! `ASK`: a slot describes its keys to a rehearsal, and executes its commands on a scratch copy of them.
//!
//! A large value shares its nodes with its copy, so a command costs there what it costs on the key. A rehearsal that
//! has locked a range of slots gets a copy of all tables.

use std::ops::RangeInclusive;

use sunstar_base::Slot;
use sunstar_base::call::{arguments_of, push_argument};
use sunstar_base::scope::Scope;
use sunstar_commands::Id;
use sunstar_meter as meter;
use sunstar_store::indexes::LockMode;
use sunstar_store::slots::{Moment, SlotTables};
use sunstar_store::table::{Located, Name, cost_of};
use sunstar_txn::Answer;
use sunstar_txn::encoding::{take_argument, take_word};
use sunstar_txn::envelope::{Extent, StepCall};

use super::format::{
    ASIDE, CHECK, DESCRIBE, Description, FETCH, Header, LIST, LOAD, PART, Part, RECALL, REPLAY,
    RUN, Reading, Response, STAGED, WATCHED, sign_of, write_response,
};
use crate::calls::call::Call;
use crate::calls::failure::{Failure, MALFORMED, unknown_command};
use crate::calls::keyspace::Keyspace;
use crate::calls::memory::size;
use crate::calls::reply::Reply;
use crate::calls::{Args, Outcome, whole};
use crate::commands::cross::answers::write_answer;
use crate::commands::cross::participant::admit;
use crate::commands::cross::prepared::DRAWS_APART;
use crate::commands::cross::proposal::Proposal;
use crate::commands::cross::transfers;
use crate::commands::keyspace::pages::Page;
use crate::commands::keyspace::slots::Search;
use crate::commands::transactions::{once, watch};
use crate::state::State;
use crate::state::scratches::Scratch;

/// The failure that ends a read whose rehearsal has to run again. The read's receipt is empty.
const STALE: Failure = Failure::Elsewhere;

/// One `ASK` that is being answered.
struct Asking<'a> {
    header: Header,
    scratch: &'a mut Scratch,
    /// The range that the rehearsal has locked from this slot on, if it uses the whole keyspace.
    range: Option<RangeInclusive<Slot>>,
    /// The instructions that the commands have taken so far.
    work: u64,
}

/// Answers an `ASK`, which may be malformed.
pub(crate) fn ask(space: &mut Keyspace<'_>, step: &StepCall<'_>, reply: &mut Reply) -> Outcome {
    if !space.rules().has_rehearsals() {
        return Err(unknown_command(&[b"ASK"]));
    }
    let StepCall::Ask(named, mut body, extent) = *step else { return Err(MALFORMED) };
    let proposal = Proposal::of(named, space.rules());
    let header = Header::take(&mut body).ok_or(MALFORMED)?;
    if header.reads == 0 {
        // This is also how a gateway releases a copy, which no lock may delay.
        space.state().scratches.borrow_mut().take(header.scratch);
    }
    let Some(mut prepared) = admit(space, &proposal, Extent::Slot, reply)? else { return Ok(()) };
    let kept = space.state().scratches.borrow_mut().take(header.scratch);
    let mut scratch = kept.unwrap_or_default();
    let mut receipt = Err(STALE);
    if scratch.reads == header.reads && prepared.last.is_none() == (extent == Extent::Slot) {
        let range = prepared.last.map(|last| space.slot..=last);
        let mut asking = Asking { header, scratch: &mut scratch, range, work: 0 };
        let usage;
        (receipt, usage) =
            space.using(proposal.usage(&prepared), |space| asking.answer(space, body));
        if let Some(refusal) = proposal.judge(space, &mut prepared, usage, false) {
            // Only a slot's own keys are locked, so the same read will do.
            keep(space, header, scratch);
            return proposal.refuse(space, refusal, reply);
        }
    } else if scratch.reads == header.reads.wrapping_add(1) {
        receipt = Ok(std::mem::take(&mut scratch.receipt));
    }
    write_answer(reply, &Answer::Receipt(&[]))?;
    match receipt {
        Ok(receipt) => {
            reply.encoded(&receipt);
            if header.is_kept || header.has_more || scratch.export.is_some() {
                let fragment = if header.has_more { body } else { &[] };
                let repeats = scratch.reads != header.reads;
                scratch.fragments.truncate(if header.has_more { usize::MAX } else { 0 });
                scratch.fragments.extend_from_slice(if repeats { &[] } else { fragment });
                (scratch.reads, scratch.receipt) = (header.reads.wrapping_add(1), receipt);
                keep(space, header, scratch);
            }
            Ok(())
        }
        Err(Failure::Elsewhere) => Ok(()),
        Err(failure) => Err(failure),
    }
}

fn keep(space: &Keyspace<'_>, header: Header, scratch: Box<Scratch>) {
    if scratch.reads > 0 {
        space.state().scratches.borrow_mut().keep(header.scratch, scratch, space.tables());
    }
}

impl Asking<'_> {
    /// Runs the queries, and returns the receipt. It ends with the first query that meets a limit.
    fn answer(&mut self, space: &mut Keyspace<'_>, fragment: &[u8]) -> Response {
        let joined;
        let mut queries = match &self.scratch.fragments[..] {
            _ if self.header.has_more => &[],
            [] => fragment,
            earlier => {
                joined = [earlier, fragment].concat();
                &joined
            }
        };
        let mut replies = Vec::new();
        while let Some(query) = take_argument(&mut queries) {
            space.begin_work();
            let response = match self.query(space, &arguments_of(query).ok_or(MALFORMED)?) {
                Err(Failure::Elsewhere) => return Err(STALE),
                response => response.transpose(),
            };
            if let Some(response) = &response {
                write_response(response, &mut replies);
            }
            space.check_working_memory(2 * replies.len())?;
            if response.is_some_and(|response| response.is_err_and(|it| it.is_limit())) {
                break;
            }
        }
        let (date, date_ahead_ms, mut receipt) = (space.date(), space.date_ahead(), Vec::new());
        let (work_max, reply_max) = (space.limits.work_max, space.limits.long_reply_max as u64);
        Reading { date, date_ahead_ms, work_max, work: self.work, reply_max }.write(&mut receipt);
        receipt.extend_from_slice(&replies);
        Ok(receipt)
    }

    fn query(
        &mut self,
        space: &mut Keyspace<'_>,
        query: &[&[u8]],
    ) -> Result<Option<Vec<u8>>, Failure> {
        let number = |mut bytes: &[u8]| take_word(&mut bytes).ok_or(MALFORMED);
        let (slot, tables) = (space.slot, space.tables());
        let response = match *query {
            [FETCH, key, bytes_max] => {
                // Counts as a use for eviction in every database: the commands run on a copy, and their database is not known here.
                if tables.notes_use() {
                    for (database, _) in tables.in_databases(Slot::of_key(key), key) {
                        let name = Name { database, ..Name::of_key(key) };
                        tables.touch(Located { slot: Slot::of_key(key), hash: name.hash() }, name);
                    }
                    tables.spare_key(Slot::of_key(key), key);
                }
                describe(space, key, number(bytes_max)?)
            }
            [CHECK, key] => {
                wait_for_log(space, key);
                describe(space, key, 0)
            }
            [WATCHED, key, sign] => {
                let is_unchanged = space.within(Slot::of_key(key), Scope::default(), |space| {
                    watch::is_unchanged(space, key, sign)
                });
                Ok(vec![is_unchanged?.into()])
            }
            [RECALL, _, token, sequence] if once::is_settled(space, token, sequence) => {
                let (all, mut reply) = (&[query, &[b"PING"]].concat(), Reply::default());
                once::once(space, Args { command: Id::CALL_ONCE.command(), all }, &mut reply)?;
                Ok(reply.into_bytes())
            }
            [RECALL, ..] => Ok(Vec::new()),
            [LOAD, key, sign] if sign_of(tables, key) == number(sign)? => {
                let copy = self.tables(space);
                for (database, entry) in tables.in_databases(Slot::of_key(key), key) {
                    let name = Name { database, ..Name::of_key(key) };
                    copy.raw_cursor(Slot::of_key(key), name).put_copy(entry, 0, entry.expiry());
                }
                return Ok(None);
            }
            [STAGED, name] if let Some(entry) = space.record(name) => {
                self.tables(space).raw_cursor(slot, Name::of_record(name)).put_copy(entry, 0, 0);
                return Ok(None);
            }
            [LOAD | STAGED, ..] => Err(STALE),
            [REPLAY, first, mut writes] => {
                for ordinal in number(first)?.. {
                    let Some(write) = take_argument(&mut writes) else { break };
                    space.begin_work();
                    self.on_copy(space, |copy| execute(copy, ordinal, write)).map_err(|it| {
                        // The write has succeeded before, so an error means that a key has changed.
                        if it.is_limit() { it } else { STALE }
                    })?;
                }
                return Ok(None);
            }
            [name @ (RUN | ASIDE), ordinal, request] => {
                let ordinal = number(ordinal)?;
                let response = self.on_copy(space, |copy| {
                    copy.range.take_if(|_| name == ASIDE);
                    execute(copy, ordinal, request)
                });
                self.work += meter::used();
                response
            }
            [DESCRIBE, key, bytes_max] => {
                Ok(Description::of(self.tables(space), slot, key, number(bytes_max)?).to_bytes())
            }
            [PART, key, &[database]] => Ok(self.next_part(space, key, database)),
            [LIST, cursor, count, &[database], ref options @ ..] => {
                let mut search = Search::read(options, space.rules())?;
                search.count = number(count)?;
                let cursor = number(cursor)?;
                let response = self.on_copy(space, |copy| {
                    copy.in_database(database, |copy| list(copy, cursor, &search))
                });
                self.work += meter::used();
                response
            }
            _ => Err(MALFORMED),
        };
        response.map(Some)
    }

    fn tables(&mut self, space: &Keyspace<'_>) -> &mut SlotTables {
        self.scratch.tables.get_or_insert_with(|| {
            let mut tables =
                if self.range.is_some() { space.tables().fork() } else { SlotTables::scratch() };
            tables.set_moment(Moment { rules: space.rules(), ..Moment::default() });
            tables
        })
    }

    /// Runs `work` on the copy, at the rehearsal's time.
    fn on_copy<T>(&mut self, space: &Keyspace<'_>, work: impl FnOnce(&mut Keyspace<'_>) -> T) -> T {
        self.tables(space);
        let mut state = State::of(self.scratch.tables.take().expect("they were just made"));
        let mut copy = Keyspace::write(&mut state, space.dispatcher, space.slot, space.bounds());
        (copy.owner, copy.scope.is_across) = (space.owner, self.range.is_some());
        copy.range.clone_from(&self.range);
        // The copies of other rehearsals come out of the same room.
        copy.working_bytes = size(space.state().scratches.borrow().bytes());
        let result = self.header.context.apply(&mut copy, work);
        drop(copy);
        self.scratch.tables = Some(state.tables);
        result
    }

    /// The next part of a key's value; empty if the key does not exist. From cluster version 6 on, the cost of the whole
    /// value follows the part.
    fn next_part(&mut self, space: &Keyspace<'_>, key: &[u8], database: u8) -> Vec<u8> {
        space.tables().spare_key(Slot::of_key(key), key);
        let (at, mut bytes) = (self.scratch.export.take().unwrap_or_default(), Vec::new());
        let mut entries = self.tables(space).in_databases(Slot::of_key(key), key);
        let entry = entries.find(|it| it.0 == database).map(|it| it.1);
        let found = entry.map(|entry| (Part::of(entry, at), cost_of(entry).actual));
        drop(entries);
        if let Some(((part, next), cost)) = found {
            part.write(&mut bytes);
            if space.rules().announces_staged_cost() {
                bytes.extend(cost.to_le_bytes());
            }
            self.scratch.export = next;
        }
        bytes
    }
}

/// Executes a request as the write with this ordinal would be at the commit. Returns its reply.
pub(super) fn execute(space: &mut Keyspace<'_>, ordinal: u64, request: &[u8]) -> Response {
    let args = arguments_of(request).ok_or(MALFORMED)?;
    space.draw_from(ordinal << DRAWS_APART);
    let mut reply = space.inner_reply(Vec::new());
    let outcome = transfers::run(space, Call::resolve(space, &args), &mut reply);
    whole::check_running(space, reply.len()).and(outcome)?;
    Ok(reply.into_bytes())
}

/// Describes a key. The read goes on past a lock, so that the rehearsal waits for all its keys at once.
fn describe(space: &Keyspace<'_>, key: &[u8], bytes_max: u64) -> Response {
    space.check_key(key)?;
    _ = space.use_key(key, LockMode::Shared);
    Ok(Description::of(space.tables(), space.slot, key, bytes_max).to_bytes())
}

/// Touches what has expired of a key by the read's own clock. The read then counts only once the log has reached that time.
fn wait_for_log(space: &Keyspace<'_>, key: &[u8]) {
    let (slot, tables) = (space.slot, space.tables());
    for (_, entry) in tables.in_databases(slot, key).filter(|it| !tables.is_gone(slot, it.1)) {
        entry.collection().map(|collection| space.without_due(key, collection, None));
    }
}

/// Encodes a page of `SCAN`: the next cursor, and each key after its own cursor.
fn list(space: &Keyspace<'_>, cursor: u64, search: &Search<'_>) -> Response {
    let Page { keys, next } = Page::read(space, cursor, search)?;
    let mut bytes = next.to_le_bytes().to_vec();
    for (cursor, key) in keys {
        bytes.extend(cursor.to_le_bytes());
        push_argument(&mut bytes, key);
    }
    Ok(bytes)
}
