//! A gateway's one replicated wait for a feed.

use sunstar_base::{Micros, Slot, Time};
use sunstar_client::collections::Cursor;

use super::cohort::{Cohort, Prefix};
use crate::connection::{Pending, ReplyShape, SingleGroupWait};
use crate::context::Context;
use crate::plan::AccessMode;

/// How long a feed is remembered after its wait has ended. Readers that come back by then need not look it up.
pub(super) const LINGER: Micros = Micros::from_secs(1);

/// How long after a failed wait its readers read again. They poll at this interval while the group takes no writes.
pub(super) const RETRY_DELAY: Micros = Micros::from_millis(50);

#[derive(Debug)]
pub(super) struct FeedWait {
    /// The cursor at which the gateway waits. Between waits, the newest one that it knows.
    pub(super) cursor: Cursor,
    pub(super) phase: Phase,
    /// The readers that have found nothing. Empty in [`Phase::Idle`].
    pub(super) parked: Vec<Cohort>,
    /// The current or last wait. The group keeps its reply until the next one starts, so that an event costs one entry.
    registered: Option<SingleGroupWait>,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Phase {
    Waiting,
    /// No reader is parked. The feed is forgotten at this time.
    Idle(Time),
    /// The wait has failed. At this time the feed is forgotten, and its readers read again.
    Failed(Time),
}

impl FeedWait {
    pub(super) const fn new(cursor: Cursor, now: Time) -> Self {
        Self { cursor, phase: Phase::Idle(now), parked: Vec::new(), registered: None }
    }

    /// Starts waiting for the revisions after `self.cursor`, and returns the call's ticket.
    pub(super) fn start(&mut self, cx: &mut Context, feed: &Prefix) -> usize {
        self.release(cx);
        let id = format!("{:.16}-feed-{:x}", cx.settings.run_id, cx.random.u64(..));
        let command = feed.call(b"READ", &[&self.cursor.to_string(), "BLOCK", "0"]);
        self.registered = Some(SingleGroupWait { slot: feed.slot(), id, command });
        self.phase = Phase::Waiting;
        self.send(cx, "START")
    }

    /// Sends a step of the wait, and returns its ticket.
    pub(super) fn send(&self, cx: &mut Context, step: &str) -> usize {
        let wait = self.registered.as_ref().expect("it has started");
        submit(cx, AccessMode::Write, wait.slot, wait.encode_block_subcommand(step))
    }

    /// Makes the group forget the wait and its reply.
    pub(super) fn release(&mut self, cx: &mut Context) {
        if let Some(wait) = self.registered.take() {
            cx.fire_and_forget(wait.slot, &wait.encode_block_subcommand("CANCEL"));
        }
    }
}

/// Sends a call whose outcome goes to the feeds' readers, and returns its ticket.
pub(super) fn submit(cx: &mut Context, mode: AccessMode, slot: Slot, call: Vec<u8>) -> usize {
    let ticket = cx.submit_call(slot, call.into(), mode == AccessMode::Read);
    let ticket = ticket.expect("a prefix is no longer than a key");
    let reply_shape = ReplyShape::ToFeedReaders(ticket);
    let pending = Pending { reply_shape, ..cx.pending_without_client(mode.on_slot(slot)) };
    cx.put_in_flight(ticket, pending);
    ticket
}
