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

use crate::messages::memory::{CoreMemoryReport, CoreMemoryShare, UsageBytes};

/// The minimum interval between memory redistributions. Without it a full node under load would do nothing else.
const MEMORY_REBALANCE_PAUSE: Micros = Micros::from_millis(1);

/// Core 0's state for redistributing the node's memory among the cores.
#[derive(Debug, Default)]
pub(crate) struct MemoryBalancer {
    /// Each core's memory report, while memory is being redistributed among the cores; otherwise empty.
    reports: Vec<Option<CoreMemoryReport>>,
    is_rebalance_requested: bool,
    next_rebalance_at: Time,
}

impl MemoryBalancer {
    pub(crate) const fn request_rebalance(&mut self) {
        self.is_rebalance_requested = true;
    }

    /// Returns when the node's memory is next redistributed among its cores, if that was requested.
    pub(super) fn deadline(&self) -> Option<Time> {
        (self.is_rebalance_requested && self.reports.is_empty()).then_some(self.next_rebalance_at)
    }

    /// Starts redividing the node's memory among its cores, if that is due. Returns whether it started.
    pub(crate) fn maybe_begin_rebalance(&mut self, now: Time, smp: u16) -> bool {
        let is_due = self.deadline().is_some_and(|at| at <= now);
        if is_due {
            (self.is_rebalance_requested, self.reports) = (false, vec![None; smp.into()]);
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
        self.next_rebalance_at = now + MEMORY_REBALANCE_PAUSE;
        Some(self.reports.drain(..).flatten().collect())
    }
}

/// The limits on the states of a whole node, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeLimits {
    /// The node's `--memory`.
    pub memory: u64,
    /// The part of `memory` that must not be reserved, for lack of RAM.
    pub withheld: u64,
    /// The limit for applying log entries for which no memory was reserved.
    pub overdrawn: u64,
}

/// Divides a node's limits among its cores.
pub(crate) fn divide_memory(
    reports: &[CoreMemoryReport],
    limits: NodeLimits,
) -> Vec<CoreMemoryShare> {
    let (memory, overdrawn) = (limits.memory - limits.withheld, limits.overdrawn);
    let add =
        |sum: UsageBytes, stats: &CoreMemoryReport| sum.combine(stats.usage, u64::saturating_add);
    let total = reports.iter().fold(UsageBytes::default(), add);
    let in_use = |CoreMemoryReport { usage, .. }: &CoreMemoryReport| CoreMemoryShare {
        bytes: usage.claimed,
        state_bytes_max: usage.state_bytes,
        withheld_bytes: limits.withheld,
        other_cores_usage: total.combine(*usage, u64::saturating_sub),
        ..CoreMemoryShare::default()
    };
    let mut shares: Vec<_> = reports.iter().map(in_use).collect();
    let (mut free, mut spare) =
        (memory.saturating_sub(total.claimed), overdrawn.saturating_sub(total.state_bytes));
    let mut is_contended = limits.withheld > 0 && total.claimed > memory.max(total.state_bytes);
    let mut is_outranked = false;
    for (share, CoreMemoryReport { missing_memory: demand, .. }) in shares.iter_mut().zip(reports) {
        share.must_yield_to_other_core = is_outranked;
        is_outranked |= demand.needed_bytes > 0;
        is_contended |= demand.needed_bytes > free;
        share.bytes += take_up_to(&mut free, demand.needed_bytes);
        // Grant all or nothing, because a stalled entry cannot be applied with only part of the memory that it needs.
        if demand.stalled_growth_bytes <= spare {
            share.state_bytes_max += take_up_to(&mut spare, demand.stalled_growth_bytes);
        }
    }
    for (share, CoreMemoryReport { missing_memory: demand, .. }) in shares.iter_mut().zip(reports) {
        share.bytes += take_up_to(&mut free, demand.wanted_bytes);
    }
    for (share, left) in shares.iter_mut().zip((1..=reports.len() as u64).rev()) {
        let (free_share, spare_share) = (free / left, spare / left);
        share.bytes += take_up_to(&mut free, free_share);
        share.state_bytes_max += take_up_to(&mut spare, spare_share);
        share.must_release_unused_memory = is_contended;
        if total.claimed > memory {
            share.bytes = 0;
        }
    }
    set_memory_shares_for_status(&mut shares, reports, limits.memory);
    shares
}

