//! Wakes the clients that wait in `FEED READ`.
//!
//! They are woken at the end of a log entry, so one reply has all its revisions, and no writer's call pays for readers.
//! Unlike a pop, a read can be repeated. So the reply is not stored: a client that misses it gets it when it renews.

use sunstar_base::call::arguments_of;
use sunstar_commands::Id;
use sunstar_meter as meter;
use sunstar_store::indexes::FeedId;
use sunstar_store::table::Name;
use sunstar_txn::locks::WaitNotice;

use super::records::locate_queue;
use super::wait_queues::waiter_at_rank;
use crate::calls::Keyspace;
use crate::calls::call::Call;
use crate::calls::failure::Failure;
use crate::calls::wait::{WaitAttempt, feed_queue_id};
use crate::state::waiters::{Waiter, wakeup_token};

/// The instructions that one log entry spends on replies, during which its core cannot yield. Further readers renew.
const REPLY_WORK_MAX: u64 = 1_000_000;

/// Wakes all readers of a feed that has changed. `space` is in the feed's slot, and its work meter is started.
pub(crate) fn wake(space: &mut Keyspace<'_>, feed: &FeedId) {
    let queue_id = feed_queue_id(feed);
    for rank in 0.. {
        let Some((_, name, waiter)) = waiter_at_rank(space, queue_id, rank) else { break };
        let token = wakeup_token(&name);
        let reply = waiter.and_then(|waiter| reply_to(space, &waiter));
        let reply = reply.unwrap_or_else(|| WaitNotice { token, renew_ms: 0 }.encode());
        space.state_mut().wakeups.push((token, reply));
    }
    // A slot that this entry has frozen must not change any more.
    let (slot, queue) = locate_queue(queue_id);
    if space.tables().owns(slot) {
        space.tables_mut().raw_cursor(slot, Name::of_internal_record(&queue)).remove();
    }
}

/// Runs a waiter's `FEED READ`. Returns `None` if the client has to ask again, for example to queue for a lock.
fn reply_to(space: &mut Keyspace<'_>, waiter: &Waiter) -> Option<Vec<u8>> {
    if meter::used() > REPLY_WORK_MAX || !space.tables().serves_slot(space.slot) {
        return None;
    }
    let args = arguments_of(&waiter.call)?;
    // Queues are named by hashes, so a pop could share this one.
    let call = Some(Call::from_args(space, &args)).filter(|it| it.id() == Some(Id::FEED_READ))?;
    let mut reply = space.new_waiter_reply(Vec::new());
    space.wait_attempt = WaitAttempt::Retry;
    match call.run(space, &mut reply) {
        Ok(()) => {}
        Err(Failure::Error(text)) => reply.error(&text),
        Err(_) => return None,
    }
    (reply.len() <= space.limits.inline_reply_bytes_max).then(|| reply.into_bytes())
}
