//! Moves a gateway's blocked readers between their reads and the waits of their feeds.

use std::collections::BTreeMap;
use std::rc::{Rc, Weak};

use sunstar_base::Time;
use sunstar_client::Reply;
use sunstar_txn::locks::WaitNotice;

use super::cohort::{Cohort, FeedQuery, Prefix};
use super::page::{Page, cursor_if_empty};
use super::wait::{FeedWait, LINGER, Phase, RETRY_DELAY, submit};
use crate::connection::FeedReader;
use crate::context::Context;
use crate::plan::AccessMode;
use crate::protocol::{BAD_REPLY, CallResult, Failure};

/// The blocked readers of one gateway. Until it has its reply, each is in exactly one of `unsent`, `calls` and `waits`.
#[derive(Debug, Default)]
pub(crate) struct FeedReaders {
    /// The reads of this turn. Nobody joins a read that was sent, because it could miss a write that has completed since.
    unsent: BTreeMap<FeedQuery, Vec<Weak<FeedReader>>>,
    /// The calls in flight, by ticket.
    calls: BTreeMap<usize, Call>,
    /// The waits, by the prefix of their feed.
    waits: BTreeMap<Prefix, FeedWait>,
    /// No parked reader times out, and no wait's phase ends, before this time.
    due_at: Option<Time>,
}

#[derive(Debug)]
enum Call {
    Read(Cohort),
    /// Asks which feed covers the cohort's prefix.
    Info(Cohort),
    Wait(Prefix),
}

impl FeedReaders {
    pub(crate) fn add(&mut self, query: FeedQuery, reader: &Rc<FeedReader>) {
        self.unsent.entry(query).or_default().push(Rc::downgrade(reader));
    }

    #[inline]
    pub(crate) fn has_unsent_reads(&self) -> bool {
        !self.unsent.is_empty()
    }

    /// Whether a reader without a call in flight still needs its reply.
    pub(crate) fn is_busy(&self) -> bool {
        self.has_unsent_reads() || self.waits.values().any(|wait| !wait.parked.is_empty())
    }

    #[inline(never)]
    pub(crate) fn send_reads(&mut self, cx: &mut Context) {
        while let Some((query, readers)) = self.unsent.pop_first() {
            let ticket = submit(cx, AccessMode::Read, query.prefix.slot(), query.call());
            self.calls.insert(ticket, Call::Read(Cohort { query, readers }));
        }
    }

    #[inline(never)]
    pub(crate) fn handle_outcome(&mut self, cx: &mut Context, ticket: usize, outcome: CallResult) {
        match (self.calls.remove(&ticket).expect("an outcome comes once"), outcome) {
            (Call::Read(mut cohort), Ok(reply)) => match cursor_if_empty(&reply) {
                Some(cursor) => {
                    cohort.query.cursor = cursor;
                    self.find_feed(cx, cohort);
                }
                None => cohort.answer(cx, Ok(reply)),
            },
            (Call::Info(cohort), Ok(reply)) => match prefix_in_info(&reply) {
                Some(bytes) => {
                    let feed = Prefix { database: cohort.query.prefix.database, bytes };
                    self.park(cx, &feed, cohort);
                }
                None => cohort.answer(cx, Err(BAD_REPLY)),
            },
            (Call::Read(mut cohort) | Call::Info(mut cohort), Err(failure)) => {
                if !matches!(failure, Failure::Rejected(it) if it.is_outage()) {
                    cohort.answer(cx, Err(failure));
                } else if cohort.expire_with(cx, &|| Err(failure.clone())).is_some() {
                    self.read_again(cohort);
                }
            }
            (Call::Wait(feed), outcome) => {
                cx.calls.client.hurry(ticket as u64, false);
                let reply = outcome.as_deref().unwrap_or_default();
                match WaitNotice::read(reply) {
                    Some(notice) => self.renew_wait(cx, feed, notice.token),
                    None => self.end_wait(cx, &feed, reply),
                }
            }
        }
    }

    pub(crate) const fn deadline(&self) -> Option<Time> {
        self.due_at
    }

    /// Answers the readers that have timed out, and forgets the feeds whose time is over.
    pub(crate) fn tick(&mut self, cx: &mut Context) {
        if self.due_at.take_if(|at| *at <= cx.now).is_none() {
            return;
        }
        for (feed, mut wait) in std::mem::take(&mut self.waits) {
            wait.parked.retain_mut(|it| it.expire(cx).inspect(|&at| self.schedule(at)).is_some());
            if let Phase::Idle(until) | Phase::Failed(until) = wait.phase {
                if until <= cx.now {
                    wait.release(cx);
                    wait.parked.into_iter().for_each(|cohort| self.read_again(cohort));
                    continue;
                }
                self.schedule(until);
            }
            self.waits.insert(feed, wait);
        }
    }

