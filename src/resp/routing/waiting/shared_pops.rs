//! Lets clients that wait on one key share round trips: the first one's attempt (*try*) also pops for the others, its
//! *guests*.
//!
//! ```text
//! watcher ─┬─ FIRST ───▶ a try that serves the key's guests too ── it fails ──▶ a try alone
//!          └─ INVITED ─▶ a guest ─┬─ served ─▶ the reply
//!                                 └─ dismissed, or cancelled by any news of its watchers ─▶ the wait goes on
//! ```
//!
//! A guest is a wait in one group, so `crate::blocking` delivers its element or puts that back. While it is in flight
//! the command is not re-executed, and so pops nothing else.

use sunstar_base::Slot;
use sunstar_txn::guests::JoinTxnRequest;

use super::attempts::{current_wait, keep_waiting};
use super::command::BlockingCommand;
use super::watchers;
use crate::blocking::wait_in_key_queue;
use crate::connection::{Connection, WaitPhase};
use crate::context::Context;
use crate::protocol::Verdict;
use crate::routing::state::Router;

impl Router {
    /// Whether the client may share a pop with other waiters. `ONCE` and client tracking need the client's own attempt.
    pub(super) fn may_share_pops(
        cx: &Context,
        state: &Connection,
        command: &BlockingCommand<'_>,
    ) -> bool {
        cx.rules.serves_guests()
            && command.once_args.is_none()
            && !command.reads_streams()
            && state.tracking.is_none()
    }

    /// Queues the client on the key at `position`, so that another waiter's attempt can pop for it.
    pub(super) fn join_key_queue(
        &self,
        cx: &mut Context,
        state: &mut Connection,
        command: &BlockingCommand<'_>,
        position: usize,
    ) -> Verdict {
        let (connection, key) = (state.id, command.keys[position]);
        let earlier = if self.policy.is_atomic(state.mode()) { position } else { 0 };
        let wait = current_wait(state);
        wait.phase = WaitPhase::InKeyQueue(position);
        // The client's other registrations still report its timeout, and any key that is reserved for it meanwhile.
        watchers::renew_watchers(cx, connection, wait);
        let wait_record = wait.watchers.iter().find(|it| it.key_positions.contains(&position));
        let wait_record =
            wait_record.map(|it| (it.slot, it.id.as_bytes())).expect("it was invited");
        let keys_before_ready = command.keys[..earlier].to_vec();
        let seat = JoinTxnRequest { wait_record, keys_before_ready }.encode();
        let call =
            if command.is_move() { command.full_call(&[]) } else { command.pop_from(&[key]) };
        keep_waiting(wait_in_key_queue(cx, state, command.command, Slot::of_key(key), seat, call))
    }
}
