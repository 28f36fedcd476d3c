//! Chooses a client's requests, one at a time, and records their results. No write is ever sent twice.

use fastrand::Rng;
use sunstar_base::Time;

use super::check::{FeedSummary, FeedViolation, check};
use super::observation::{
    Change, Content, Cursor, Event, Feed, Observation, Observed, Read, Write, WriteOutcome,
};
use super::reply::FeedReply;

/// Keys outside the feeds, one in each third of the slots. They turn a write into a transaction across groups.
pub const OUTSIDE_KEYS: [&str; 3] = ["{b}unfed", "{c}unfed", "{a}unfed"];

/// The names of a feed's strings, and the beginning of some, which readers use as a longer prefix.
const NAMES: [&str; 5] = ["a/1", "a/2", "b", "c", "d"];
const FOLDER: &str = "a/";

/// Sets its first two keys, deletes the third and changes a hash. Tabs, because a request is split at spaces.
const SCRIPT: &str = "redis.call('set',KEYS[1],ARGV[1])redis.call('set',KEYS[2],ARGV[1])\
    redis.call('del',KEYS[3])redis.call('hset',KEYS[4],'field',ARGV[1])return\t1";

/// The most revisions that a read asks for. They fit into the simulator's smallest limit on a reply.
const COUNT_MAX: usize = 16;

const BLOCK_MS: u64 = 1_000;

/// What a client does, once it has created and listed both feeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FeedRole {
    /// Writes to both feeds, and sometimes lists them.
    Writer {
        /// Whether a write may use several slots.
        crosses_slots: bool,
    },
    /// Follows the feed with this index, and sometimes reads its past.
    Reader(usize),
    /// Reads all that the feeds still have, and then has no more requests. See [`FeedClient::into_auditor`].
    Auditor,
}

/// A client of two feeds. Call [`Self::begin_request`] and [`Self::end_request`] in turn.
#[derive(Debug)]
pub struct FeedClient {
    number: u64,
    role: FeedRole,
    random: Rng,
    feeds: [FeedState; 2],
    write_count: u64,
    /// The request in flight, with the index of its feed and its start.
    request: Option<(usize, Time, Request)>,
}

#[derive(Debug)]
struct FeedState {
    feed: Feed,
    is_created: bool,
    /// The cursor of the first listing.
    first_cursor: Option<Cursor>,
    /// Where the client reads on. `None` until it has a listing, and again after a `GAP`.
    cursor: Option<Cursor>,
    /// Whether the last read from `cursor` had no revisions.
    is_caught_up: bool,
    observations: Vec<Observation>,
}

#[derive(Debug)]
enum Request {
    Create,
    List { prefix: String },
    Read(Read),
    Write { line: String, write: Write },
}

impl FeedClient {
    /// Creates a client. No other client of these feeds may have its `number`.
    pub fn new(number: u64, role: FeedRole, feeds: &[Feed; 2], random: Rng) -> Self {
        let feeds = feeds.clone().map(|feed| FeedState {
            feed,
            is_created: false,
            first_cursor: None,
            cursor: None,
            is_caught_up: false,
            observations: Vec::new(),
        });
        Self { number, role, random, feeds, write_count: 0, request: None }
    }

    /// Whether the client should go on without a pause, because it lacks a listing or has more to read.
    pub fn is_behind(&self) -> bool {
        self.feeds.iter().enumerate().any(|(index, it)| {
            let follows = [FeedRole::Reader(index), FeedRole::Auditor].contains(&self.role);
            it.cursor.is_none() || follows && !it.is_caught_up
        })
    }

    /// Returns the next command, with spaces between its arguments.
    pub fn begin_request(&mut self, now: Time) -> Option<String> {
        let (index, request) = self.choose_request()?;
        let Feed { prefix, bytes_max, .. } = &self.feeds[index].feed;
        let line = match &request {
            Request::Create => format!("FEED CREATE {prefix} MAXBYTES {bytes_max}"),
            Request::List { prefix } => format!("FEED LIST {prefix}"),
            Request::Read(Read { prefix, from, count_max, blocks, .. }) => {
                let line = format!("FEED READ {prefix} {} COUNT {count_max}", from.text);
                if *blocks { format!("{line} BLOCK {BLOCK_MS}") } else { line }
            }
            Request::Write { line, .. } => line.clone(),
        };
        self.request = Some((index, now, request));
        Some(line)
    }

