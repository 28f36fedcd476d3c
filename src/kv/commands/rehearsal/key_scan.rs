//! Commands such as `SCAN` in a cross-group transaction that the gateway runs. It locks all slots for them.
//!
//! A script usually accesses the keys that a scan returns, page by page. So pages are read ahead, and their keys are
//! fetched in batches.

use std::collections::VecDeque;

use sunstar_base::ReplayRules;
use sunstar_base::scope::Scope;
use sunstar_commands::Id;
use sunstar_txn::encoding::{take_argument, take_word};
use sunstar_txn::rehearsal::Cue;

use super::format::{QUERY_LIST_KEYS, QUERY_RUN_COMMAND};
use super::participants::{Queries, ReadSource, encode_query};
use super::run::{RehearsalRun, empty_state};
use crate::calls::failure::UNREADABLE_STEP;
use crate::calls::memory::to_usize;
use crate::calls::reply_parsing::strings_in_reply;
use crate::calls::{Args, Keyspace, Outcome, Reply};
use crate::commands::cross::all_slots::merge_range_replies;
use crate::commands::keyspace::scan_page;
use crate::commands::keyspace::slots::{SCANNED_KEYS_MAX, ScanArgs};

/// How many keys are fetched at once, and how many keys listed by `SCAN` or `KEYS` are searched to find the one that a
/// later command uses.
const FETCH_BATCH_KEYS: usize = 2_048;
const KEYS_SEARCHED_IN_LISTING_MAX: usize = 16_384;

/// A script that scans the keyspace copies keys to the gateway. At this many keys, the copies are discarded.
const LOCAL_KEY_COPIES_MAX: usize = 16_384;

#[derive(Default)]
pub(super) struct KeyScanState {
    /// Where the script's `SCAN` stands: its encoded database and options, and the last cursor that it was given.
    last_scan_args_and_cursor: (Vec<u8>, u64),
    /// The keys that were read ahead, each with the cursor after it, and the cursor after all of them.
    buffer: VecDeque<(u64, Vec<u8>)>,
    next_cursor: u64,
    /// How many hash table entries the last request that prefetched keys for `SCAN` was to examine.
    read_ahead_count: u64,
    /// The keys of the last `SCAN` or `KEYS` reply, starting at the first one not yet fetched.
    listed_keys: VecDeque<Vec<u8>>,
}

impl KeyScanState {
    /// Runs a keyspace-wide command such as `SCAN`. `call` is the command, possibly wrapped in `KEYSPACE`.
    pub(super) fn run(
        &mut self,
        run: &mut RehearsalRun,
        caller: &Keyspace<'_>,
        call: Args<'_>,
        args: Args<'_>,
        reply: &mut Reply,
    ) -> Outcome {
        let database = caller.scope.database;
        if args.id() == Id::SCAN {
            return self.scan(run, caller, args, reply);
        }
        if !args.command.is_read() {
            run.scratch_keyspace(&mut empty_state(ReplayRules::NEWEST, 0), database)
                .dispatch(call, reply)?;
        }
        let request = Scope::of(database).call_of([&b"KEYSPACE"[..]].iter().chain(args.all));
        let range_starts = require_locked_slot_ranges(run)?;
        if !args.command.is_read() {
            for first in range_starts {
                run.groups.add_write(first, &request, b"+OK\r\n", false);
            }
            *self = Self::default();
            run.evict_keys(0);
            return run.check_memory(0);
        }
        let ordinal = caller.random_below(usize::MAX) as u64;
        let queries = encode_query(&[QUERY_RUN_COMMAND, &ordinal.to_le_bytes(), &request]);
        let queries: Queries =
            range_starts.into_iter().map(|first| (first, queries.clone())).collect();
        let replies = run.groups.query(ReadSource::KeyCopies, queries)?;
        let replies = replies.collect::<Result<Vec<_>, _>>()?;
        run.check_memory(3 * replies.iter().map(Vec::len).sum::<usize>())?;
        if args.id() == Id::KEYS {
            self.listed_keys = replies
                .iter()
                .flat_map(|response| strings_in_reply(response))
                .map(<[u8]>::to_vec)
                .collect();
        }
        merge_range_replies(caller, args.id(), &replies, reply)
    }

