//! The limits that follow from the RAM which the node really has left (`memory::ram`).

use sunstar_base::{Micros, Time};

/// The margin grows by 1/N of the states, because commands that add no data may exceed an allowance by that much.
const MARGIN_STATE_DIVISOR: u64 = 16;

/// The margin for the buffers and entries of one core, and the part of the limit (1/N) that all cores may claim so.
const MARGIN_BYTES_PER_CORE: u64 = 32 << 20;
const CORE_MARGINS_LIMIT_DIVISOR: u64 = 8;

/// States below 1/N of the cores' margin are too small to matter, so they may grow however little RAM is free.
const NEGLIGIBLE_STATE_DIVISOR: u64 = 8;

/// A change of less than 1/N of the margin is noise: every reading differs a little.
pub(crate) const NOISE_DIVISOR: u64 = 8;

/// How long requests wait at the start of a shortage, while the node frees what it can.
const FREEING_TIME: Micros = Micros::from_secs(1);

/// How long a leader's requests lack RAM before it hands over. Other members report their own shortage meanwhile, and
/// the rest of `FREEING_TIME` is enough for the handover, so that no write is refused.
const HANDOVER_DELAY: Micros = Micros::from_millis(300);

/// How long a shortage lasts after the last request that lacked RAM. Health rules sample more often than that.
const SHORTAGE_TTL: Micros = Micros::from_secs(3);

/// The memory of the node's machine or of one of its cgroups, whichever has the least free.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RamUsage {
    /// The bytes that are unused, or that the kernel can reclaim.
    pub free_bytes: u64,
    /// The cgroup's limit, or the machine's memory.
    pub limit_bytes: u64,
    /// The smallest limit of the machine and all these cgroups. Unlike `limit_bytes`, other processes do not change it.
    pub smallest_limit_bytes: u64,
    /// What other processes leave to the node: the free bytes, and those that it has already.
    pub attainable_bytes: u64,
}

impl RamUsage {
    /// Returns the usage under a single limit.
    pub const fn new(free_bytes: u64, limit_bytes: u64) -> Self {
        Self {
            free_bytes,
            limit_bytes,
            smallest_limit_bytes: limit_bytes,
            attainable_bytes: limit_bytes,
        }
    }

    /// Returns the bytes that count against the limit, including those of other processes.
    pub const fn charged_bytes(self) -> u64 {
        self.limit_bytes.saturating_sub(self.free_bytes)
    }
}

/// How close a node is to the limit of its cgroup or machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum RamLevel {
    /// Enough is free, or nothing is known.
    #[default]
    Ample,
    /// The node frees what it can.
    Low,
    /// The node also reserves no memory for writes.
    Full,
}

/// What a node holds at the time of a reading.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeHoldings {
    pub state_bytes: u64,
    /// The bytes of copy-on-write images and of snapshots being received.
    pub copy_bytes: u64,
    pub core_count: u16,
}

/// A core's view of the node's RAM. Without a reading it limits nothing.
#[derive(Debug, Default)]
pub(crate) struct RamGuard {
    pub reading: Option<RamReading>,
    shortage: Option<Shortage>,
    /// Follows from the fields above. It is stored because every turn asks for it.
    level: RamLevel,
}

/// The last reading, and the limits for the whole node that follow from it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RamReading {
    pub usage: RamUsage,
    /// The size of the node's states when the reading arrived.
    state_bytes: u64,
    /// The RAM that the states must leave free.
    pub margin_bytes: u64,
    /// The size to which the states may grow. It may be below their present size.
    pub state_bytes_max: u64,
    /// The size to which entries without a reservation may grow the states. They may use half of what is left free.
    pub unreserved_bytes_max: u64,
    /// The size to which states, images and received snapshots may grow together.
    pub footprint_max: u64,
}

/// A period in which requests for memory have exceeded the free RAM.
#[derive(Clone, Copy, Debug)]
struct Shortage {
    began_at: Time,
    last_request_at: Time,
    is_logged: bool,
}

impl RamGuard {
    pub(crate) const fn level(&self) -> RamLevel {
        self.level
    }

    /// Whether the core should free what it can.
    pub(crate) const fn is_short(&self) -> bool {
        !matches!(self.level, RamLevel::Ample)
    }

