//! Drops a read's reply, and puts the read back into its connection's input with all later ones. A read has no effect,
//! so the client cannot tell.
//!
//! That happens to a speculative read whose reply is not wanted (`connection/speculation.rs`), and to any read whose
//! reply does not fit the pool. The second time its size is known, and the connection waits for that much room.

use sunstar_commands::Command;
use sunstar_pool::{AdmissionQueue, Part, Pool};
use sunstar_wire::resp::{ParseStep, RequestParser};

use crate::commands::{ExecutionMode, execution_mode};
use crate::connection::{Connection, Pending, ReplyMode};
use crate::node_wide::Monitors;
use crate::protocol::{Args, IN_PLACE_PARSER_LIMITS};

/// The state of a core on which it depends whether a reply is kept.
pub(super) struct ReplyGate<'a> {
    pub(super) pool: &'a Pool,
    pub(super) queue: &'a AdmissionQueue,
    pub(super) monitors: &'a Monitors,
}

impl ReplyGate<'_> {
    /// Abandons a read unless its reply can be used and fits. `reply_bytes` is `None` if the group has not executed it.
    /// Returns whether the read has ended so.
    #[inline]
    pub(super) fn maybe_abandon(
        &self,
        state: &mut Connection,
        read: &Pending,
        reply_bytes: Option<usize>,
    ) -> bool {
        if read.is_speculative && !(reply_bytes.is_some() && state.wants_speculative_reply(read)) {
            state.abandon_reads_from(read);
            return true;
        }
        let Some(bytes) = reply_bytes.filter(|&it| it > self.pool.own_bytes()) else {
            return false;
        };
        let is_dropped = !self.has_room(state, read, bytes) && self.maybe_repeat(state, read);
        if is_dropped {
            state.pool_share.awaited_reply_bytes = state.pool_share.awaited_reply_bytes.max(bytes);
        } else {
            state.pool_share.charge_reply(bytes);
        }
        is_dropped
    }

    /// Abandons a command if it and all later ones of its batch are plain reads. Returns whether it did.
    #[cold]
    pub(super) fn maybe_repeat(&self, state: &mut Connection, read: &Pending) -> bool {
        let may = is_repeatable(state, self.monitors)
            && !read.no_reply
            && !state.is_closing
            && state.prefetched_data.is_none()
            && !state.runs_exclusive_command()
            && state.batch.raw_reads_from(read).is_some_and(|it| are_keyed_reads(state, it));
        if may {
            state.abandon_reads_from(read);
        }
        may
    }

    fn has_room(&self, state: &Connection, read: &Pending, bytes: usize) -> bool {
        // Replies that have overtaken the oldest must not take the room for which it has waited, or it would never fit.
        let overtaking = state.replies.bytes_behind_oldest(read.reply_position);
        let arrived = state.batch.arrived_reply_bytes(&state.replies) - overtaking;
        !self.pool.is_tight(Part::Short)
            || arrived + bytes <= state.pool_share.reserved_reply_bytes
            || arrived == 0 && self.queue.may_overdraw(state.id)
            || state.retained_bytes() + arrived + bytes <= self.pool.threshold(Part::Short)
    }
}

/// Whether executing a client's read again changes nothing, shows on no monitor, and is of use.
pub(super) fn is_repeatable(state: &Connection, monitors: &Monitors) -> bool {
    state.tracking.is_none()
        && state.multi.queued.is_none()
        && !state.replies.are_discarded
        && state.replies.client_reply_mode == ReplyMode::On
        && !monitors.is_active()
}

fn are_keyed_reads(state: &Connection, mut commands: &[u8]) -> bool {
    let mut parser = RequestParser::default();
    while let Ok(ParseStep::Command(length)) = parser.step(commands, &IN_PLACE_PARSER_LIMITS) {
        if !parser.is_empty() && !is_keyed_read(state, Args::new(&parser, commands).at(0)) {
            return false;
        }
        commands = &commands[length..];
    }
    true
}

pub(super) fn is_keyed_read(state: &Connection, name: &[u8]) -> bool {
    let same = state.last_command.map(Command::container).filter(|last| last.is_named(name));
    same.or_else(|| Command::for_client(name)).is_some_and(|it| {
        it.is_read() && matches!(execution_mode(it.id), ExecutionMode::RoutedByKeys)
    })
}
