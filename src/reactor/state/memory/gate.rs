//! What lets a committed entry be applied (`memory::applying`).

use sunstar_base::Time;
use sunstar_kv::Allowance;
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

/// The allowance of a command entry. One that names none puts off all that grows the state, to be sent again: its leader
/// did not know yet by which rules it would be applied.
#[inline]
pub(crate) fn allowance_of(payload: &[u8]) -> Allowance {
    let named = AllowanceView::of_entry(payload);
    let (bytes_max, is_final) = named.map_or((0, false), |it| (it.bytes_max, it.is_final));
    Allowance { bytes_max, is_final }
}
