//! What a seed chooses for its run: the cluster, its clients, and how long it storms.
//!
//! Everything is small, so that much happens in little time: segments fill within seconds, so that logs
//! are recycled, snapshots made and followers sent them; memory holds a few entries, so that old ones are
//! read back; clients lose patience within seconds.

use std::fmt;

use sunstar_base::Micros;
use sunstar_client::Options;
use sunstar_kv::Limits;
use sunstar_raft::Lease;

use super::gateway::Gateways;
use super::shape::Shape;
use super::siege::Siege;
use super::workload::Habits;

/// What a seed chooses for its run.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    pub(super) shape: Shape,
    pub(super) habits: Habits,
    /// Without clients, unless there are `gateways`.
    pub(super) redis_habits: Habits,
    pub(super) gateways: Option<Gateways>,
    /// How clients behave; each has a seed of its own.
    pub(super) options: Options,
    /// So long there are faults.
    pub(super) stormy: Micros,
    /// So long a client lives, on average.
    pub(super) lifetime: Micros,
    /// So long the cluster keeps to its first version, if it does.
    pub(super) upgrade_after: Option<Micros>,
}

/// Commands of a run, about: what its time is spent on.
const COMMANDS: std::ops::Range<u64> = 300..2_500;

/// Pauses between the pipelines of all Redis clients of a run, about.
const PIPELINE_PAUSES: u64 = 100;

/// How long a change of the shard map takes in a long run of them, about and at most.
const CHANGE: Micros = Micros::from_millis(400);
const CHANGE_MAX: Micros = Micros::from_secs(20);

/// Instructions in which a script can exhaust its memory. That takes every replica a tenth of a second, so only one
/// of so many runs allows them.
pub(super) const AMPLE_WORK: u64 = 50_000_000;
const AMPLE_WORK_IN: u8 = 32;

/// Instructions that the clients of collections need.
const COLLECTIONS_WORK: u64 = 3_000_000;

/// One of so many runs has little memory, if its values are small and it has allowances from the start.
const LITTLE_MEMORY_IN: u8 = 3;

/// One of so many runs with forwarded Redis clients gathers its slots.
const GATHERS_IN: u8 = 4;

/// One of so many runs tells its cores that they are short of CPU time, so that they begin rounds on a beat.
const SHORT_OF_CPU_IN: u8 = 4;

impl Plan {
    /// What `seed` chooses.
    pub(super) fn of(seed: u64) -> Self {
        let mut random = fastrand::Rng::with_seed(seed ^ 0x70_6c61_6e00);
        let mut shape = shape(&mut random);
        shape.lanes = lanes(seed);
        let mut habits = Habits::choose(&mut random, &shape.map());
        shape.segment_bytes = segment_bytes(&mut random, &habits);
        let stormy = Micros::from_secs(random.u64(15..60));
        habits.pause_us = stormy.0 * habits.clients as u64 / random.u64(COMMANDS);
        let lifetime = Micros::from_secs(random.u64(5..60));
        let options = options(&mut random, shape.election_timeout);
        let upgrade_after = (random.u32(..4) == 0).then(|| Micros(random.u64(..2 * stormy.0)));
        let (redis_habits, gateways) = redis(&mut random, &habits, stormy);
        shape.limits = limits(seed, gateways.is_some());
        if upgrade_after.is_none() && habits.value_max < 1_000 {
            maybe_shrink_memory(&mut shape, &mut random);
        }
        shape.gathers = gateways.is_some_and(|it| it.forward) && random.u8(..GATHERS_IN) == 0;
        if random.u8(..SHORT_OF_CPU_IN) == 0 {
            shape.cpu_wait = Micros::from_millis(1);
        }
        if random.bool() {
            shape.free_bytes = 1 << 40;
        }
        Self { shape, habits, redis_habits, gateways, options, stormy, lifetime, upgrade_after }
    }

