//! Cross-group transaction behaviour of cluster version 4, kept permanently to replay logs of that version.

pub(crate) mod slot_locks;

use crate::calls::call::Call;
use crate::calls::{Keyspace, work};

/// Executes a committed write as cluster version 4 did: if the transaction has locked a slot range, a write that
/// exceeds version 3's limits is silently lost.
pub(super) fn apply_committed_write(space: &mut Keyspace<'_>, call: Call<'_>) {
    debug_assert!(!space.rules().commits_without_limits());
    if space.slot_range.is_none() {
        space.start_work_meter();
    } else {
        work::start_meter(u64::MAX, &work::LEGACY_COMMAND_WORK_LIMITS);
    }
    let mut reply = space.new_nested_reply(Vec::new());
    _ = call.run(space, &mut reply);
}