    /// Records the result of the request in flight, if there is one.
    ///
    /// # Errors
    /// If the request cannot have such a reply.
    pub fn end_request(&mut self, reply: &FeedReply, now: Time) -> Result<(), FeedViolation> {
        let Some((index, began, request)) = self.request.take() else { return Ok(()) };
        let wrong = || ("a client of a feed gets a wrong reply", format!("{request:?}: {reply:?}"));
        let state = &mut self.feeds[index];
        let result = match (&request, reply) {
            (Request::Write { write, .. }, _) => {
                Observed::Write(write.clone(), outcome_of(reply).ok_or_else(wrong)?)
            }
            (_, FeedReply::Refused | FeedReply::Unknown) => return Ok(()),
            (Request::Create, _) => {
                state.is_created = matches!(reply, FeedReply::Text(text) if text == "OK");
                return if state.is_created { Ok(()) } else { Err(wrong()) };
            }
            (Request::List { prefix }, _) => {
                let (cursor, keys) = reply.to_listing().ok_or_else(wrong)?;
                Observed::Listing { prefix: prefix.clone(), cursor, keys }
            }
            (Request::Read(read), FeedReply::Error(error)) if error.starts_with("GAP") => {
                Observed::Gap(read.clone())
            }
            (Request::Read(read), _) => {
                let (next, revisions) = reply.to_page().ok_or_else(wrong)?;
                Observed::Page { read: read.clone(), next, revisions }
            }
        };
        state.advance(&result, self.role);
        state.observations.push(Observation { began, ended: now, result });
        Ok(())
    }

    /// Takes over what `others` have seen, and prepares to read the feeds from the earliest listing on. No request may be in
    /// flight.
    #[must_use]
    pub fn into_auditor(mut self, others: impl Iterator<Item = Self>) -> Self {
        for other in others {
            for (own, other) in self.feeds.iter_mut().zip(other.feeds) {
                own.observations.extend(other.observations);
                let cursors = own.first_cursor.take().into_iter().chain(other.first_cursor);
                own.first_cursor = cursors.min_by_key(|cursor| cursor.number);
            }
        }
        for state in &mut self.feeds {
            (state.cursor, state.is_caught_up) = (state.first_cursor.clone(), false);
        }
        Self { role: FeedRole::Auditor, ..self }
    }

    /// Checks all that an auditor has seen or taken over.
    ///
    /// # Errors
    /// The first broken promise.
    pub fn check(&self) -> Result<FeedSummary, FeedViolation> {
        let mut summary = FeedSummary::default();
        for state in &self.feeds {
            check(&state.feed, &state.observations, &mut summary)?;
        }
        Ok(summary)
    }

    fn choose_request(&mut self) -> Option<(usize, Request)> {
        if let Some(index) = self.feeds.iter().position(|it| it.cursor.is_none()) {
            let FeedState { feed, is_created, .. } = &self.feeds[index];
            let list = Request::List { prefix: feed.prefix.clone() };
            return Some((index, if *is_created { list } else { Request::Create }));
        }
        match self.role {
            FeedRole::Writer { crosses_slots } => {
                let index = usize::from(self.random.u8(..3) == 0);
                if self.random.u8(..6) == 0 {
                    return Some((index, Request::List { prefix: self.choose_prefix(index) }));
                }
                Some((index, self.choose_write(index, crosses_slots)))
            }
            FeedRole::Reader(index) => Some((index, Request::Read(self.choose_read(index)?))),
            FeedRole::Auditor => {
                let index = self.feeds.iter().position(|it| !it.is_caught_up)?;
                Some((index, Request::Read(self.feeds[index].next_read()?)))
            }
        }
    }

    fn choose_prefix(&mut self, index: usize) -> String {
        let folder = if self.random.u8(..6) == 0 { FOLDER } else { "" };
        format!("{}{folder}", self.feeds[index].feed.prefix)
    }