    /// What `seed` chooses for a siege: enough nodes for a fault to spare some groups.
    pub(super) fn of_siege(seed: u64, kind: Siege) -> Self {
        let mut random = fastrand::Rng::with_seed(seed ^ 0x73_6965_6765);
        let mut shape = shape(&mut random);
        let (nodes, groups) = match kind {
            Siege::Laggard if random.u32(..4) == 0 => (20, 60),
            Siege::Laggard | Siege::Loss => (8, 8),
            Siege::Quorum | Siege::Sessions => (3, random.u32(2..=3)),
            Siege::Link | Siege::Clocks => (random.usize(3..=6), random.u32(2..=5)),
            _ => (7, 7),
        };
        shape.cores = shape.cores.iter().copied().cycle().take(nodes).collect();
        (shape.groups, shape.lanes) = (groups, lanes(seed));
        (shape.segment_bytes, shape.harsh_links) = (2 << 20, false);
        let mut habits = Habits::choose(&mut random, &shape.map());
        let stormy = Micros::from_secs(random.u64(20..30));
        habits.pause_us = stormy.0 * habits.clients as u64 / COMMANDS.start;
        let mut options = options(&mut random, shape.election_timeout);
        (options.request_timeout, options.connect_timeout) =
            (shape.election_timeout, shape.election_timeout);
        // A write in doubt stays with the group that was asked, whatever becomes of that one.
        options.operation_timeout = Micros::from_secs(4);
        let (redis_habits, gateways) = redis(&mut random, &habits, stormy);
        shape.limits = limits(seed, gateways.is_some());
        if kind == Siege::Memory {
            // The witness of litter sets thousands of keys in one transaction.
            shape.limits = Limits { work_max: 16_000_000, ..shape.limits };
            set_reply_max(&mut shape.limits, 64 << 10);
            shape.limits.slice_work = shape.limits.slice_work.max(10_000);
        }
        Self {
            shape,
            habits,
            redis_habits,
            gateways,
            options,
            stormy,
            lifetime: stormy,
            upgrade_after: None,
        }
    }

    /// Gives it all that the first spreading needs: one owner, idle groups, and pipelines that are ordered.
    pub(super) fn make_spreading(&mut self) {
        self.shape.cores.truncate(3);
        (self.shape.groups, self.shape.gathers) = (self.shape.groups.max(2), true);
        self.add_plain_clients();
    }

    /// Spreads the slots over so many groups from the start, for plain Redis clients.
    pub(super) fn spread_over(&mut self, groups: u32) {
        (self.shape.groups, self.shape.gathers) = (groups, false);
        self.add_plain_clients();
    }

    fn add_plain_clients(&mut self) {
        let patience = self.gateways.map_or(Micros::from_secs(4), |it| it.patience);
        (self.gateways, self.upgrade_after) = (Some(Gateways { forward: true, patience }), None);
        self.shape.limits.work_max = self.shape.limits.work_max.max(COLLECTIONS_WORK);
        self.stormy = Micros::from_secs(15);
        self.redis_habits = self.habits.for_redis(2, 2 * self.stormy.0 / PIPELINE_PAUSES);
    }

    /// Gives it nodes to spare, and time for many steps.
    pub(super) fn make_supervised(&mut self) {
        self.shape.cores = self.shape.cores.iter().copied().cycle().take(6).collect();
        (self.shape.groups, self.stormy) = (self.shape.groups.max(2), Micros::from_secs(60));
    }

    /// Makes it long enough for so many changes of the shard map, and as large as they need it.
    pub(super) fn stretch(&mut self, changes: u64) {
        self.shape.groups = self.shape.groups.max(2);
        self.stormy = Micros(changes * CHANGE_MAX.0);
        let expected = changes * CHANGE.0;
        self.habits.pause_us = expected * self.habits.clients as u64 / (COMMANDS.end + 3 * changes);
        self.redis_habits.pause_us =
            expected * self.redis_habits.clients as u64 / (PIPELINE_PAUSES + changes);
    }
}

fn shape(random: &mut fastrand::Rng) -> Shape {
    let nodes = if random.u32(0..4) == 0 { 5 } else { 3 };
    let groups = random.u32(1..=4);
    let election_timeout = Micros::from_millis(random.u64(3..=10) * 100);
    let mut shape = Shape::small(nodes, groups);
    let cores_max = [1, 1, 2, 3][random.usize(0..4)];
    shape.cores = (0..nodes).map(|_| random.u16(1..=cores_max)).collect();
    shape.election_timeout = election_timeout;
    shape.heartbeat_interval = Micros(election_timeout.0 / 10);
    shape.lease = (random.u32(0..3) == 0).then_some(Lease { drift_percent: 10 });
    shape.live_segments_max = random.usize(2..6);
    shape.entries_memory_max = 16 << (10 + random.u32(0..6));
    shape.harsh_links = random.u32(0..4) == 0;
    shape.piece_bytes = 64 << random.u32(0..13);
    shape
}

/// Small enough for trials to reach, and large enough for all that other clients send. In half of the runs a slice
/// ends within an ordinary frame.
fn limits(seed: u64, has_collections: bool) -> Limits {
    let mut random = fastrand::Rng::with_seed(seed ^ 0x6c69_6d69_7473);
    let is_ample = random.u8(..AMPLE_WORK_IN) == 0;
    let work_min = if has_collections { COLLECTIONS_WORK } else { 200_000 };
    let slice_bits = if is_ample {
        15..20
    } else if random.bool() {
        6..10
    } else {
        10..20
    };
    let mut limits = Limits {
        work_max: if is_ample { AMPLE_WORK } else { work_min + random.u64(..200_000) },
        reply_max: 16 << random.u32(10..13),
        journal_max: 1 << random.u32(10..24),
        reserve_min: 1 << random.u32(12..17),
        slice_work: 1 << random.u32(slice_bits),
        // In half of the runs ordinary replies are fetched in pieces.
        inline_reply_max: if random.bool() { 64 << random.u32(..6) } else { usize::MAX },
        long_reply_max: 0,
    };
    let reply_max = limits.reply_max;
    set_reply_max(&mut limits, reply_max);
    limits
}

