//! Wakes the clients that wait on a stream which was deleted, overwritten or has expired.
//!
//! `XREADGROUP` fails then. But a key can go outside any call, where no waiter can be served. So its waiters are told to
//! renew at once, and find out for themselves. That changes no state, and does no harm if the loss was undone.

use sunstar_store::collection::Kind;
use sunstar_store::table::{Entry, Name};
use sunstar_txn::locks::Notice;

use super::records::place_of;
use crate::calls::wait::line_of;
use crate::state::State;
use crate::state::waiters::token_of;

/// Adds a notice for each such client to the waiters that the entry has served.
pub(crate) fn wake(state: &mut State) {
    for (database, key) in state.tables.recorder_mut().take_lost_streams() {
        let (slot, name) = place_of(line_of(Kind::Stream, database, &key));
        let line = state.tables.live(slot, Name::of_record(&name)).and_then(Entry::collection);
        let Some(line) = line else { continue };
        let tokens =
            line.iter().filter_map(|member| member.name.get(size_of::<u16>()..)).map(token_of);
        state.served.extend(tokens.map(|token| (token, Notice { token, pause_ms: 0 }.encode())));
    }
}
