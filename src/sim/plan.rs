//! Derives a run's configuration from its seed: the cluster, the clients and the length of the fault phase.
//!
//! Everything is small, so that much happens in little time: segments fill within seconds, so that logs are recycled,
//! snapshots made and followers sent them; memory holds a few entries, so that old ones are read back; clients time out
//! within seconds.

use std::fmt;

use sunstar_base::Micros;
use sunstar_client::Options;
use sunstar_kv::Limits;
use sunstar_raft::Lease;

use super::cluster_spec::ClusterSpec;
use super::gateway::GatewayConfig;
use super::lasting_fault::LastingFaultKind;
use super::workload::Workload;

/// A run's configuration, derived from its seed.
#[derive(Clone, Debug)]
pub(super) struct RunPlan {
    pub(super) spec: ClusterSpec,
    pub(super) workload: Workload,
    /// The Redis clients' workload. It has no clients unless `gateway_config` is set.
    pub(super) redis_workload: Workload,
    pub(super) gateway_config: Option<GatewayConfig>,
    /// The native clients' options. Each client gets its own seed.
    pub(super) client_options: Options,
    pub(super) fault_phase: Micros,
    pub(super) client_lifetime: Micros,
    /// How long the cluster stays at the oldest version that is served, in runs that test an upgrade.
    pub(super) version_upgrade_delay: Option<Micros>,
    /// Whether the Redis clients, if there are any, include those of feeds.
    pub(super) has_feeds: bool,
}

/// The settings that calm runs combine.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the settings are independent")]
pub(super) struct CalmSettings {
    has_lanes: bool,
    spreads_keys: bool,
    has_many_cores: bool,
    has_leases: bool,
    forwards_commands: bool,
    pub(super) is_distant: bool,
    pub(super) has_moves: bool,
}

impl CalmSettings {
    /// Each setting is the parity of some bits of the seed. The masks differ in their three low bits, so the 8 seeds from a
    /// multiple of 8 have every pair of values. They are linearly independent, so 128 seeds have every combination.
    pub(super) fn from_seed(seed: u64) -> Self {
        let is_even = |mask: u64| (seed & mask).count_ones().is_multiple_of(2);
        Self {
            has_lanes: is_even(0b000_0001),
            spreads_keys: is_even(0b000_0010),
            is_distant: !is_even(0b000_0100),
            forwards_commands: is_even(0b000_1011),
            has_many_cores: is_even(0b001_0101),
            has_leases: is_even(0b010_0110),
            has_moves: is_even(0b100_0111),
        }
    }
}

/// The approximate number of commands per run, which dominates the run's cost.
const COMMANDS_PER_RUN: std::ops::Range<u64> = 300..2_500;

const PIPELINE_PAUSES_PER_RUN: u64 = 100;
const CALM_PAUSES_PER_RUN: u64 = 10;

/// The typical and maximum time for one shard map change, in simulations that change the map constantly.
const MAP_CHANGE_DURATION: Micros = Micros::from_millis(400);
const MAP_CHANGE_DURATION_MAX: Micros = Micros::from_secs(20);

/// An instruction limit high enough for a script to exhaust its memory. That costs every replica a tenth of a second,
/// so only one in `HIGH_INSTRUCTIONS_ONE_IN` runs uses it.
pub(super) const HIGH_INSTRUCTION_LIMIT: u64 = 50_000_000;
const HIGH_INSTRUCTIONS_ONE_IN: u8 = 32;

/// The minimum per-request instruction limit for the clients that test lists, hashes and sets.
const COLLECTIONS_INSTRUCTION_LIMIT: u64 = 3_000_000;

/// The odds (one in N) of low-memory nodes, in runs with small values that start at the newest cluster version.
const LOW_MEMORY_ONE_IN: u8 = 3;

/// One in this many runs starts with all slots in one group, among the runs whose gateways forward commands.
const ALL_SLOTS_IN_ONE_GROUP_ONE_IN: u8 = 4;

/// One run in this many simulates CPU contention, which makes the cores delay requests to replicate them in batches.
const CPU_CONTENTION_ONE_IN: u8 = 4;