    /// Ends the waits now, so that a node that stops need not wait for their renewals.
    pub(crate) fn begin_shutdown(&self, cx: &mut Context) {
        for (&ticket, _) in self.calls.iter().filter(|(_, call)| matches!(call, Call::Wait(_))) {
            cx.calls.client.hurry(ticket as u64, true);
        }
    }

    /// Parks readers that have found nothing, or first asks for their feed: they may have named a longer prefix.
    fn find_feed(&mut self, cx: &mut Context, cohort: Cohort) {
        let prefix = &cohort.query.prefix;
        // Feeds do not overlap, so only the nearest one can cover the prefix.
        let nearest = self.waits.range(..=prefix).next_back().map(|(feed, _)| feed);
        if let Some(feed) = nearest.filter(|feed| feed.covers(prefix)).cloned() {
            return self.park(cx, &feed, cohort);
        }
        let ticket = submit(cx, AccessMode::Read, prefix.slot(), prefix.call(b"INFO", &[]));
        self.calls.insert(ticket, Call::Info(cohort));
    }

    fn park(&mut self, cx: &mut Context, feed: &Prefix, mut cohort: Cohort) {
        let Some(deadline) = cohort.expire(cx) else { return };
        self.schedule(deadline);
        let cursor = cohort.query.cursor;
        let wait = self.waits.entry(feed.clone()).or_insert_with(|| FeedWait::new(cursor, cx.now));
        // If the remembered cursor is that of a feed which was dropped since, the wait fails, and the feed is forgotten.
        if matches!(wait.phase, Phase::Idle(_)) {
            wait.cursor = wait.cursor.max(cursor);
            self.calls.insert(wait.start(cx, feed), Call::Wait(feed.clone()));
        }
        // Readers that are ahead of the wait may stay, because its reply is on its way.
        if matches!(wait.phase, Phase::Waiting) && cursor < wait.cursor {
            self.read_again(cohort);
        } else {
            wait.parked.push(cohort);
        }
    }

    /// Handles a wait that has found nothing so far: renews it if it still has readers.
    fn renew_wait(&mut self, cx: &mut Context, feed: Prefix, token: u64) {
        let mut wait = self.waits.remove(&feed).expect("a feed stays while it is awaited");
        wait.parked.retain_mut(|cohort| cohort.expire(cx).is_some());
        if wait.parked.is_empty() || cx.is_stopping {
            return wait.release(cx);
        }
        // A cursor that is still ahead may belong to an earlier feed with this prefix.
        for cohort in wait.parked.extract_if(.., |it| it.query.cursor != wait.cursor) {
            self.read_again(cohort);
        }
        let ticket = wait.send(cx, "RENEW");
        cx.calls.client.mark_renewal(ticket as u64, token);
        self.calls.insert(ticket, Call::Wait(feed.clone()));
        self.waits.insert(feed, wait);
    }

    /// Hands out the revisions that a wait has brought. `reply` is empty if the wait has failed.
    fn end_wait(&mut self, cx: &mut Context, feed: &Prefix, reply: &[u8]) {
        let wait = self.waits.get_mut(feed).expect("a feed stays while it is awaited");
        let Some(page) = Page::parse(wait.cursor, reply) else {
            wait.phase = Phase::Failed(cx.now + RETRY_DELAY);
            return self.schedule(cx.now + RETRY_DELAY);
        };
        (wait.cursor, wait.phase) = (page.next, Phase::Idle(cx.now + LINGER));
        for mut cohort in std::mem::take(&mut wait.parked) {
            let FeedQuery { ref prefix, cursor, count } = cohort.query;
            let Some(position) = page.position_after(cursor) else {
                self.read_again(cohort);
                continue;
            };
            if let Some(own) = page.select(position, &prefix.bytes, count.unwrap_or(usize::MAX)) {
                cohort.answer(cx, Ok(own.into()));
            } else {
                cohort.query.cursor = page.next;
                self.park(cx, feed, cohort);
            }
        }
        self.schedule(cx.now + LINGER);
    }

    fn read_again(&mut self, Cohort { query, readers }: Cohort) {
        self.unsent.entry(query).or_default().extend(readers);
    }

    fn schedule(&mut self, at: Time) {
        if at < self.due_at.unwrap_or(FeedReader::NEVER) {
            self.due_at = Some(at);
        }
    }
}

/// Returns the feed's own prefix from a reply to `FEED INFO`.
fn prefix_in_info(reply: &[u8]) -> Option<Vec<u8>> {
    let Reply::Map(fields) = Reply::read(reply)? else { return None };
    fields.into_iter().find_map(|field| match field {
        (Reply::Bulk(name), Reply::Bulk(prefix)) if name == b"prefix" => Some(prefix),
        _ => None,
    })
}