    fn scan(
        &mut self,
        run: &mut RehearsalRun,
        caller: &Keyspace<'_>,
        args: Args<'_>,
        reply: &mut Reply,
    ) -> Outcome {
        let (cursor, database) = (scan_page::parse_cursor(args[1])?, caller.scope.database);
        let count = ScanArgs::parse(&args[2..], caller.rules())?.count;
        require_locked_slot_ranges(run)?;
        let scan = (Scope::of(database).call_of(&args[2..]), cursor);
        let continues = cursor != 0 && scan == self.last_scan_args_and_cursor;
        if !continues || self.buffer.is_empty() {
            self.read_ahead_count =
                if continues { (4 * self.read_ahead_count).min(SCANNED_KEYS_MAX) } else { count };
            self.buffer.clear();
            self.read_ahead(run, database, cursor, &args[2..])?;
        }
        // Continue into the next slot range, because scripts that `SCAN` once with a large `COUNT` expect all keys.
        while self.buffer.len() < to_usize(count) && is_at_range_start(run, self.next_cursor) {
            self.read_ahead(run, database, self.next_cursor, &args[2..])?;
        }
        let last = self.buffer.get(to_usize(count) - 1).map(|&(cursor, _)| cursor);
        // Keys with the same cursor must be on the same page, because no cursor can separate them.
        let ties =
            self.buffer.iter().skip(to_usize(count)).take_while(|it| Some(it.0) == last).count();
        let page = self.buffer.drain(..self.buffer.len().min(to_usize(count) + ties));
        self.listed_keys =
            page.map(|(_, key)| key).filter(|key| !is_deleted(run, database, key)).collect();
        let next = last.filter(|_| !self.buffer.is_empty()).unwrap_or(self.next_cursor);
        self.last_scan_args_and_cursor = (scan.0, next);
        scan_page::write_reply(next, self.listed_keys.iter().map(Vec::as_slice), reply)
    }

    fn read_ahead(
        &mut self,
        run: &mut RehearsalRun,
        database: u8,
        cursor: u64,
        options: &[&[u8]],
    ) -> Outcome {
        run.evict_keys(LOCAL_KEY_COPIES_MAX);
        let count = self.read_ahead_count.to_le_bytes();
        let head = [QUERY_LIST_KEYS, &cursor.to_le_bytes(), &count, &[database]];
        let slot = run.groups.slot_receiving_queries_for(scan_page::split_cursor(cursor).0);
        let (mut replies, _) =
            run.groups.query_remote_key_copies(slot, encode_query(&[&head, options].concat()))?;
        let response = replies.pop().ok_or(UNREADABLE_STEP)??;
        let mut rest = &response[..];
        self.next_cursor = take_word(&mut rest).ok_or(UNREADABLE_STEP)?;
        let keys = std::iter::from_fn(|| take_word(&mut rest).zip(take_argument(&mut rest)));
        self.buffer.extend(keys.map(|(cursor, key)| (cursor, key.to_vec())));
        Ok(())
    }

    /// Prefetches keys for a command. If `keys[0]` was returned by the last `SCAN` or `KEYS` and is not fetched yet,
    /// the keys that follow it in that listing are fetched too.
    pub(super) fn prefetch_listed_keys(
        &mut self,
        run: &mut RehearsalRun,
        keys: &[&[u8]],
    ) -> Outcome {
        if self.listed_keys.is_empty() || run.has_key_info(keys[0]) {
            return Ok(());
        }
        let mut candidates = self.listed_keys.iter().take(KEYS_SEARCHED_IN_LISTING_MAX);
        let Some(at) = candidates.position(|it| it == keys[0]) else { return Ok(()) };
        self.listed_keys.drain(..at);
        run.evict_keys(2 * LOCAL_KEY_COPIES_MAX);
        let buffered = self.buffer.iter().map(|(_, key)| key);
        let next = self.listed_keys.iter().chain(buffered).take(FETCH_BATCH_KEYS);
        let all: Vec<_> = next.map(Vec::as_slice).chain(keys.iter().copied()).collect();
        run.fetch_keys(&all, Queries::new())
    }
}

/// Returns the first slot of each slot range that the transaction has locked. If it has locked none, aborts this
/// attempt, so that the transaction restarts with all slots locked.
fn require_locked_slot_ranges(run: &RehearsalRun) -> Outcome<Vec<sunstar_base::Slot>> {
    match &run.groups.config.slot_ranges {
        Some(ranges) => Ok(ranges.firsts().collect()),
        None => run.groups.link.await_gateway(Cue::Ranges).and(Err(UNREADABLE_STEP)),
    }
}

/// Returns whether a nonzero `SCAN` cursor points at the very start of one of the locked slot ranges.
fn is_at_range_start(run: &RehearsalRun, cursor: u64) -> bool {
    let (slot, position) = scan_page::split_cursor(cursor);
    cursor != 0 && position == 0 && run.groups.slot_receiving_queries_for(slot) == slot
}

/// Returns whether the script has deleted a key after the key was prefetched.
fn is_deleted(run: &mut RehearsalRun, database: u8, key: &[u8]) -> bool {
    run.has_key_info(key)
        && run.remote_key_bytes(key).is_none()
        && run.local_entry(database, key).is_none()
}