impl RunPlan {
    pub(super) fn from_seed(seed: u64) -> Self {
        let mut random = fastrand::Rng::with_seed(seed ^ 0x70_6c61_6e00);
        let mut spec = random_spec(&mut random);
        spec.lanes = random_lane_count(seed);
        let mut workload = Workload::random(&mut random, &spec.initial_map());
        spec.segment_bytes = random_segment_bytes(&mut random, &workload);
        let fault_phase = Micros::from_secs(random.u64(15..60));
        workload.pause_us =
            fault_phase.0 * workload.client_count as u64 / random.u64(COMMANDS_PER_RUN);
        let client_lifetime = Micros::from_secs(random.u64(5..60));
        let options = client_options(&mut random, spec.election_timeout);
        let version_upgrade_delay =
            (random.u32(..4) == 0).then(|| Micros(random.u64(..2 * fault_phase.0)));
        let (redis_workload, gateway_config) =
            random_redis_setup(&mut random, &workload, fault_phase);
        spec.limits = random_limits(seed, gateway_config.is_some());
        if version_upgrade_delay.is_none() && workload.value_bytes_max < 1_000 {
            maybe_shrink_memory(&mut spec, &mut random);
        }
        spec.concentrates_slots = gateway_config.is_some_and(|it| it.forwards_commands)
            && random.u8(..ALL_SLOTS_IN_ONE_GROUP_ONE_IN) == 0;
        if random.u8(..CPU_CONTENTION_ONE_IN) == 0 {
            spec.cpu_wait = Micros::from_millis(1);
        }
        if random.bool() {
            spec.free_disk_bytes = 1 << 40;
        }
        Self {
            spec,
            workload,
            redis_workload,
            gateway_config,
            client_options: options,
            fault_phase,
            client_lifetime,
            version_upgrade_delay,
            has_feeds: has_feeds(seed),
        }
    }

    /// Derives the plan of a lasting-fault run, with enough nodes that some groups are unaffected.
    pub(super) fn for_lasting_fault(seed: u64, kind: LastingFaultKind) -> Self {
        use LastingFaultKind::{Clocks, Laggard, Link, Loss, Quorum, Sessions};
        let mut random = fastrand::Rng::with_seed(seed ^ 0x73_6965_6765);
        let mut spec = random_spec(&mut random);
        let (nodes, groups) = match kind {
            Laggard if random.u32(..4) == 0 => (20, 60),
            Laggard | Loss => (8, 8),
            Quorum | Sessions => (3, random.u32(2..=3)),
            Link | Clocks => (random.usize(3..=6), random.u32(2..=5)),
            _ => (7, 7),
        };
        spec.core_counts = spec.core_counts.iter().copied().cycle().take(nodes).collect();
        (spec.groups, spec.lanes) = (groups, random_lane_count(seed));
        (spec.segment_bytes, spec.lossy_links) = (2 << 20, false);
        let mut workload = Workload::random(&mut random, &spec.initial_map());
        let fault_phase = Micros::from_secs(random.u64(20..30));
        workload.pause_us = fault_phase.0 * workload.client_count as u64 / COMMANDS_PER_RUN.start;
        let mut options = client_options(&mut random, spec.election_timeout);
        (options.request_timeout, options.connect_timeout) =
            (spec.election_timeout, spec.election_timeout);
        // Keep the timeout short: a write of unknown outcome is retried only at the same group, even if that group is lost.
        options.operation_timeout = Micros::from_secs(4);
        let (redis_workload, gateway_config) =
            random_redis_setup(&mut random, &workload, fault_phase);
        spec.limits = random_limits(seed, gateway_config.is_some());
        if kind == LastingFaultKind::Memory {
            // Raise the limits, because the check that expired keys get removed sets thousands of keys in one transaction.
            spec.limits = Limits { work_max: 16_000_000, ..spec.limits };
            set_reply_max(&mut spec.limits, 64 << 10);
            spec.limits.time_slice_work = spec.limits.time_slice_work.max(10_000);
        }
        Self {
            spec,
            workload,
            redis_workload,
            gateway_config,
            client_options: options,
            fault_phase,
            client_lifetime: fault_phase,
            version_upgrade_delay: None,
            has_feeds: has_feeds(seed),
        }
    }