    fn choose_read(&mut self, index: usize) -> Option<Read> {
        let read = Read {
            prefix: self.choose_prefix(index),
            count_max: self.random.usize(1..=COUNT_MAX),
            blocks: self.random.u8(..8) > 0,
            ..self.feeds[index].next_read()?
        };
        let first_cursor = |index: usize| self.feeds[index].first_cursor.clone();
        Some(match self.random.u8(..16) {
            0 => Read { from: first_cursor(index)?, ..read },
            1 => Read { from: first_cursor(1 - index)?, is_foreign: true, ..read },
            _ => read,
        })
    }

    fn choose_write(&mut self, index: usize, crosses_slots: bool) -> Request {
        self.write_count += 1;
        let value = format!("{}.{}", self.number, self.write_count);
        let (prefix, random) = (&self.feeds[index].feed.prefix, &mut self.random);
        let mut names = NAMES;
        random.shuffle(&mut names);
        let [key, other, hash] = [names[0], names[1], "hash"].map(|it| format!("{prefix}{it}"));
        let outside = if crosses_slots && random.u8(..4) > 0 {
            OUTSIDE_KEYS[random.usize(..OUTSIDE_KEYS.len())].to_owned()
        } else {
            // This key is in the feed's slot, and only just lacks its prefix.
            prefix.trim_end_matches('/').to_owned()
        };
        let set = Change::Set(Content::String(value.clone()));
        let mut events = vec![Event { key: key.clone(), change: set.clone() }];
        let mut has_ttl = false;
        let line = match random.u8(..10) {
            0..2 => format!("SET {key} {value}"),
            2..4 => {
                has_ttl = true;
                format!("SET {key} {value} PX {}", 1 << random.u32(..10))
            }
            // This nearly always changes nothing, but its keys are prepared all the same.
            4 => format!("MSETNX {outside} {value} {key} {value}"),
            5..7 => format!("MSET {outside} {value} {key} {value}"),
            7 => {
                events.push(Event { key: other.clone(), change: set });
                format!("MSET {key} {value} {outside} {value} {other} {value}")
            }
            _ => {
                events.push(Event { key: other.clone(), change: Change::Deleted });
                events.push(Event { key: hash.clone(), change: Change::Set(Content::Hash) });
                format!("EVAL {SCRIPT} 4 {outside} {key} {other} {hash} {value}")
            }
        };
        Request::Write { line, write: Write { value, events, has_ttl } }
    }
}

impl FeedState {
    fn next_read(&self) -> Option<Read> {
        let (prefix, from) = (self.feed.prefix.clone(), self.cursor.clone()?);
        Some(Read { prefix, from, is_foreign: false, count_max: COUNT_MAX, blocks: false })
    }

    fn advance(&mut self, result: &Observed, role: FeedRole) {
        let reads_on = |read: &Read| {
            read.prefix == self.feed.prefix && self.cursor.as_ref() == Some(&read.from)
        };
        match result {
            Observed::Listing { cursor, .. } => {
                self.first_cursor.get_or_insert_with(|| cursor.clone());
                self.cursor.get_or_insert_with(|| cursor.clone());
            }
            Observed::Page { read, next, revisions } if reads_on(read) => {
                self.is_caught_up = revisions.is_empty();
                // An audit ends with a listing.
                let ends_audit = self.is_caught_up && role == FeedRole::Auditor;
                self.cursor = (!ends_audit).then(|| next.clone());
            }
            Observed::Gap(read) if reads_on(read) => {
                (self.cursor, self.is_caught_up) = (None, role == FeedRole::Auditor);
            }
            _ => {}
        }
    }
}

fn outcome_of(reply: &FeedReply) -> Option<WriteOutcome> {
    match reply {
        FeedReply::Text(text) if text == "OK" || text == "1" => Some(WriteOutcome::Acknowledged),
        FeedReply::Text(text) if text == "0" => Some(WriteOutcome::Refused),
        FeedReply::Refused => Some(WriteOutcome::Refused),
        FeedReply::Unknown => Some(WriteOutcome::Unknown),
        _ => None,
    }
}
