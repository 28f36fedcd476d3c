//! What lets a committed entry be applied (`memory::applying`).

use sunstar_base::Time;
use sunstar_kv::{Allowance, DataLimit, Evictable, Machine};
use sunstar_wire::allowance::AllowanceView;

/// What keeps a replica from applying.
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
    /// When to say so, or to look for a way out, next.
    pub review_at: Time,
    /// It lasts: a shorter one only waits for the other cores.
    pub is_declared: bool,
}

/// Bounds a command entry by its allowance. One that names none puts off all that grows the state, to be sent again: its
/// leader did not know yet by which rules it would be applied.
#[inline]
pub(crate) fn allow(machine: &mut Machine, payload: &[u8]) {
    let named = AllowanceView::of_entry(payload);
    let (bytes_max, is_final) = named.map_or((0, false), |it| (it.bytes_max, it.is_final));
    machine.allow(Allowance { bytes_max, is_final });
    if let Some(bound) = named.and_then(|it| it.data) {
        let evictable = match (bound.counts_lasting, bound.counts_expiring) {
            (true, true) => Evictable::None,
            (true, false) => Evictable::Expiring,
            (false, _) => Evictable::All,
        };
        machine.limit_data(DataLimit { bytes_max: bound.bytes_max, evictable });
    }
}
