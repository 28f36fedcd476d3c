//! Commands on the whole keyspace in a rehearsal, which has all slots locked for them.
//!
//! A script mostly goes on with the keys that it is told, page by page. So pages are read ahead, and their keys are
//! fetched together.

use std::collections::VecDeque;

use sunstar_base::Rules;
use sunstar_base::call::call_of;
use sunstar_base::scope::Scope;
use sunstar_commands::Id;
use sunstar_txn::encoding::{take_argument, take_word};
use sunstar_txn::rehearsal::Cue;

use super::format::{LIST, RUN};
use super::groups::{Queries, Target, query};
use super::run::{Run, empty_state};
use crate::calls::failure::{Failure, MALFORMED};
use crate::calls::keyspace::Keyspace;
use crate::calls::memory::size;
use crate::calls::reply::Reply;
use crate::calls::{Args, Outcome};
use crate::commands::cross::everywhere::merge;
use crate::commands::cross::replies::strings_in;
use crate::commands::keyspace::pages;
use crate::commands::keyspace::slots::{SCANNED_MAX, Search};

/// How many keys are fetched together, and how many listed keys are searched for the one that a command uses.
const FETCHED_KEYS: usize = 2_048;
const SEARCHED_KEYS: usize = 16_384;

/// The gateway drops its copies of keys when it has this many.
const KEPT_KEYS: usize = 16_384;

#[derive(Default)]
pub(super) struct Listing {
    /// The database and the options of the scan that was read ahead, and the last cursor that the script got.
    scan: (Vec<u8>, u64),
    /// The keys that were read ahead, each with the cursor after it, and the cursor after all of them.
    ahead: VecDeque<(u64, Vec<u8>)>,
    next: u64,
    /// How many entries the last round has looked at.
    count: u64,
    /// The keys of the last reply, from the first that is not fetched.
    response: VecDeque<Vec<u8>>,
}

impl Listing {
    /// Runs a command on the whole keyspace. `call`: the command, or `KEYSPACE` with it.
    pub(super) fn run(
        &mut self,
        run: &mut Run,
        caller: &Keyspace<'_>,
        call: Args<'_>,
        args: Args<'_>,
        reply: &mut Reply,
    ) -> Outcome {
        let database = caller.scope.database;
        if args.id() == Id::SCAN {
            return self.scan(run, caller, args, reply);
        }
        if !args.command.reads() {
            run.space_on(&mut empty_state(Rules::NEWEST, 0), database).dispatch(call, reply)?;
        }
        let request =
            Scope::of(database).around(&call_of([&b"KEYSPACE"[..]].iter().chain(args.all)));
        let firsts = ranges_of(run)?;
        if !args.command.reads() {
            for first in firsts {
                run.groups.record(first, &request, b"+OK\r\n", false);
            }
            *self = Self::default();
            run.forget_keys(0);
            return run.check_room(0);
        }
        let ordinal = caller.draw(usize::MAX) as u64;
        let queries = query(&[RUN, &ordinal.to_le_bytes(), &request]);
        let queries: Queries = firsts.into_iter().map(|first| (first, queries.clone())).collect();
        let replies = run.groups.ask(Target::Copies, queries)?.into_iter().flat_map(|it| it.1);
        let replies = replies.collect::<Result<Vec<_>, _>>()?;
        run.check_room(3 * replies.iter().map(Vec::len).sum::<usize>())?;
        if args.id() == Id::KEYS {
            self.response = replies.iter().flat_map(|response| strings_in(response)).collect();
        }
        merge(caller, args.id(), &replies, reply)
    }

