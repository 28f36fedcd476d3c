//! Core 0 divides the node's memory among the cores, in rounds.
//!
//! ```text
//!  any core ─request──▶ core 0 ──collect──▶ every core: keeps what it holds, gives up the rest
//!                              ◀──usage────
//!                              ───share───▶ what it holds, what it lacks if that is free, and a part of the rest
//! ```
//!
//! No memory is in two places: a core gives up its unused share before it reports, and gets more
//! only out of what all have reported. Messages between cores are neither lost nor reordered.

use sunstar_base::{CoreId, Micros, Time};

use crate::messages::memory::{CoreMemoryReport, CoreShare, UsageBytes};

/// The minimum interval between memory redistributions. Without it a full node under load would do nothing else.
const ROUND_PAUSE: Micros = Micros::from_millis(1);

/// Core 0's state for redistributing the node's memory among the cores.
#[derive(Debug, Default)]
pub(crate) struct MemoryBalancer {
    /// Each core's memory report, while memory is being redistributed among the cores; otherwise empty.
    reports: Vec<Option<CoreMemoryReport>>,
    is_round_requested: bool,
    next_round_at: Time,
}

impl MemoryBalancer {
    pub(crate) const fn request_round(&mut self) {
        self.is_round_requested = true;
    }

    /// Returns when the node's memory is next redistributed among its cores, if that was requested.
    pub(super) fn deadline(&self) -> Option<Time> {
        (self.is_round_requested && self.reports.is_empty()).then_some(self.next_round_at)
    }

    /// Starts a redistribution round if one is due. Returns whether it did.
    pub(crate) fn maybe_begin_round(&mut self, now: Time, smp: u16) -> bool {
        let is_due = self.deadline().is_some_and(|at| at <= now);
        if is_due {
            (self.is_round_requested, self.reports) = (false, vec![None; smp.into()]);
        }
        is_due
    }

    /// Takes a core's report. Returns the reports of all cores once the last has arrived.
    pub(crate) fn record_report(
        &mut self,
        now: Time,
        from: CoreId,
        stats: CoreMemoryReport,
    ) -> Option<Vec<CoreMemoryReport>> {
        *self.reports.get_mut(usize::from(from.0))? = Some(stats);
        if self.reports.iter().any(Option::is_none) {
            return None;
        }
        self.next_round_at = now + ROUND_PAUSE;
        Some(self.reports.drain(..).flatten().collect())
    }
}

/// Divides the node's `memory` among its cores. Also divides `overdrawn`, the higher limit that applies to entries
/// without a memory reservation.
pub(crate) fn divide_memory(
    reports: &[CoreMemoryReport],
    memory: u64,
    overdrawn: u64,
) -> Vec<CoreShare> {
    let add =
        |sum: UsageBytes, stats: &CoreMemoryReport| sum.combine(stats.usage, u64::saturating_add);
    let total = reports.iter().fold(UsageBytes::default(), add);
    let mut shares: Vec<CoreShare> = reports
        .iter()
        .map(|CoreMemoryReport { usage, .. }| CoreShare {
            bytes: usage.total,
            state_bytes_max: usage.state_bytes,
            other_cores_usage: total.combine(*usage, u64::saturating_sub),
            ..CoreShare::default()
        })
        .collect();
    let (mut free, mut spare) =
        (memory.saturating_sub(total.total), overdrawn.saturating_sub(total.state_bytes));
    let (mut is_contended, mut is_outranked) = (false, false);
    for (share, CoreMemoryReport { demand, .. }) in shares.iter_mut().zip(reports) {
        share.has_lower_priority = is_outranked;
        is_outranked |= demand.needed > 0;
        is_contended |= demand.needed > free;
        share.bytes += take_up_to(&mut free, demand.needed);
        // Grant all or nothing, because a stalled entry cannot be applied with only part of the memory that it needs.
        if demand.stalled_bytes <= spare {
            share.state_bytes_max += take_up_to(&mut spare, demand.stalled_bytes);
        }
    }
    for (share, CoreMemoryReport { demand, .. }) in shares.iter_mut().zip(reports) {
        share.bytes += take_up_to(&mut free, demand.wanted_bytes);
    }
    for (share, left) in shares.iter_mut().zip((1..=reports.len() as u64).rev()) {
        let (free_share, spare_share) = (free / left, spare / left);
        share.bytes += take_up_to(&mut free, free_share);
        share.state_bytes_max += take_up_to(&mut spare, spare_share);
        share.is_contended = is_contended;
        if total.total > memory {
            share.bytes = 0;
        }
    }
    set_displayed_shares(&mut shares, reports, memory);
    shares
}

