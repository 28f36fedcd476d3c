//! The configuration with which a gateway starts a trial run.

use sunstar_base::{Rules, Slot};
use sunstar_txn::SlotRanges;

use super::cache::KeyCopyCache;

/// The parameters that stay the same in all attempts of a gateway's trial run.
#[derive(Clone, Debug)]
pub struct TrialRunConfig {
    /// The nonce of the transaction, which seeds the call's random numbers.
    pub nonce: u64,
    /// The primary slot. Its clock supplies the timestamp if the call declares no key.
    pub primary_slot: Slot,
    /// The locked slot ranges, if the transaction has locked all slots.
    pub slot_ranges: Option<SlotRanges>,
    /// The gateway's `proto-max-bulk-len`.
    pub string_bytes_max: usize,
    /// The size limit of one request to a group, in bytes.
    pub call_bytes_max: usize,
    /// The features of the active cluster version. Groups may not support requests introduced by later versions.
    pub rules: Rules,
    /// The cache of key copies from earlier trial runs on this core.
    pub cache: KeyCopyCache,
}