    fn scan(
        &mut self,
        run: &mut Run,
        caller: &Keyspace<'_>,
        args: Args<'_>,
        reply: &mut Reply,
    ) -> Outcome {
        let (cursor, database) = (pages::cursor_of(args[1])?, caller.scope.database);
        let count = Search::read(&args[2..], caller.rules())?.count;
        ranges_of(run)?;
        let scan = (Scope::of(database).around(&call_of(&args[2..])), cursor);
        let goes_on = cursor != 0 && scan == self.scan;
        if !goes_on || self.ahead.is_empty() {
            self.count = if goes_on { (4 * self.count).min(SCANNED_MAX) } else { count };
            self.ahead.clear();
            self.read_ahead(run, database, cursor, &args[2..])?;
        }
        // A read ends with its range. Scripts that scan once with a large `COUNT` expect all keys.
        while self.ahead.len() < size(count) && begins_range(run, self.next) {
            self.read_ahead(run, database, self.next, &args[2..])?;
        }
        let last = self.ahead.get(size(count) - 1).map(|&(cursor, _)| cursor);
        // No cursor lies between keys whose hashes are alike.
        let alike = self.ahead.iter().skip(size(count)).take_while(|it| Some(it.0) == last).count();
        let page = self.ahead.drain(..self.ahead.len().min(size(count) + alike));
        self.response =
            page.map(|(_, key)| key).filter(|key| !is_gone(run, database, key)).collect();
        let next = last.filter(|_| !self.ahead.is_empty()).unwrap_or(self.next);
        self.scan = (scan.0, next);
        pages::write(next, self.response.iter().map(Vec::as_slice), reply)
    }

    fn read_ahead(
        &mut self,
        run: &mut Run,
        database: u8,
        cursor: u64,
        options: &[&[u8]],
    ) -> Outcome {
        run.forget_keys(KEPT_KEYS);
        let head = [LIST, &cursor.to_le_bytes(), &self.count.to_le_bytes(), &[database]];
        let slot = run.groups.first_of(pages::place_of(cursor).0);
        let (mut replies, _) = run.groups.ask_copy(slot, query(&[&head, options].concat()))?;
        let response = replies.pop().ok_or(MALFORMED)??;
        let mut rest = &response[..];
        self.next = take_word(&mut rest).ok_or(MALFORMED)?;
        let keys = std::iter::from_fn(|| take_word(&mut rest).zip(take_argument(&mut rest)));
        self.ahead.extend(keys.map(|(cursor, key)| (cursor, key.to_vec())));
        Ok(())
    }

    /// Prefetches for a command on these keys. If the first was listed and is not fetched yet, the keys listed after it are fetched too.
    pub(super) fn fetch_with(&mut self, run: &mut Run, keys: &[&[u8]]) -> Outcome {
        if self.response.is_empty() || run.has_met(keys[0]) {
            return Ok(());
        }
        let Some(at) = self.response.iter().take(SEARCHED_KEYS).position(|it| it == keys[0]) else {
            return Ok(());
        };
        self.response.drain(..at);
        run.forget_keys(2 * KEPT_KEYS);
        let next =
            self.response.iter().chain(self.ahead.iter().map(|(_, key)| key)).take(FETCHED_KEYS);
        let all: Vec<_> = next.map(Vec::as_slice).chain(keys.iter().copied()).collect();
        run.fetch(&all, Queries::new())
    }
}

/// The first slot of each range. A rehearsal that has none ends here, and another begins once they are locked.
fn ranges_of(run: &Run) -> Result<Vec<sunstar_base::Slot>, Failure> {
    match &run.groups.setting.ranges {
        Some(ranges) => Ok(ranges.firsts().collect()),
        None => run.groups.link.wait(Cue::Ranges).and(Err(MALFORMED)),
    }
}

/// Whether a cursor stands between two ranges.
fn begins_range(run: &Run, cursor: u64) -> bool {
    let (slot, place) = pages::place_of(cursor);
    cursor != 0 && place == 0 && run.groups.first_of(slot) == slot
}

/// Whether the script has removed a key since that was read ahead.
fn is_gone(run: &mut Run, database: u8, key: &[u8]) -> bool {
    run.has_met(key) && run.distant_cost(key).is_none() && run.entry(database, key).is_none()
}
