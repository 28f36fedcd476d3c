//! Moves a gateway's blocked readers between their reads and the waits of their feeds.

use std::collections::{BTreeMap, VecDeque};
use std::rc::{Rc, Weak};

use sunstar_base::{Micros, Time};
use sunstar_client::Reply;
use sunstar_pool::Part;
use sunstar_txn::locks::WaitNotice;

use super::cohort::{Cohort, FeedQuery, Prefix};
use super::page::{Page, cursor_if_empty};
use super::wait::{FeedWait, LINGER, Phase, RETRY_DELAY, submit};
use crate::connection::{CHUNK_BYTES_MIN, FeedReader, SharedReply};
use crate::context::Context;
use crate::plan::AccessMode;
use crate::protocol::{BAD_REPLY, CallResult, Failure, SharedBytes};

/// How often readers whose reply did not fit the pool look for room.
const POSTPONED_RETRY_DELAY: Micros = Micros::from_millis(10);

/// The blocked readers of one gateway. Until it has its reply, each is in exactly one of `unsent`, `calls`, `waits` and
/// `postponed`.
#[derive(Debug, Default)]
pub(crate) struct FeedReaders {
    /// The reads of this turn. Nobody joins a read that was sent, because it could miss a write that has completed since.
    unsent: BTreeMap<FeedQuery, Vec<Weak<FeedReader>>>,
    /// The calls in flight, by ticket.
    calls: BTreeMap<usize, Call>,
    /// The waits, by the prefix of their feed.
    waits: BTreeMap<Prefix, FeedWait>,
    /// The readers whose reply did not fit the pool, with its size. They read again when there is room.
    postponed: VecDeque<(Cohort, usize)>,
    /// The large replies that some reader has yet to take, by their size. A later read with an equal reply shares it.
    untaken_replies: BTreeMap<usize, Weak<SharedReply>>,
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
        self.has_unsent_reads()
            || !self.postponed.is_empty()
            || self.waits.values().any(|wait| !wait.parked.is_empty())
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
                None => self.answer_read(cx, cohort, reply),
            },
            (Call::Info(cohort), Ok(reply)) => match prefix_in_info(&reply) {
                Some(bytes) => {
                    let feed = Prefix { database: cohort.query.prefix.database, bytes };
                    self.park(cx, &feed, cohort);
                }
                None => cohort.fail(cx, BAD_REPLY),
            },
            (Call::Read(mut cohort) | Call::Info(mut cohort), Err(failure)) => {
                if !matches!(failure, Failure::Rejected(it) if it.is_outage()) {
                    cohort.fail(cx, failure);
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
        self.resume_postponed(cx);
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

    /// Hands out the revisions that a read has brought, or drops them if the pool has no room.
    fn answer_read(&mut self, cx: &mut Context, cohort: Cohort, page: SharedBytes) {
        let bytes = page.len();
        let untaken = self.untaken_replies.get(&bytes).and_then(Weak::upgrade);
        if let Some(equal) = untaken.filter(|it| it.is_page(&page)) {
            return cohort.answer(cx, &equal);
        }
        // The page is charged already. It borrows if no room would become free by waiting.
        if bytes > CHUNK_BYTES_MIN && cx.pool.long_room() == 0 && cx.connections.have_long_replies()
        {
            self.postponed.push_back((cohort, bytes));
            return self.schedule(cx.now);
        }
        cohort.answer(cx, &self.share(page));
    }

    fn share(&mut self, page: SharedBytes) -> Rc<SharedReply> {
        let (bytes, reply) = (page.len(), SharedReply::new(Ok(page)));
        if bytes > CHUNK_BYTES_MIN {
            self.untaken_replies.retain(|_, it| it.strong_count() > 0);
            self.untaken_replies.insert(bytes, Rc::downgrade(&reply));
        }
        reply
    }

    /// Lets as many postponed readers read again as fill the pool's long part by half, or one if waiting frees nothing.
    fn resume_postponed(&mut self, cx: &mut Context) {
        let mut room = (cx.pool.limit(Part::Long) / 2).saturating_sub(cx.pool.used(Part::Long));
        if room == 0 && !self.postponed.is_empty() && !cx.connections.have_long_replies() {
            room = 1;
        }
        while let Some((cohort, bytes)) = self.postponed.pop_front_if(|_| room > 0) {
            room = room.saturating_sub(bytes);
            self.read_again(cohort);
        }
        if !self.postponed.is_empty() {
            cx.record_memory_shortage();
            self.schedule(cx.now + POSTPONED_RETRY_DELAY);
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
        // Readers that began to wait in different turns are in different cohorts, and still get the same reply.
        let mut replies = BTreeMap::new();
        for mut cohort in std::mem::take(&mut wait.parked) {
            let FeedQuery { ref prefix, cursor, count } = cohort.query;
            let Some(position) = page.position_after(cursor) else {
                self.read_again(cohort);
                continue;
            };
            let count = count.filter(|&it| it <= page.revision_count()).unwrap_or(usize::MAX);
            let reply =
                replies.entry((position, count, prefix.bytes.clone())).or_insert_with(|| {
                    let own = page.select(position, &prefix.bytes, count)?;
                    Some(self.share(SharedBytes::charged_as_long(own, &cx.pool)))
                });
            if let Some(reply) = reply {
                cohort.answer(cx, reply);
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
