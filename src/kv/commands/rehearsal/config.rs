//! The configuration of a rehearsal, in which a gateway executes a cross-group transaction on copies of its keys.

use std::rc::Rc;

use sunstar_base::{GroupId, ReplayRules, Slot};
use sunstar_txn::SlotRanges;

use super::cache::KeyCopyCache;

/// The parameters for running a cross-group transaction at the gateway. They stay the same across retries.
#[derive(Clone)]
pub struct RehearsalConfig {
    /// The unique ID of this transaction attempt, which also seeds its commands' random numbers.
    pub nonce: u64,
    /// The slot whose log decides the commit. A transaction that declares no keys takes its time from this slot.
    pub home_slot: Slot,
    /// If the transaction has locked the whole keyspace: the slot ranges into which that lock is divided.
    pub slot_ranges: Option<SlotRanges>,
    /// The group that owns a slot, as far as the gateway knows.
    pub group_of: Rc<dyn Fn(Slot) -> GroupId>,
    /// The gateway's `proto-max-bulk-len`.
    pub string_bytes_max: usize,
    /// The size limit of one request to a group, in bytes.
    pub call_bytes_max: usize,
    /// The features of the active cluster version. Groups may not support requests introduced by later versions.
    pub rules: ReplayRules,
    /// The copies of keys that this core fetched for earlier cross-group transactions, cached for reuse.
    pub cache: KeyCopyCache,
}
