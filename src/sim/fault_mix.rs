//! Selects a run's kinds of faults and their rates: each run has some kinds and not others, so that rare combinations
//! come up.
//!
//! Each kind has a generator of its own: disabling one kind leaves the others unchanged, as far as the cluster's state
//! allows.
//!
//! Source: Groce et al., "Swarm Testing" (ISSTA 2012).

use std::ops::RangeInclusive;

use sunstar_base::Micros;

use super::cluster_spec::ClusterSpec;
use super::faults::Fault;

#[derive(Debug)]
pub(super) struct FaultMix {
    /// The settings of each kind, indexed by `Fault as usize`.
    sources_by_kind: Vec<FaultSource>,
    pub(super) is_active: bool,
}

/// The rate and random generator of one kind of fault.
#[derive(Debug)]
struct FaultSource {
    /// The mean time between two faults, or `None` if the kind is disabled.
    interval: Option<Micros>,
    random: fastrand::Rng,
}

/// The randomly scheduled kinds of faults, each with its shortest mean interval. Other kinds result from these.
const FAULT_INTERVALS: &[(Fault, Micros)] = &[
    (Fault::Crash, Micros::from_millis(1_500)),
    (Fault::CrashAll, Micros::from_secs(15)),
    (Fault::PowerLoss, Micros::from_secs(2)),
    (Fault::PowerLossAll, Micros::from_secs(15)),
    (Fault::Pause, Micros::from_secs(1)),
    (Fault::Stall, Micros::from_millis(200)),
    (Fault::Stop, Micros::from_secs(4)),
    (Fault::Partition, Micros::from_secs(2)),
    (Fault::Bridge, Micros::from_secs(4)),
    (Fault::OneWayCut, Micros::from_secs(1)),
    (Fault::Flap, Micros::from_secs(4)),
    (Fault::Break, Micros::from_millis(300)),
    (Fault::BadWeather, Micros::from_secs(2)),
    (Fault::ClockRate, Micros::from_secs(3)),
    (Fault::ClockJump, Micros::from_secs(3)),
    (Fault::ClockSet, Micros::from_secs(5)),
    (Fault::DiskFull, Micros::from_secs(5)),
    (Fault::DiskSlow, Micros::from_secs(3)),
    (Fault::DiskHeld, Micros::from_millis(1_500)),
    (Fault::WriteError, Micros::from_secs(5)),
    (Fault::Transfer, Micros::from_secs(1)),
    (Fault::Reconfigure, Micros::from_millis(500)),
    (Fault::Join, Micros::from_secs(3)),
    (Fault::Leave, Micros::from_secs(4)),
    (Fault::Move, Micros::from_millis(400)),
    (Fault::AddNode, Micros::from_secs(4)),
    (Fault::Drain, Micros::from_secs(3)),
    (Fault::MeshFull, Micros::from_secs(3)),
    (Fault::CoresChange, Micros::from_secs(4)),
    (Fault::BitRot, Micros::from_millis(700)),
    (Fault::SectorUnreadable, Micros::from_secs(6)),
    (Fault::WriteLost, Micros::from_secs(2)),
    (Fault::WriteMisdirected, Micros::from_secs(2)),
    (Fault::DiskForgot, Micros::from_secs(6)),
    (Fault::DiskLost, Micros::from_secs(8)),
    (Fault::FlippedBit, Micros::from_secs(1)),
    (Fault::Suspend, Micros::from_secs(8)),
];

pub(super) const DATA_LOSS_FAULTS: &[Fault] = &[
    Fault::BitRot,
    Fault::SectorUnreadable,
    Fault::WriteLost,
    Fault::WriteMisdirected,
    Fault::DiskForgot,
    Fault::DiskLost,
];

/// The faults that change the shard map. Each moves thousands of slots, and makes a run ten times slower.
pub(super) const MAP_CHANGE_FAULTS: &[Fault] =
    &[Fault::Join, Fault::Leave, Fault::Move, Fault::AddNode, Fault::Drain];

const MAP_CHANGES_ONE_IN: u32 = 4;

/// Mutually exclusive sets of faults: a run uses at most one row.
const EXCLUSIVE_FAULT_SETS: &[&[Fault]] = &[
    DATA_LOSS_FAULTS,
    &[Fault::Reconfigure, Fault::Join, Fault::AddNode, Fault::Drain],
    &[Fault::Join, Fault::AddNode, Fault::Drain],
];

impl FaultMix {
    /// Randomly selects a run's kinds of faults and their rates.
    pub(super) fn new(spec: &ClusterSpec, mut random: fastrand::Rng) -> Self {
        let disabled = |_| FaultSource { interval: None, random: random.fork() };
        let mut sources_by_kind: Vec<FaultSource> = Fault::ALL.iter().map(disabled).collect();
        for &(fault, every) in FAULT_INTERVALS {
            let rarely = 1 << random.u32(0..5);
            let chosen = random.bool();
            // Inject no clock jumps if read leases are enabled, because leases assume steady clocks.
            let spared = spec.read_lease.is_some() && fault == Fault::ClockJump;
            if chosen && !spared {
                sources_by_kind[fault as usize].interval = Some(Micros(every.0 * rarely));
            }
        }
        let mut mix = Self { sources_by_kind, is_active: false };
        if random.u32(0..MAP_CHANGES_ONE_IN) > 0 {
            for &fault in MAP_CHANGE_FAULTS {
                mix.disable(fault);
            }
        }
        // Enable only one of these sets. For example, the simulator uses the shard map's members to decide how much
        // disk damage a group can survive, and membership changes would make that wrong.
        let mine = EXCLUSIVE_FAULT_SETS[random.usize(0..EXCLUSIVE_FAULT_SETS.len())];
        for &fault in EXCLUSIVE_FAULT_SETS.concat().iter().filter(|fault| !mine.contains(fault)) {
            mix.disable(fault);
        }
        mix
    }

    pub(super) fn disable(&mut self, fault: Fault) {
        self.sources_by_kind[fault as usize].interval = None;
    }

    pub(super) fn is_enabled(&self, fault: Fault) -> bool {
        self.sources_by_kind[fault as usize].interval.is_some()
    }

    pub(super) fn enable(&mut self, fault: Fault, every: Micros) {
        self.sources_by_kind[fault as usize].interval = Some(every);
    }

    /// How long until the next fault of this kind, if there is one.
    pub(super) fn next_delay(&mut self, fault: Fault) -> Option<Micros> {
        let FaultSource { interval, random } = &mut self.sources_by_kind[fault as usize];
        let interval = interval.filter(|_| self.is_active)?;
        Some(Micros(random.u64(1..=2 * interval.0)))
    }

    pub(super) fn rng_for(&mut self, fault: Fault) -> &mut fastrand::Rng {
        &mut self.sources_by_kind[fault as usize].random
    }
}

/// Returns a roughly log-uniform duration within `range`.
pub(super) fn random_duration(random: &mut fastrand::Rng, range: RangeInclusive<Micros>) -> Micros {
    let (least, most) = range.into_inner();
    let doublings = (most.0 / least.0).max(1).ilog2();
    let about = least.0 << random.u32(0..=doublings);
    Micros((about + random.u64(0..=about)).min(most.0))
}