/// Computes each core's share of `memory` for status reports, so that each core looks about as full as the node.
fn set_displayed_shares(shares: &mut [CoreShare], reports: &[CoreMemoryReport], memory: u64) {
    /// In status reports, 1/N of the node's memory counts as used equally by all cores, so an empty core has a share.
    const EVEN_SHARE_DIVISOR: u64 = 16;
    let state: u64 = reports.iter().map(|stats| stats.usage.state_bytes).sum();
    let cores = reports.len() as u64;
    let even = if state > memory { 0 } else { (memory / EVEN_SHARE_DIVISOR / cores).max(1) };
    let (mut left, mut weights) =
        (memory.checked_sub(state).unwrap_or(memory), state + even * cores);
    for (share, CoreMemoryReport { usage, .. }) in shares.iter_mut().zip(reports) {
        let weight = usage.state_bytes + even;
        let part = u128::from(left) * u128::from(weight) / u128::from(weights.max(1));
        let part = take_up_to(&mut left, u64::try_from(part).expect("a part of what is left"));
        weights -= weight;
        share.displayed_bytes = if state > memory { part } else { usage.state_bytes + part };
    }
}

fn take_up_to(from: &mut u64, bytes: u64) -> u64 {
    let taken = bytes.min(*from);
    *from -= taken;
    taken
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::memory::MemoryDemand;

    fn report(total: u64, needed: u64, wanted_bytes: u64) -> CoreMemoryReport {
        let usage = UsageBytes { state_bytes: total, total, ..UsageBytes::default() };
        CoreMemoryReport { usage, demand: MemoryDemand { needed, wanted_bytes, stalled_bytes: 0 } }
    }

    fn core_shares(reports: &[CoreMemoryReport]) -> (Vec<u64>, bool) {
        let shares = divide_memory(reports, 1_000, 1_250);
        (shares.iter().map(|it| it.bytes).collect(), shares[0].is_contended)
    }

    #[test]
    fn needed_memory_is_granted_first_and_the_rest_is_spread() {
        assert_eq!(core_shares(&[report(100, 0, 0), report(0, 0, 0)]), (vec![550, 450], false));
        assert_eq!(core_shares(&[report(100, 0, 900), report(0, 800, 0)]), (vec![200, 800], false));
        assert_eq!(core_shares(&[report(300, 0, 900), report(0, 800, 0)]), (vec![300, 700], true));
    }

    #[test]
    fn a_node_that_holds_too_much_reserves_nothing() {
        let shares = divide_memory(&[report(1_500, 0, 0), report(500, 0, 10)], 1_000, 1_250);
        let given: Vec<_> =
            shares.iter().map(|it| (it.bytes, it.displayed_bytes, it.state_bytes_max)).collect();
        assert_eq!(given, [(0, 750, 1_500), (0, 250, 500)]);
    }

    #[test]
    fn shares_add_up_to_the_memory() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..1_000 {
            let cores = random.usize(1..10);
            let mut any = || report(random.u64(..100), random.u64(..300), random.u64(..300));
            let reports: Vec<CoreMemoryReport> = (0..cores).map(|_| any()).collect();
            let shares = divide_memory(&reports, 1_000, 1_250);
            assert_eq!(shares.iter().map(|it| it.bytes).sum::<u64>(), 1_000);
            assert_eq!(shares.iter().map(|it| it.displayed_bytes).sum::<u64>(), 1_000);
            assert_eq!(shares.iter().map(|it| it.state_bytes_max).sum::<u64>(), 1_250);
            assert!(shares.iter().zip(&reports).all(|(it, told)| it.bytes >= told.usage.total));
        }
    }
}
