//! What a restore, the groups and the gateways share to keep clients out while it is unfinished (`schema/backup.md`).
//!
//! Each invocation of `sunstar ctl restore` is a *run*, with a random number. It closes every slot under that number.

use crate::call::call_of;

/// The name of the call that closes, opens or uses a slot on behalf of a run.
pub const RESTORING: &[u8] = b"RESTORING";

/// The value of the restore marker until a run has closed all slots and looked at them. No key has been changed yet.
pub const CLOSING: &[u8] = b"closing";

/// The reply to a client while a group is closed. Some libraries compare its beginning with that of Redis.
pub const LOADING_REPLY: &[u8] =
    b"-LOADING Redis is loading the dataset in memory: a restore is unfinished. \
    Let `sunstar ctl restore` end or run it again, or give it up with DEL sunstar:restoring\r\n";

/// The hidden setting that names the last run which has stored its users, and so has nothing left to bring.
pub const COMPLETE_RUN_SETTING: &str = "complete-restore";

/// Encodes `RESTORING run call…`.
pub fn call_in_run(run: u64, call: &[u8]) -> Vec<u8> {
    [&call_of([RESTORING, &run.to_le_bytes()])[..], call].concat()
}