/// Trials expect one limit, whichever way a reply travels.
fn set_reply_max(limits: &mut Limits, bytes: usize) {
    (limits.reply_max, limits.long_reply_max) = (bytes, bytes);
    limits.inline_reply_max = limits.inline_reply_max.min(bytes);
}

fn maybe_shrink_memory(shape: &mut Shape, random: &mut fastrand::Rng) {
    if random.u8(..LITTLE_MEMORY_IN) == 0 {
        shape.memory_max = random.u64(512..768) << 10;
        set_reply_max(&mut shape.limits, 16 << 10);
        // The pieces of a slot that holds all of that must fit into a segment.
        shape.piece_bytes = shape.piece_bytes.min(16 << 10);
    }
}

/// Half of the runs have Redis clients.
fn redis(
    random: &mut fastrand::Rng,
    habits: &Habits,
    stormy: Micros,
) -> (Habits, Option<Gateways>) {
    let clients = if random.bool() { random.usize(2..=4) } else { 0 };
    let gateways =
        Gateways { forward: random.bool(), patience: Micros::from_secs(random.u64(1..=4)) };
    (
        habits.for_redis(clients, stormy.0 * clients as u64 / PIPELINE_PAUSES),
        (clients > 0).then_some(gateways),
    )
}

/// One of three runs has groups with several leaders.
fn lanes(seed: u64) -> u16 {
    [1, 1, 1, 1, 2, 3][fastrand::Rng::with_seed(seed ^ 0x006c_616e_6573).usize(0..6)]
}

/// Bytes of a log segment. Reactors gather at most half of that into an entry, so only a single frame of these clients
/// has to fit.
fn segment_bytes(random: &mut fastrand::Rng, habits: &Habits) -> u64 {
    let least = if habits.value_max > 1_000 { 2 << 20 } else { 256 << 10 };
    least << random.u32(0..3)
}

/// Patience of a few election timeouts, so that each of its limits is met.
fn options(random: &mut fastrand::Rng, election_timeout: Micros) -> Options {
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

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { shape, habits, options, stormy, .. } = self;
        let cores: Vec<String> = shape.cores.iter().map(u16::to_string).collect();
        write!(
            f,
            "{} nodes of {} cores, {} groups with {}, election timeout {} ms, {}, segments of {} KiB, {} keys, \
             {} clients with {} commands each at a time and {} ms of patience, {} s of faults{}{}, \
             {} KiB of memory, replies of {} KiB, {} instructions in slices of {}",
            shape.cores.len(),
            cores.join("+"),
            shape.groups,
            if shape.lanes > 1 {
                format!("up to {} lanes", shape.lanes)
            } else {
                "one lane".into()
            },
            shape.election_timeout.0 / 1_000,
            if shape.lease.is_some() { "leases" } else { "no leases" },
            shape.segment_bytes >> 10,
            habits.keys().count(),
            habits.clients,
            habits.outstanding_max,
            options.operation_timeout.0 / 1_000,
            stormy.0 / 1_000_000,
            if shape.harsh_links { ", harsh links" } else { "" },
            match self.gateways {
                Some(_) if shape.gathers => ", forwarded Redis clients, gathered slots",
                Some(Gateways { forward: true, .. }) => ", forwarded Redis clients",
                Some(_) => ", redirected Redis clients",
                None => "",
            },
            shape.memory_max >> 10,
            shape.limits.reply_max >> 10,
            shape.limits.work_max,
            shape.limits.slice_work,
        )
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn seeds_choose_differently_and_the_same_each_time() {
        let plans: BTreeSet<String> = (0..50).map(|seed| Plan::of(seed).to_string()).collect();
        assert_eq!(plans.len(), 50);
        assert!((0..50).all(|seed| plans.contains(&Plan::of(seed).to_string())));
        let some = |word: &str| plans.iter().filter(|plan| plan.contains(word)).count();
        for word in [
            "3 nodes",
            "5 nodes",
            "no leases",
            "harsh",
            "1+1+1",
            "3 lanes",
            "forwarded",
            "redirected",
        ] {
            assert!((1..50).contains(&some(word)), "{word}: {}", some(word));
        }
    }
}
