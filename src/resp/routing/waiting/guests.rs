//! Lets the clients in one key's line share their rounds: the first one's try serves the others, its *guests*.
//!
//! ```text
//! watcher ─┬─ FIRST ───▶ a try that serves the key's guests too ── it fails ──▶ a try alone
//!          └─ INVITED ─▶ a guest ─┬─ served ─▶ the reply
//!                                 └─ dismissed, or cancelled by any news of its watchers ─▶ the wait goes on
//! ```
//!
//! A guest is a wait in one group, so `crate::blocking` delivers its element or puts that back. While it is in flight the command
//! is not looked at, and so pops nothing else.

use sunstar_base::Slot;
use sunstar_txn::guests::Seat;

use super::command::BlockingCommand;
use super::tries::{looks_again, wait_in};
use super::watchers;
use crate::blocking::join;
use crate::connection::{Connection, WaitPhase};
use crate::context::Context;
use crate::protocol::Verdict;
use crate::routing::state::Router;

impl Router {
    /// Whether the client can be a guest, and can serve guests. Only its own try is remembered by `ONCE`, or ordered with its
    /// invalidations.
    pub(super) fn is_sociable(
        cx: &Context,
        state: &Connection,
        command: &BlockingCommand<'_>,
    ) -> bool {
        cx.rules.serves_guests()
            && command.once.is_none()
            && !command.reads_streams()
            && state.tracking.is_none()
    }

    /// Makes the client a guest in the line of the key at `position`.
    pub(super) fn join_line(
        &self,
        cx: &mut Context,
        state: &mut Connection,
        command: &BlockingCommand<'_>,
        position: usize,
    ) -> Verdict {
        let (connection, key) = (state.id, command.keys[position]);
        let earlier = if self.policy.is_atomic(state.mode()) { position } else { 0 };
        let wait = wait_in(state);
        wait.phase = WaitPhase::Guest(position);
        // The watchers report the timeout, and any key that is reserved for the client meanwhile.
        watchers::renew(cx, connection, wait);
        let watcher = wait.watchers.iter().find(|it| it.positions.contains(&position));
        let watcher = watcher.map(|it| (it.slot, it.id.as_bytes())).expect("it was invited");
        let seat = Seat { watcher, earlier: command.keys[..earlier].to_vec() }.encode();
        let call = if command.moves() { command.whole(&[]) } else { command.pop_from(&[key]) };
        looks_again(join(cx, state, command.command, Slot::of_key(key), seat, call))
    }
}