/// Divides `memory` among the cores for display only, so that each shows about the node's percentage in use.
fn set_memory_shares_for_status(
    shares: &mut [CoreMemoryShare],
    reports: &[CoreMemoryReport],
    memory: u64,
) {
    /// Status reports divide the node's memory among cores by their data size. So that an empty core gets a share too,
    /// the memory divided by this number is counted as extra data, spread evenly over all cores.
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
        share.bytes_for_status = if state > memory { part } else { usage.state_bytes + part };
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
    use crate::messages::memory::MissingMemory;

    const LIMITS: NodeLimits = NodeLimits { memory: 1_000, withheld: 0, overdrawn: 1_250 };

    fn report(claimed: u64, needed_bytes: u64, wanted_bytes: u64) -> CoreMemoryReport {
        let usage = UsageBytes { state_bytes: claimed, claimed, ..UsageBytes::default() };
        let missing_memory = MissingMemory { needed_bytes, wanted_bytes, ..Default::default() };
        CoreMemoryReport { usage, missing_memory }
    }

    fn core_shares(reports: &[CoreMemoryReport]) -> (Vec<u64>, bool) {
        let shares = divide_memory(reports, LIMITS);
        (shares.iter().map(|it| it.bytes).collect(), shares[0].must_release_unused_memory)
    }

    #[test]
    fn needed_memory_is_granted_first_and_the_rest_is_spread() {
        assert_eq!(core_shares(&[report(100, 0, 0), report(0, 0, 0)]), (vec![550, 450], false));
        assert_eq!(core_shares(&[report(100, 0, 900), report(0, 800, 0)]), (vec![200, 800], false));
        assert_eq!(core_shares(&[report(300, 0, 900), report(0, 800, 0)]), (vec![300, 700], true));
    }

    #[test]
    fn a_node_over_its_memory_limit_lets_no_core_reserve_more() {
        let shares = divide_memory(&[report(1_500, 0, 0), report(500, 0, 10)], LIMITS);
        let given = shares.iter().map(|it| (it.bytes, it.bytes_for_status, it.state_bytes_max));
        assert_eq!(given.collect::<Vec<_>>(), [(0, 750, 1_500), (0, 250, 500)]);
    }

    #[test]
    fn memory_without_ram_is_taken_back_but_stays_in_the_status() {
        let mut reports = [report(100, 0, 0); 2];
        reports[0].usage.claimed = 300;
        let first_share = |withheld| {
            let share = divide_memory(&reports, NodeLimits { withheld, ..LIMITS })[0];
            (share.bytes, share.must_release_unused_memory, share.bytes_for_status)
        };
        assert_eq!([500, 700].map(first_share), [(350, false, 500), (0, true, 500)]);
    }

    #[test]
    fn per_core_shares_add_up_to_the_node_memory() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..1_000 {
            let cores = random.usize(1..10);
            let mut any = || report(random.u64(..100), random.u64(..300), random.u64(..300));
            let reports: Vec<CoreMemoryReport> = (0..cores).map(|_| any()).collect();
            let shares = divide_memory(&reports, LIMITS);
            assert_eq!(shares.iter().map(|it| it.bytes).sum::<u64>(), 1_000);
            assert_eq!(shares.iter().map(|it| it.bytes_for_status).sum::<u64>(), 1_000);
            assert_eq!(shares.iter().map(|it| it.state_bytes_max).sum::<u64>(), 1_250);
            assert!(shares.iter().zip(&reports).all(|(it, told)| it.bytes >= told.usage.claimed));
        }
    }
}
