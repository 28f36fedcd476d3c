//! The latency model of a simulated disk.

use fastrand::Rng;
use sunstar_base::Micros;

/// A disk's typical latencies. Each operation varies by ±50 %, with occasional spikes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpeed {
    /// The latency of a read or a small durable write.
    pub io_latency: Micros,
    /// The latency of syncing a file or directory.
    pub flush_latency: Micros,
    /// The sequential throughput, in bytes per microsecond.
    pub bytes_per_us: u64,
    /// The odds that an operation takes 20 times as long.
    pub latency_spike_one_in: u32,
    /// A factor on all latencies; 1 except during a slow-disk fault.
    pub slowdown: u32,
}

const LATENCY_SPIKE_FACTOR: u64 = 20;

impl Default for DiskSpeed {
    /// Returns the speed of a typical laptop or cloud disk.
    fn default() -> Self {
        Self {
            io_latency: Micros(300),
            flush_latency: Micros::from_millis(4),
            bytes_per_us: 500,
            latency_spike_one_in: 500,
            slowdown: 1,
        }
    }
}

impl DiskSpeed {
    /// Samples the duration of a write. With `unwritten`, the blocks were never written before, which is slower.
    pub(super) fn write_time(self, bytes: usize, unwritten: bool, random: &mut Rng) -> Micros {
        let operation = if unwritten { Micros(self.io_latency.0 * 2) } else { self.io_latency };
        Micros(self.sample_latency(operation, random).0 + self.transfer_time(bytes).0)
    }

    pub(super) fn read_time(self, bytes: usize, random: &mut Rng) -> Micros {
        Micros(self.sample_latency(self.io_latency, random).0 + self.transfer_time(bytes).0)
    }

    /// Samples the duration of durably creating a file with `bytes` zeros.
    pub(super) fn file_creation_time(self, bytes: usize, random: &mut Rng) -> Micros {
        Micros(self.flush_time(random).0 + self.transfer_time(bytes).0)
    }

    pub(super) fn flush_time(self, random: &mut Rng) -> Micros {
        self.sample_latency(self.flush_latency, random)
    }

    fn transfer_time(self, bytes: usize) -> Micros {
        Micros(bytes as u64 / self.bytes_per_us * u64::from(self.slowdown))
    }

    fn sample_latency(self, typical: Micros, random: &mut Rng) -> Micros {
        let took = typical.0 / 2 + random.u64(0..=typical.0);
        let spike =
            if random.u32(0..self.latency_spike_one_in) == 0 { LATENCY_SPIKE_FACTOR } else { 1 };
        Micros((took * spike * u64::from(self.slowdown)).max(1))
    }
}
