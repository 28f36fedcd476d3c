//! The latency and loss model of the simulated network.

use sunstar_base::Micros;

/// The latency and loss rates of all network links.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkQuality {
    /// The base latency of every packet.
    pub latency: Micros,
    /// The maximum random delay added to `latency`.
    pub jitter: Micros,
    /// The percentage of packets that get a latency spike.
    pub spike_percent: u32,
    /// The maximum extra delay of a latency spike.
    pub latency_spike_max: Micros,
    /// The percentage of lost packets. They are retransmitted, except with `ClusterSpec::lossy_links`.
    pub lost_percent: u32,
    /// The percentage of peer message batches that are duplicated, with `ClusterSpec::lossy_links`.
    pub duplicated_percent: u32,
    /// The percentage of peer message batches that are reordered, with `ClusterSpec::lossy_links`.
    pub reordered_percent: u32,
}

const RETRANSMIT_DELAY_MIN: Micros = Micros::from_millis(200);

impl LinkQuality {
    /// Returns the conditions of a healthy local network.
    pub fn healthy() -> Self {
        Self { latency: Micros(50), jitter: Micros(50), ..Self::default() }
    }

    pub(super) fn degraded(random: &mut fastrand::Rng) -> Self {
        let percent = |random: &mut fastrand::Rng, most| match random.u32(0..3) {
            0 => 0,
            _ => random.u32(0..most),
        };
        Self {
            latency: Micros(20 << random.u32(0..10)),
            jitter: Micros(20 << random.u32(0..10)),
            spike_percent: percent(random, 20),
            latency_spike_max: Micros(1_000 << random.u32(0..10)),
            lost_percent: percent(random, 10),
            duplicated_percent: percent(random, 20),
            reordered_percent: percent(random, 20),
        }
    }

    /// Samples the latency of one packet.
    pub(super) fn sample_packet_latency(&self, random: &mut fastrand::Rng) -> Micros {
        let spike = percent_chance(random, self.spike_percent);
        let spike = if spike { random.u64(0..=self.latency_spike_max.0) } else { 0 };
        Micros(self.latency.0 + random.u64(0..=self.jitter.0) + spike)
    }

    pub(super) fn retransmit_delay(&self, random: &mut fastrand::Rng) -> Micros {
        Micros(RETRANSMIT_DELAY_MIN.0 + random.u64(0..=RETRANSMIT_DELAY_MIN.0) + self.latency.0)
    }
}

pub(super) fn percent_chance(random: &mut fastrand::Rng, percent: u32) -> bool {
    percent > 0 && random.u32(0..100) < percent
}