    /// Sets up a test of pipeline order during migration: all slots start in one group, and then spread to the others.
    pub(super) fn enable_slot_spreading(&mut self) {
        self.spec.core_counts.truncate(3);
        (self.spec.groups, self.spec.concentrates_slots) = (self.spec.groups.max(2), true);
        self.add_redis_clients();
    }

    /// Spreads the slots over `groups` groups from the start, and adds non-cluster Redis clients.
    pub(super) fn spread_over_groups(&mut self, groups: u32) {
        (self.spec.groups, self.spec.concentrates_slots) = (groups, false);
        self.add_redis_clients();
    }

    fn add_redis_clients(&mut self) {
        let command_timeout =
            self.gateway_config.map_or(Micros::from_secs(4), |it| it.command_timeout);
        (self.gateway_config, self.version_upgrade_delay) =
            (Some(GatewayConfig { forwards_commands: true, command_timeout }), None);
        self.spec.limits.work_max = self.spec.limits.work_max.max(COLLECTIONS_INSTRUCTION_LIMIT);
        self.fault_phase = Micros::from_secs(15);
        self.redis_workload =
            self.workload.for_redis(2, 2 * self.fault_phase.0 / PIPELINE_PAUSES_PER_RUN);
    }

    /// Configures the run to test automatic repair and balancing: adds spare nodes, and time for many map changes.
    pub(super) fn enable_auto_repair(&mut self) {
        self.spec.core_counts = self.spec.core_counts.iter().copied().cycle().take(6).collect();
        (self.spec.groups, self.fault_phase) = (self.spec.groups.max(2), Micros::from_secs(60));
    }

    /// Sets up a calm run. Timeouts and limits are the server's defaults: the small ones of other runs are meant to be hit.
    pub(super) fn make_calm(&mut self, settings: CalmSettings) {
        let random = &self.spec;
        let cores = |&count: &u16| if settings.has_many_cores { count + 1 } else { 1 };
        self.spec = ClusterSpec {
            core_counts: random.core_counts.iter().map(cores).collect(),
            concentrates_slots: !settings.spreads_keys,
            lanes: match random.lanes {
                _ if !settings.has_lanes => 1,
                1 => 3,
                lanes => lanes,
            },
            read_lease: settings.has_leases.then_some(Lease { drift_percent: 10 }),
            lease_length: random.lease_length.filter(|_| settings.has_leases),
            segment_bytes: 8 << 20,
            entry_cache_bytes_max: 32 << 20,
            live_segments_max: random.live_segments_max,
            cpu_wait: random.cpu_wait,
            free_disk_bytes: random.free_disk_bytes,
            ..ClusterSpec::small(random.core_counts.len(), random.groups.max(2))
        };
        self.gateway_config = Some(GatewayConfig {
            forwards_commands: settings.forwards_commands,
            command_timeout: Micros::from_secs(4),
        });
        (self.client_options, self.version_upgrade_delay) = (Options::default(), None);
        self.has_feeds = true;
        // A native client that ends in a lock's queue is a fault: its place stays until its lease is over.
        self.client_lifetime = Micros(u64::MAX / 8);
        self.fault_phase = Micros::from_secs(if settings.is_distant { 12 } else { 3 });
        let pause_us = self.fault_phase.0 / CALM_PAUSES_PER_RUN;
        self.workload.pause_us = pause_us / 2;
        self.redis_workload = self.workload.for_redis(2, pause_us);
    }

    /// Makes the run long and large enough for `changes` shard map changes.
    pub(super) fn scale_for_map_changes(&mut self, changes: u64) {
        self.spec.groups = self.spec.groups.max(2);
        self.fault_phase = Micros(changes * MAP_CHANGE_DURATION_MAX.0);
        let expected = changes * MAP_CHANGE_DURATION.0;
        self.workload.pause_us =
            expected * self.workload.client_count as u64 / (COMMANDS_PER_RUN.end + 3 * changes);
        self.redis_workload.pause_us = expected * self.redis_workload.client_count as u64
            / (PIPELINE_PAUSES_PER_RUN + changes);
    }
}

