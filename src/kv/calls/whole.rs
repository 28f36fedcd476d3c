//! A call happens whole or not at all: from cluster version 4 on, one that meets a limit of Sunstar's own is undone.
//!
//! ```text
//! begin: meter, journal ─▶ command, command, … ─▶ waiters ─▶ within all limits? ─ yes ─▶ commit
//!                             └─ after each: work, reply, memory ──────┴─ no ─▶ undo
//! ```
//!
//! Errors that Redis has too undo nothing, as in Redis: a transaction goes on behind them, and a script keeps what it
//! has written.

use sunstar_meter as meter;

use super::failure::{Failure, limit};
use super::keyspace::Keyspace;
use super::reply::Reply;
use super::work;

/// Runs a call that is part of an entry.
pub(crate) fn run(
    space: &mut Keyspace<'_>,
    reply: &mut Reply,
    call: impl FnOnce(&mut Keyspace<'_>, &mut Reply) -> Result<(), Failure>,
) -> Result<(), Failure> {
    space.tables_mut().begin_journal();
    let served = space.state().served.len();
    let mut outcome = call(space, reply);
    if !outcome.as_ref().is_err_and(Failure::is_limit) {
        outcome = check_work_and_reply(space, reply.len())
            .and_then(|()| {
                let (room, tables) = (&space.room, space.tables());
                space.check_data()?;
                room.check(tables.bytes(), space.brings_data)?;
                Ok(room.check_reply(tables.bytes(), reply.len())?)
            })
            .and(outcome);
    }
    if outcome.as_ref().is_err_and(Failure::is_limit) {
        space.tables_mut().undo();
        space.state_mut().served.truncate(served);
    } else {
        space.tables_mut().commit();
    }
    outcome
}

/// Fails if a transaction or a script, whose reply has `reply_bytes` by now, may not run another command.
pub(crate) fn check_running(space: &Keyspace<'_>, reply_bytes: usize) -> Result<(), Failure> {
    check_work_and_reply(space, reply_bytes)?;
    if space.brings_data {
        space.room.check_running_data(space.tables())?;
    }
    space.check_room(0)
}

/// Like [`check_running`], after a command that has added to the call's reply.
pub(crate) fn check_reply(space: &Keyspace<'_>, reply: &Reply) -> Result<(), Failure> {
    check_running(space, reply.len())?;
    if space.owner.is_some() { reply.check() } else { Ok(()) }
}

pub(crate) fn check_work_and_reply(
    space: &Keyspace<'_>,
    reply_bytes: usize,
) -> Result<(), Failure> {
    if meter::is_exhausted() {
        return Err(work::exhausted());
    }
    // Without an owner, a longer reply would fit no frame.
    let head = if space.owner.is_some() { space.reply_head } else { 0 };
    if reply_bytes.saturating_sub(head) > space.reply_max() {
        Err(reply_too_long(space))
    } else {
        Ok(())
    }
}

#[cold]
pub(crate) fn reply_too_long(space: &Keyspace<'_>) -> Failure {
    limit(format!(
        "ERR the reply would exceed {} bytes: ask for less in each call",
        space.reply_max()
    ))
}
