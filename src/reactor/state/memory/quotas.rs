//! Decides from its groups' reports how much a node evicts, and which groups have the coldest keys.

use std::cmp::Reverse;

use sunstar_kv::EVICTION_RANK_MIN;

use crate::messages::memory::{EvictionQuota, EvictionReport, Shortfall};

/// One eviction round frees at most 1/N of the evictable bytes, because the members' sampling errors add up.
const EVICTION_STEP_DIVISOR: u64 = 4;

/// The limits by which a node decides how much to evict.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EvictionLimits {
    /// The most bytes of data that the node may hold.
    pub limit: u64,
    /// The bytes that must remain free after a waiting command has received its memory.
    pub headroom: u64,
    /// `maxmemory-samples`: victims come from the coldest `1 / samples` of the keys, as in Redis.
    pub samples: u64,
}

/// Computes each group's eviction quota, to move the node towards its limit and cover a command's `shortfall`.
pub(crate) fn compute_quotas(
    reports: &[&EvictionReport],
    limits: EvictionLimits,
    shortfall: Option<Shortfall>,
) -> Vec<EvictionQuota> {
    let sum = |field: fn(&EvictionReport) -> u64| {
        reports.iter().map(|it| field(it)).fold(0, u64::saturating_add)
    };
    let (data, evictable) = (sum(|it| it.size), sum(|it| it.evictable_bytes));
    let excess = data.saturating_sub(sum(|it| it.unconfirmed)).saturating_sub(limits.limit);
    let freeable = evictable.saturating_sub(sum(|it| it.in_use_bytes));
    let missing =
        shortfall.map_or(0, |it| it.bytes.saturating_sub(it.node_data_bytes.saturating_sub(data)));
    // Evict nothing for a command that would not fit even after evicting all freeable keys.
    let for_command = if (1..=freeable).contains(&missing) { missing + limits.headroom } else { 0 };

    let mut keys = Vec::new();
    for (at, report) in reports.iter().enumerate() {
        keys.extend(report.sample.iter().map(|&(rank, bytes)| (rank, at, bytes)));
    }
    keys.sort_unstable_by_key(|&(rank, at, _)| (Reverse(rank), reports[at].group));
    let mut left = excess.max(for_command).min(evictable.div_ceil(EVICTION_STEP_DIVISOR));
    let (mut shares, mut met, mut rank_min) = (vec![0; reports.len()], 0_u64, u64::MAX);
    // Keys in use are evicted only to meet the limit, never for a command, and only when no other keys are left.
    if keys.first().is_some_and(|&(rank, ..)| rank >= EVICTION_RANK_MIN) {
        keys.retain(|&(rank, ..)| rank >= EVICTION_RANK_MIN);
    } else {
        left = left.min(excess);
    }
    for (rank, at, bytes) in keys {
        met = met.saturating_add(bytes);
        if left == 0 && met > evictable / limits.samples {
            break;
        }
        shares[at] += bytes.min(left);
        (left, rank_min) = (left.saturating_sub(bytes), rank);
    }
    let shares = reports.iter().zip(shares).filter(|&(_, bytes)| bytes > 0);
    let quota = |(report, bytes): (&&EvictionReport, u64)| {
        let size_min = report.size.saturating_sub(bytes);
        EvictionQuota { group: report.group, bytes, size_min, rank_min }
    };
    shares.map(quota).collect()
}

#[cfg(test)]
mod tests {
    use sunstar_base::GroupId;

    use super::*;

    /// A group whose keys have these levels of coldness, and 100 bytes each.
    fn report(group: u32, levels: &[u64]) -> EvictionReport {
        let sample = levels.iter().map(|level| (level * EVICTION_RANK_MIN, 100)).collect();
        let (group, size) = (GroupId(group), 100 * levels.len() as u64);
        EvictionReport { group, size, evictable_bytes: size, sample, ..EvictionReport::default() }
    }

    fn amounts(
        reports: &[EvictionReport],
        limit: u64,
        shortfall: Option<Shortfall>,
    ) -> Vec<(u32, u64)> {
        let reports: Vec<_> = reports.iter().collect();
        let limits = EvictionLimits { limit, headroom: 10, samples: 5 };
        let quotas = compute_quotas(&reports, limits, shortfall);
        quotas.iter().map(|it| (it.group.0, it.bytes)).collect()
    }

    #[test]
    fn the_coldest_keys_go_whichever_group_has_them() {
        let reports = [report(1, &[2; 10]), report(2, &[9, 7, 2]), report(3, &[8, 2, 2])];
        assert_eq!(amounts(&reports, 1_600, None), []);
        assert_eq!(amounts(&reports, 1_599, None), [(2, 1)]);
        assert_eq!(amounts(&reports, 1_350, None), [(2, 150), (3, 100)]);
    }

    #[test]
    fn a_small_excess_takes_one_of_several_equal_keys() {
        let reports = [report(1, &[5]), report(2, &[5]), report(3, &[5])];
        assert_eq!(amounts(&reports, 290, None), [(1, 10)]);
    }

    #[test]
    fn data_that_may_be_counted_twice_causes_no_eviction() {
        let reports = [EvictionReport { unconfirmed: 100, ..report(1, &[5]) }, report(2, &[5])];
        assert_eq!(amounts(&reports, 150, None), []);
    }

    #[test]
    fn keys_in_use_go_last_for_the_limit_and_never_for_a_command() {
        assert_eq!(amounts(&[report(1, &[0; 19]), report(2, &[2])], 1_700, None), [(2, 100)]);
        assert_eq!(amounts(&[report(1, &[0; 19])], 1_700, None), [(1, 200)]);
        let shortfall = Some(Shortfall { bytes: 50, node_data_bytes: 1_900 });
        assert_eq!(amounts(&[report(1, &[0; 19])], 2_000, shortfall), []);
    }

    #[test]
    fn a_shortfall_evicts_only_if_still_open_and_coverable() {
        let reports =
            [EvictionReport { in_use_bytes: 600, ..report(1, &[5, 5, 0, 0, 0, 0, 0, 0]) }];
        let made = |bytes, node_data_bytes| {
            amounts(&reports, 1_000, Some(Shortfall { bytes, node_data_bytes }))
        };
        assert_eq!(made(150, 800), [(1, 160)]);
        assert_eq!(made(150, 950), [], "so much was evicted meanwhile");
        assert_eq!(made(201, 800), []);
    }
}
