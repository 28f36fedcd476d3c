//! Whether memory lets a committed entry be applied (`memory::applying`).

use sunstar_base::Time;
use sunstar_kv::{Allowance, DataLimit, Evictable, Machine};
use sunstar_wire::allowance::{AllowanceView, Excess};

/// The shortages of memory that keep a replica from applying entries.
#[derive(Debug, Default)]
pub(crate) struct Gate {
    pub stall: Option<Stall>,
    /// An image of the state costs too much (`images`).
    pub is_paused: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Stall {
    /// The size that the next entries may give the state.
    pub bytes_max: u64,
    /// When the stall is next reviewed: declared, and a way out looked for.
    pub review_at: Time,
    /// The stall has lasted an election timeout. A shorter one only waits for the other cores.
    pub is_declared: bool,
    /// The operator has been told that the node lacks memory.
    pub is_reported: bool,
}

/// Bounds a command entry by its allowance. In an entry without one, every command that grows the
/// state is put off, to be sent again: its leader did not know yet by which rules the entry would
/// be applied.
#[inline]
pub(crate) fn allow(machine: &mut Machine, payload: &[u8]) {
    let named = AllowanceView::of_entry(payload);
    let (bytes_max, excess) = named.map_or((0, Excess::PutOff), |it| (it.bytes_max, it.excess));
    machine.allow(Allowance { bytes_max, is_final: excess == Excess::Refused });
    if excess == Excess::PutOffWithLocks {
        machine.renew_pipeline_locks();
    }
    if let Some(bound) = named.and_then(|it| it.data) {
        let evictable = match (bound.counts_lasting, bound.counts_expiring) {
            (true, true) => Evictable::None,
            (true, false) => Evictable::Expiring,
            (false, _) => Evictable::All,
        };
        let (bytes_max, is_final) = (bound.bytes_max, bound.is_final);
        machine.limit_data(DataLimit { bytes_max, evictable, is_final });
    }
}
