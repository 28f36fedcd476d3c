//! Wakes the clients that wait on a stream which was deleted, overwritten or has expired.
//!
//! `XREADGROUP` fails then. But a key can be removed outside any call, where no waiter can be served. So its waiters
//! are told to renew at once, and find out for themselves. That changes no state, and does no harm if the loss was
//! undone.

use sunstar_store::collection::Kind;
use sunstar_store::table::{Entry, Name};
use sunstar_txn::locks::Notice;

use super::records::locate;
use crate::calls::wait::queue_id_of;
use crate::state::State;
use crate::state::waiters::wakeup_token;

/// Queues a renewal notice for each client blocked on a stream that this log entry removed.
pub(crate) fn wake_stream_readers(state: &mut State) {
    for (database, key) in state.tables.recorder_mut().take_removed_streams() {
        let (slot, name) = locate(queue_id_of(Kind::Stream, database, &key));
        let line = state.tables.live(slot, Name::of_record(&name)).and_then(Entry::collection);
        let Some(line) = line else { continue };
        let tokens =
            line.iter().filter_map(|member| member.name.get(size_of::<u16>()..)).map(wakeup_token);
        state.wakeups.extend(tokens.map(|token| (token, Notice { token, pause_ms: 0 }.encode())));
    }
}
