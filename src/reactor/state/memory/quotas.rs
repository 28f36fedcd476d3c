//! Decides from its groups' reports how much a node evicts, and which groups have the coldest keys.

use std::cmp::Reverse;

use sunstar_kv::EVICTION_RANK_MIN;

use crate::messages::memory::{EvictionQuota, EvictionReport, MemoryShortfall};

/// One eviction round frees at most 1/N of the evictable bytes, because the members' sampling errors add up.
const EVICTION_STEP_DIVISOR: u64 = 4;

/// The limits by which a node decides how much to evict.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EvictionLimits {
    /// The most bytes of data that the node may hold.
    pub data_bytes_max: u64,
    /// The bytes that must remain free after a waiting command has received its memory.
    pub keep_free_bytes: u64,
    /// `maxmemory-samples`: victims come from the coldest `1 / samples` of the keys, as in Redis.
    pub samples: u64,
}

/// Computes how much each group must evict to bring the node towards its limit, and to free what a command lacks.
pub(crate) fn compute_eviction_quotas(
    reports: &[&EvictionReport],
    limits: EvictionLimits,
    shortfall: Option<MemoryShortfall>,
) -> Vec<EvictionQuota> {
    let sum = |field: fn(&EvictionReport) -> u64| {
        reports.iter().map(|it| field(it)).fold(0, u64::saturating_add)
    };
    let (data, evictable) = (sum(|it| it.data_bytes), sum(|it| it.evictable_bytes));
    let excess =
        data.saturating_sub(sum(|it| it.unconfirmed_bytes)).saturating_sub(limits.data_bytes_max);
    let freeable = evictable.saturating_sub(sum(|it| it.in_use_bytes));
    let missing =
        shortfall.map_or(0, |it| it.bytes.saturating_sub(it.node_data_bytes.saturating_sub(data)));
    // Evict nothing for a command that would not fit even after evicting all freeable keys.
    let for_command =
        if (1..=freeable).contains(&missing) { missing + limits.keep_free_bytes } else { 0 };

    let mut keys = Vec::new();
    for (at, report) in reports.iter().enumerate() {
        keys.extend(report.key_sample.iter().map(|&(rank, bytes)| (rank, at, bytes)));
    }
    keys.sort_unstable_by_key(|&(rank, at, _)| (Reverse(rank), reports[at].group));
    let mut left = excess.max(for_command).min(evictable.div_ceil(EVICTION_STEP_DIVISOR));
    let (mut shares, mut met, mut coldness_min) = (vec![0; reports.len()], 0_u64, u64::MAX);
    // Keys that commands are using are evicted only if no others are left, and then only to get back under the memory
    // limit, never to make space for a new command.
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
        (left, coldness_min) = (left.saturating_sub(bytes), rank);
    }
    let shares = reports.iter().zip(shares).filter(|&(_, bytes)| bytes > 0);
    let quota = |(report, bytes): (&&EvictionReport, u64)| {
        let data_bytes_min = report.data_bytes.saturating_sub(bytes);
        EvictionQuota { group: report.group, bytes, data_bytes_min, coldness_min }
    };
    shares.map(quota).collect()
}

#[cfg(test)]
mod tests {
    use sunstar_base::GroupId;

    use super::*;

    /// Returns the report of a group with one 100-byte key per item of `levels`. Higher levels are evicted first.
    fn report(group: u32, levels: &[u64]) -> EvictionReport {
        let key_sample = levels.iter().map(|level| (level * EVICTION_RANK_MIN, 100)).collect();
        let (group, data_bytes) = (GroupId(group), 100 * levels.len() as u64);
        let empty = EvictionReport { group, ..EvictionReport::default() };
        EvictionReport { data_bytes, evictable_bytes: data_bytes, key_sample, ..empty }
    }

    fn eviction_bytes_by_group(
        reports: &[EvictionReport],
        data_bytes_max: u64,
        shortfall: Option<MemoryShortfall>,
    ) -> Vec<(u32, u64)> {
        let reports: Vec<_> = reports.iter().collect();
        let limits = EvictionLimits { data_bytes_max, keep_free_bytes: 10, samples: 5 };
        let quotas = compute_eviction_quotas(&reports, limits, shortfall);
        quotas.iter().map(|it| (it.group.0, it.bytes)).collect()
    }

    #[test]
    fn the_coldest_keys_go_whichever_group_has_them() {
        let reports = [report(1, &[2; 10]), report(2, &[9, 7, 2]), report(3, &[8, 2, 2])];
        assert_eq!(eviction_bytes_by_group(&reports, 1_600, None), []);
        assert_eq!(eviction_bytes_by_group(&reports, 1_599, None), [(2, 1)]);
        assert_eq!(eviction_bytes_by_group(&reports, 1_350, None), [(2, 150), (3, 100)]);
    }

    #[test]
    fn a_small_excess_takes_one_of_several_equal_keys() {
        let reports = [report(1, &[5]), report(2, &[5]), report(3, &[5])];
        assert_eq!(eviction_bytes_by_group(&reports, 290, None), [(1, 10)]);
    }

    #[test]
    fn data_that_may_be_counted_twice_causes_no_eviction() {
        let reports =
            [EvictionReport { unconfirmed_bytes: 100, ..report(1, &[5]) }, report(2, &[5])];
        assert_eq!(eviction_bytes_by_group(&reports, 150, None), []);
    }

    #[test]
    fn keys_in_use_are_evicted_last_and_never_to_fit_a_command() {
        let reports = [report(1, &[0; 19]), report(2, &[2])];
        assert_eq!(eviction_bytes_by_group(&reports, 1_700, None), [(2, 100)]);
        assert_eq!(eviction_bytes_by_group(&[report(1, &[0; 19])], 1_700, None), [(1, 200)]);
        let shortfall = Some(MemoryShortfall { bytes: 50, node_data_bytes: 1_900 });
        assert_eq!(eviction_bytes_by_group(&[report(1, &[0; 19])], 2_000, shortfall), []);
    }

    #[test]
    fn memory_shortfall_evicts_only_if_it_persists_and_eviction_can_cover_it() {
        let reports =
            [EvictionReport { in_use_bytes: 600, ..report(1, &[5, 5, 0, 0, 0, 0, 0, 0]) }];
        let made = |bytes, node_data_bytes| {
            let shortfall = MemoryShortfall { bytes, node_data_bytes };
            eviction_bytes_by_group(&reports, 1_000, Some(shortfall))
        };
        assert_eq!(made(150, 800), [(1, 160)]);
        assert_eq!(made(150, 950), [], "so much was evicted meanwhile");
        assert_eq!(made(201, 800), []);
    }
}
