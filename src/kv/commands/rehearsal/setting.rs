//! What a gateway gives a rehearsal at its start.

use sunstar_base::{Rules, Slot};
use sunstar_txn::SlotRanges;

use super::cache::CopyCache;

/// The parameters that stay the same throughout a rehearsal.
#[derive(Clone, Debug)]
pub struct Setting {
    /// The nonce of the transaction, which seeds the call's random numbers.
    pub nonce: u64,
    /// The primary slot. It gives the date if the call names no key.
    pub home: Slot,
    /// The ranges, if all slots are locked for the rehearsal.
    pub ranges: Option<SlotRanges>,
    /// The gateway's `proto-max-bulk-len`.
    pub string_max: usize,
    /// The most bytes of one read.
    pub call_max: usize,
    /// The rules of the cluster version in force. Groups may not know the requests of a later one.
    pub rules: Rules,
    /// The copies that the core's earlier rehearsals have left.
    pub cache: CopyCache,
}