fn random_spec(random: &mut fastrand::Rng) -> ClusterSpec {
    let nodes = if random.u32(0..4) == 0 { 5 } else { 3 };
    let groups = random.u32(1..=4);
    let election_timeout = Micros::from_millis(random.u64(3..=10) * 100);
    let mut spec = ClusterSpec::small(nodes, groups);
    let cores_max = [1, 1, 2, 3][random.usize(0..4)];
    spec.core_counts = (0..nodes).map(|_| random.u16(1..=cores_max)).collect();
    spec.election_timeout = election_timeout;
    spec.heartbeat_interval = Micros(election_timeout.0 / 10);
    spec.read_lease = (random.u32(0..3) == 0).then_some(Lease { drift_percent: 10 });
    spec.live_segments_max = random.usize(2..6);
    spec.entry_cache_bytes_max = 16 << (10 + random.u32(0..6));
    // A fork of a copy leaves the seed's other choices as they are without leases and pools.
    let mut aside = random.clone().fork();
    let lease_ms = [None, Some(20), Some(50), Some(200)][aside.usize(0..4)];
    spec.has_tiny_pools = aside.u32(0..3) == 0;
    spec.lease_length = spec.read_lease.and(lease_ms).map(Micros::from_millis);
    spec.lossy_links = random.u32(0..4) == 0;
    spec.migration_piece_bytes = 64 << random.u32(0..13);
    spec
}

/// Picks random per-command resource limits, high enough that only deliberate limit tests hit them. In half of the
/// runs, time slices are so short that even an ordinary request is suspended midway.
fn random_limits(seed: u64, has_collections: bool) -> Limits {
    let mut random = fastrand::Rng::with_seed(seed ^ 0x6c69_6d69_7473);
    let is_ample = random.u8(..HIGH_INSTRUCTIONS_ONE_IN) == 0;
    let work_min = if has_collections { COLLECTIONS_INSTRUCTION_LIMIT } else { 200_000 };
    let slice_bits = if is_ample {
        15..20
    } else if random.bool() {
        6..10
    } else {
        10..20
    };
    let mut limits = Limits {
        work_max: if is_ample { HIGH_INSTRUCTION_LIMIT } else { work_min + random.u64(..200_000) },
        reply_max: 16 << random.u32(10..13),
        undo_headroom_max: 1 << random.u32(10..24),
        memory_reserve_min: 1 << random.u32(12..17),
        time_slice_work: 1 << random.u32(slice_bits),
        // In half of the runs, make the largest whole reply so small that ordinary replies are fetched in pieces.
        inline_reply_bytes_max: if random.bool() { 64 << random.u32(..6) } else { usize::MAX },
        piecewise_reply_max: 0,
    };
    let reply_max = limits.reply_max;
    set_reply_max(&mut limits, reply_max);
    limits
}

/// Sets the same maximum size for whole and piecewise replies, as the tests of the reply limit expect.
fn set_reply_max(limits: &mut Limits, bytes: usize) {
    (limits.reply_max, limits.piecewise_reply_max) = (bytes, bytes);
    limits.inline_reply_bytes_max = limits.inline_reply_bytes_max.min(bytes);
}

fn maybe_shrink_memory(spec: &mut ClusterSpec, random: &mut fastrand::Rng) {
    if random.u8(..LOW_MEMORY_ONE_IN) == 0 {
        spec.memory_max = random.u64(512..768) << 10;
        set_reply_max(&mut spec.limits, 16 << 10);
        // The migration pieces of a slot that fills the whole memory must fit into a log segment.
        spec.migration_piece_bytes = spec.migration_piece_bytes.min(16 << 10);
    }
}

/// Picks the Redis workload and gateway settings. Half of the runs have Redis clients.
fn random_redis_setup(
    random: &mut fastrand::Rng,
    workload: &Workload,
    fault_time: Micros,
) -> (Workload, Option<GatewayConfig>) {
    let clients = if random.bool() { random.usize(2..=4) } else { 0 };
    let forwards_commands = random.bool();
    let gateways =
        GatewayConfig { forwards_commands, command_timeout: Micros::from_secs(random.u64(1..=4)) };
    let pause_us = fault_time.0 * clients as u64 / PIPELINE_PAUSES_PER_RUN;
    (workload.for_redis(clients, pause_us), (clients > 0).then_some(gateways))
}

/// Half of the runs have no feeds, because a group without any takes faster paths.
const fn has_feeds(seed: u64) -> bool {
    seed % 4 >= 2
}