    pub(crate) fn record(&mut self, now: Time, usage: RamUsage, held: NodeHoldings) {
        let RamUsage { free_bytes, smallest_limit_bytes: limit_bytes, .. } = usage;
        let state_bytes = held.state_bytes;
        let for_cores = (MARGIN_BYTES_PER_CORE * u64::from(held.core_count))
            .min(limit_bytes / CORE_MARGINS_LIMIT_DIVISOR);
        let margin_bytes = state_bytes / MARGIN_STATE_DIVISOR + for_cores;
        // The reading was taken at some time since the last one, so it may not show the growth since then.
        let measured = self.reading.map_or(state_bytes, |last| last.state_bytes.min(state_bytes));
        // Runs of zeros and copies that share their blocks count in a state, but are charged only once they are
        // written, which is no growth and is never refused. Hence the bound.
        let capacity = measured.saturating_add(free_bytes).min(usage.attainable_bytes);
        // Refusing writes cannot relieve a machine on which the states are the smaller part of the problem. So they
        // never leave more free than they hold.
        let harmless_bytes = (capacity / 2).max(for_cores / NEGLIGIBLE_STATE_DIVISOR);
        let state_bytes_max = capacity.saturating_sub(margin_bytes).max(harmless_bytes);
        let unreserved_bytes_max = state_bytes_max.midpoint(capacity.max(state_bytes_max));
        let footprint_max = (state_bytes + held.copy_bytes)
            .saturating_add(free_bytes)
            .saturating_sub(margin_bytes + margin_bytes / 2);
        self.reading = Some(RamReading {
            usage,
            state_bytes,
            margin_bytes,
            state_bytes_max,
            unreserved_bytes_max,
            footprint_max,
        });

        let is_harmless = state_bytes < harmless_bytes;
        let has_room = is_harmless || free_bytes > margin_bytes + margin_bytes / NOISE_DIVISOR;
        self.shortage.take_if(|it| has_room && now >= it.last_request_at + SHORTAGE_TTL);
        self.level = if self.shortage.is_some() || free_bytes < margin_bytes && !is_harmless {
            RamLevel::Full
        } else if free_bytes < 2 * margin_bytes {
            RamLevel::Low
        } else {
            RamLevel::Ample
        };
    }

    /// Whether requests have lacked RAM for so long that other nodes should lead.
    pub(crate) fn has_lasting_shortage(&self) -> bool {
        self.shortage.is_some_and(|it| it.last_request_at >= it.began_at + HANDOVER_DELAY)
    }

    /// Whether a request that lacks `missing_bytes` is just too large: RAM is ample, and freeing some would not help.
    pub(crate) fn is_oversized(&self, missing_bytes: u64) -> bool {
        self.reading.is_some_and(|it| {
            // Free RAM is not ample if values that are not resident yet need all of it.
            let is_backed = it.state_bytes + it.margin_bytes <= it.usage.attainable_bytes;
            is_backed
                && it.usage.free_bytes > 2 * it.margin_bytes
                && missing_bytes > it.margin_bytes
        })
    }

    /// Records that a request exceeds the free RAM. Returns whether it should wait for the node to free some.
    pub(crate) fn record_shortage(&mut self, now: Time) -> bool {
        let new = Shortage { began_at: now, last_request_at: now, is_logged: false };
        let shortage = self.shortage.get_or_insert(new);
        (shortage.last_request_at, self.level) = (now, RamLevel::Full);
        let waits = now < shortage.began_at + FREEING_TIME;
        if let Some(RamReading { usage, margin_bytes, .. }) = self.reading.filter(|_| !waits)
            && !std::mem::replace(&mut shortage.is_logged, true)
        {
            tracing::warn!(
                charged_bytes = usage.charged_bytes(),
                limit_bytes = usage.limit_bytes,
                margin_bytes,
                "this node is near the memory limit of its cgroup or machine: its replicas fall behind, or \
                 their groups refuse writes that need memory. Give it more RAM, stop other processes there, or delete keys"
            );
        }
        waits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_request_is_blamed_for_ram_that_the_states_lack_already() {
        let usage = RamUsage { attainable_bytes: 400 << 20, ..RamUsage::new(350 << 20, 800 << 20) };
        for (state_bytes, is_oversized) in [(50 << 20, true), (450 << 20, false)] {
            let mut guard = RamGuard::default();
            guard.record(
                Time(0),
                usage,
                NodeHoldings { state_bytes, copy_bytes: 0, core_count: 1 },
            );
            assert_eq!(guard.is_oversized(110 << 20), is_oversized);
        }
    }
}
