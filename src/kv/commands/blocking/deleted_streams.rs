//! Wakes the clients blocked on a stream that was deleted, overwritten or has expired.
//!
//! A blocked `XREADGROUP` must then fail. But a key can be removed outside any call, where no client can be served. So
//! the clients are asked to renew their waits immediately, which reruns their commands. The request changes no state,
//! and is harmless if the removal was rolled back.

use sunstar_store::collection::Kind;
use sunstar_txn::locks::WaitNotice;

use super::wait_queues::queue_members;
use crate::calls::wait::queue_id_of;
use crate::state::State;
use crate::state::waiters::wakeup_token;

/// Tells each client that is blocked on a stream deleted by this log entry to resend its request at once.
pub(crate) fn wake_stream_readers(state: &mut State) {
    for (database, key) in state.tables.events_mut().take_removed_streams() {
        let queue_id = queue_id_of(Kind::Stream, database, &key);
        let Some(queue) = queue_members(&state.tables, queue_id) else { continue };
        let tokens =
            queue.iter().filter_map(|member| member.name.get(size_of::<u16>()..)).map(wakeup_token);
        let notices = tokens.map(|token| (token, WaitNotice { token, renew_ms: 0 }.encode()));
        state.wakeups.extend(notices);
    }
}