/// Picks the number of Raft logs (lanes) per group. One run in three has multi-leader groups.
fn random_lane_count(seed: u64) -> u16 {
    [1, 1, 1, 1, 2, 3][fastrand::Rng::with_seed(seed ^ 0x006c_616e_6573).usize(0..6)]
}

/// Picks a random log segment size that fits the clients' largest request frame. That is enough, because servers batch
/// frames into a log entry only up to half a segment.
fn random_segment_bytes(random: &mut fastrand::Rng, workload: &Workload) -> u64 {
    let least = if workload.value_bytes_max > 1_000 { 2 << 20 } else { 256 << 10 };
    least << random.u32(0..3)
}

/// Picks client options whose timeouts are a few election timeouts long, so that each of them is reached.
fn client_options(random: &mut fastrand::Rng, election_timeout: Micros) -> Options {
    let times = |count: u64| Micros(election_timeout.0 * count);
    Options {
        operation_timeout: times(random.u64(3..16)),
        request_timeout: times(random.u64(1..4)),
        connect_timeout: times(random.u64(1..3)),
        frames_in_flight_max: random.usize(1..5),
        frame_commands_max: 1 << random.u32(0..6),
        ..Options::default()
    }
}

impl fmt::Display for RunPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { spec, workload, client_options, fault_phase, .. } = self;
        let cores: Vec<String> = spec.core_counts.iter().map(u16::to_string).collect();
        write!(
            f,
            "{} nodes of {} cores, {} groups with {}, election timeout {} ms, {}, segments of {} KiB, {} keys, \
             {} clients with {} commands each at a time and {} ms of patience, {} s of faults{}{}, \
             {} KiB of memory, replies of {} KiB, {} instructions in slices of {}",
            spec.core_counts.len(),
            cores.join("+"),
            spec.groups,
            if spec.lanes > 1 { format!("up to {} lanes", spec.lanes) } else { "one lane".into() },
            spec.election_timeout.0 / 1_000,
            match (spec.read_lease, spec.lease_length) {
                (None, _) => "no leases",
                (_, None) => "leases",
                _ => "short leases",
            },
            spec.segment_bytes >> 10,
            workload.keys().count(),
            workload.client_count,
            workload.in_flight_max,
            client_options.operation_timeout.0 / 1_000,
            fault_phase.0 / 1_000_000,
            if spec.lossy_links { ", harsh links" } else { "" },
            match self.gateway_config {
                Some(_) if spec.concentrates_slots => ", forwarded Redis clients, gathered slots",
                Some(GatewayConfig { forwards_commands: true, .. }) => ", forwarded Redis clients",
                Some(_) => ", redirected Redis clients",
                None => "",
            },
            spec.memory_max >> 10,
            spec.limits.reply_max >> 10,
            spec.limits.work_max,
            spec.limits.time_slice_work,
        )
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn eight_calm_seeds_have_every_pair_of_settings() {
        let mut pairs = BTreeSet::new();
        for it in (40..48).map(CalmSettings::from_seed) {
            let values = [
                it.has_lanes,
                it.spreads_keys,
                it.has_many_cores,
                it.has_leases,
                it.forwards_commands,
                it.is_distant,
                it.has_moves,
            ];
            for one in 0..values.len() {
                pairs.extend((0..one).map(|other| (one, other, values[one], values[other])));
            }
        }
        assert_eq!(pairs.len(), 4 * (7 * 6 / 2));
    }

    #[test]
    fn plans_are_deterministic_and_differ_between_seeds() {
        let plans: BTreeSet<_> = (0..50).map(|seed| RunPlan::from_seed(seed).to_string()).collect();
        assert_eq!(plans.len(), 50);
        assert!((0..50).all(|seed| plans.contains(&RunPlan::from_seed(seed).to_string())));
        let some = |word: &str| plans.iter().filter(|plan| plan.contains(word)).count();
        let clusters = ["3 nodes", "5 nodes", "no leases", "harsh", "1+1+1", "3 lanes"];
        for word in clusters.into_iter().chain(["forwarded", "redirected"]) {
            assert!((1..50).contains(&some(word)), "{word}: {}", some(word));
        }
    }
}
