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

use super::attempts::{cross_group_wait_mut, keep_waiting};
use super::command::BlockingCommand;
use super::watchers;
use crate::blocking::wait_in_key_queue;
use crate::connection::{Connection, WaitPhase};
use crate::context::Context;
use crate::protocol::Verdict;
use crate::routing::state::Router;

impl Router {
    /// Whether another blocked client's request may pop for this client too. Not so with `ONCE` or `CLIENT TRACKING`.
    pub(super) fn may_share_pops(state: &Connection, command: &BlockingCommand<'_>) -> bool {
        command.exactly_once_args.is_none() && !command.reads_streams() && state.tracking.is_none()
    }

    /// Queues the blocked client on its key at `position`, so that a client ahead of it can pop for both at once.
    pub(super) fn queue_for_shared_pop(
        &self,
        cx: &mut Context,
        state: &mut Connection,
        command: &BlockingCommand<'_>,
        position: usize,
    ) -> Verdict {
        let (connection, key) = (state.id, command.keys[position]);
        let earlier = if self.policy.is_atomic(state.mode()) { position } else { 0 };
        let wait = cross_group_wait_mut(state);
        wait.phase = WaitPhase::InKeyQueue(position);
        // Keep waiting on all the client's keys too, to learn of its timeout or of another key becoming ready.
        watchers::renew_watchers(cx, connection, wait);
        let watcher = wait.key_watchers.iter().find(|it| it.key_positions.contains(&position));
        let waiter_slot_and_id =
            watcher.map(|it| (it.slot, it.id.as_bytes())).expect("it was invited");
        let keys_before_ready_key = command.keys[..earlier].to_vec();
        let seat = JoinTxnRequest { waiter_slot_and_id, keys_before_ready_key }.encode();
        let is_move = command.is_move();
        let call =
            if is_move { command.encode_with_all_keys(&[]) } else { command.encode_pop(&[key]) };
        keep_waiting(wait_in_key_queue(cx, state, command.command, Slot::of_key(key), seat, call))
    }
}
