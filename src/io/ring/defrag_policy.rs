//! Decides when a core defragments its memory, and with how much of its time.
//!
//! A *pass* walks all keys, and moves the blocks that lie in sparse pages. A page is freed only when its last block has
//! moved, which is near the end of the pass. So the effort follows the waste, to finish before writers add much to it.
//!
//! The allocator reports the waste among small blocks. That among large ones (`system/heap_pages.rs`) shows only as
//! resident memory that nothing explains, which has other causes too. So for that a pass merely *searches*: it skips runs
//! of slots too small to hold a large block, and makes the least effort until it finds one to move.
//!
//! Some waste cannot be removed, because blocks other than keys and values hold its pages. After a pass that has moved
//! little, the remaining waste is therefore *accepted*, and only growth beyond it starts another.

use sunstar_base::settings::ClusterSettings;
use sunstar_base::{Micros, Time};
use sunstar_resp::DefragSettings;

/// A pass has made progress if it moved a byte for every so many that were wasted.
const WASTE_PER_MOVED_BYTE_MAX: u64 = 16;

/// A pass without progress is followed by a pause of so many times its work, in case the waste merely fluctuates.
const PAUSE_PER_WORK: u64 = 8;

/// The first delay until a pass is repeated for blocks that were shared. It grows, since they may stay so for ever.
const RETRY_DELAY_MIN: Micros = Micros::from_millis(10);

/// A page with less waste is never emptied. This is also the threshold for a pass while RAM is short.
const PAGE_WASTE_PERCENT_MIN: u64 = 5;

/// How long a report that RAM is short has effect.
const URGENCY_DURATION: Micros = Micros::from_secs(1);

#[derive(Debug)]
pub(super) struct DefragPolicy {
    pub(super) settings: DefragSettings,
    small: WasteGauge,
    large: WasteGauge,
    pass: Option<Pass>,
    paused_until: Time,
    urgent_until: Time,
}

/// Wasted bytes, and the bytes in use that they are compared with.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Waste {
    pub(super) bytes: u64,
    pub(super) used_bytes: u64,
}

/// What a step has done.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StepOutcome {
    pub(super) moved_small_bytes: u64,
    pub(super) moved_large_bytes: u64,
    pub(super) has_skipped: bool,
    pub(super) work: Micros,
}

#[derive(Clone, Copy, Debug, Default)]
struct Pass {
    includes_small_blocks: bool,
    has_skipped: bool,
    work: Micros,
}

/// The waste among blocks of one kind.
#[derive(Debug, Default)]
struct WasteGauge {
    waste: Waste,
    /// The waste that passes could not remove: `accepted_bytes <= waste.bytes`.
    accepted_bytes: u64,
    /// The waste when the current pass began, and the bytes that it has moved.
    bytes_at_start: u64,
    moved_bytes: u64,
    /// When `accepted_bytes` lapses, if the last pass has skipped shared blocks.
    retry_at: Option<Time>,
    retry_delay: Micros,
}

impl Default for DefragPolicy {
    fn default() -> Self {
        let settings = DefragSettings::of(&ClusterSettings::default());
        let (small, large) = Default::default();
        Self { settings, small, large, pass: None, paused_until: Time(0), urgent_until: Time(0) }
    }
}

impl DefragPolicy {
    /// Takes new measurements of the waste among small blocks, and of the resident memory that nothing explains.
    /// While the core `has_images`, which share blocks, no pass is repeated for those.
    pub(super) fn observe(
        &mut self,
        now: Time,
        [small, unexplained]: [Waste; 2],
        has_images: bool,
    ) {
        self.small.observe(now, small, has_images);
        self.large.observe(now, unexplained, has_images);
    }

    /// Returns the least waste at which a pass begins, if `used_bytes` are in use.
    pub(super) fn threshold_bytes(&self, now: Time, used_bytes: u64) -> u64 {
        (used_bytes / 100 * self.threshold_percent(now)).max(self.settings.ignored_bytes)
    }

    /// Lowers the threshold and raises the effort for a while, because RAM is short.
    pub(super) fn urge(&mut self, now: Time) {
        self.urgent_until = now + URGENCY_DURATION;
    }

    /// Begins a pass if one is due. It replaces a search. Ends the pass if `activedefrag` is off.
    pub(super) fn maybe_begin_pass(&mut self, now: Time) -> bool {
        self.pass.take_if(|_| !self.settings.is_enabled);
        if !self.settings.is_enabled || now < self.paused_until || self.includes_small_blocks() {
            return false;
        }
        let is_due = |gauge: &WasteGauge| {
            gauge.excess_bytes() >= self.settings.ignored_bytes
                && gauge.excess_percent() >= self.threshold_percent(now)
        };
        let includes_small_blocks = is_due(&self.small);
        let begins = includes_small_blocks || self.pass.is_none() && is_due(&self.large);
        if begins {
            self.pass = Some(Pass { includes_small_blocks, ..Pass::default() });
            for gauge in [&mut self.small, &mut self.large] {
                (gauge.bytes_at_start, gauge.moved_bytes) = (gauge.waste.bytes, 0);
            }
        }
        begins
    }

    pub(super) fn record_step(&mut self, step: StepOutcome) {
        let pass = self.pass.as_mut().expect("a step belongs to a pass");
        pass.has_skipped |= step.has_skipped;
        pass.work.0 += step.work.0;
        self.small.moved_bytes += step.moved_small_bytes;
        self.large.moved_bytes += step.moved_large_bytes;
    }

    /// Ends the pass, after a fresh [`Self::observe`]. Returns whether it has made progress.
    pub(super) fn end_pass(&mut self, now: Time) -> bool {
        let Some(pass) = self.pass.take() else { return false };
        let mut has_progressed = self.large.end_pass(now, pass.has_skipped);
        if pass.includes_small_blocks {
            has_progressed |= self.small.end_pass(now, pass.has_skipped);
            if !has_progressed {
                self.paused_until = now + Micros(PAUSE_PER_WORK * pass.work.0);
            }
        }
        has_progressed
    }

    pub(super) fn includes_small_blocks(&self) -> bool {
        self.pass.is_some_and(|it| it.includes_small_blocks)
    }

    /// Returns whether a pass is running that is more than a search.
    pub(super) fn is_defragmenting(&self) -> bool {
        self.pass.is_some_and(|it| it.includes_small_blocks || self.large.moved_bytes > 0)
    }

    /// Returns the share of the core's time, from 1 to 99, that the pass gets. `None` if there is no pass.
    pub(super) fn effort_percent(&self, now: Time) -> Option<u64> {
        self.pass?;
        let DefragSettings { waste_percent: (lower, upper), effort_percent: (least, most), .. } =
            self.settings;
        let large = if self.large.moved_bytes > 0 { self.large.excess_percent() } else { 0 };
        let waste = large.max(self.small.excess_percent());
        Some(match waste {
            _ if now < self.urgent_until => most,
            _ if waste <= lower || !self.is_defragmenting() => least,
            _ if waste >= upper => most,
            _ => least + most.saturating_sub(least) * (waste - lower) / (upper - lower),
        })
    }

    /// Returns how full a page may be and still be emptied: so that its own waste reaches the threshold.
    pub(super) fn page_used_percent_max(&self, now: Time) -> usize {
        let waste = self.threshold_percent(now).max(PAGE_WASTE_PERCENT_MIN);
        usize::try_from(100 * 100 / (100 + waste)).expect("below 100")
    }

    fn threshold_percent(&self, now: Time) -> u64 {
        let (lower, _) = self.settings.waste_percent;
        if now < self.urgent_until { lower.min(PAGE_WASTE_PERCENT_MIN) } else { lower }
    }
}

impl WasteGauge {
    fn observe(&mut self, now: Time, waste: Waste, has_images: bool) {
        let has_lapsed = self.retry_at.take_if(|at| *at <= now && !has_images).is_some();
        self.accepted_bytes = if has_lapsed { 0 } else { self.accepted_bytes.min(waste.bytes) };
        self.waste = waste;
    }

    const fn excess_bytes(&self) -> u64 {
        self.waste.bytes - self.accepted_bytes
    }

    fn excess_percent(&self) -> u64 {
        100 * self.excess_bytes() / self.waste.used_bytes.max(1)
    }

    /// Returns whether the pass has made progress, and otherwise accepts the waste.
    fn end_pass(&mut self, now: Time, has_skipped: bool) -> bool {
        // The pass says nothing about waste that arose while it ran.
        let remaining = self.bytes_at_start.min(self.waste.bytes);
        let has_progressed = self.moved_bytes * WASTE_PER_MOVED_BYTE_MAX
            > remaining.saturating_sub(self.accepted_bytes);
        let was_early = self.retry_at.is_some();
        self.retry_delay = if has_progressed || was_early || !has_skipped {
            RETRY_DELAY_MIN
        } else {
            Micros(self.retry_delay.0 * 5 / 4).max(RETRY_DELAY_MIN)
        };
        self.retry_at = has_skipped.then(|| now + self.retry_delay);
        if !has_progressed {
            self.accepted_bytes = remaining;
        }
        has_progressed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Time = Time(1);

    /// Reports small and unexplained waste, in percent of 1,000 MiB. Returns the effort that follows.
    fn effort(policy: &mut DefragPolicy, now: Time, percents: [u64; 2]) -> Option<u64> {
        let [small, unexplained] =
            percents.map(|it| Waste { bytes: (10 * it) << 20, used_bytes: 1_000 << 20 });
        policy.observe(now, [small, unexplained], false);
        policy.maybe_begin_pass(now);
        policy.effort_percent(now)
    }

    #[test]
    fn the_effort_follows_the_waste_until_it_is_switched_off() {
        let mut policy = DefragPolicy::default();
        let efforts = [9, 10, 15, 20, 900].map(|it| effort(&mut policy, NOW, [it, 0]));
        assert_eq!(efforts, [None, Some(1), Some(25), Some(50), Some(50)]);
        policy.settings.is_enabled = false;
        assert_eq!((policy.maybe_begin_pass(NOW), policy.effort_percent(NOW)), (false, None));
        assert_eq!(effort(&mut policy, NOW, [900, 900]), None);
    }

    #[test]
    fn a_shortage_of_ram_lowers_the_threshold_and_raises_the_effort() {
        let mut policy = DefragPolicy::default();
        policy.urge(NOW);
        assert_eq!([4, 5].map(|it| effort(&mut policy, NOW, [it, 0])), [None, Some(50)]);
    }

    #[test]
    fn passes_go_on_while_they_make_progress_and_then_wait_for_more_waste() {
        let mut policy = DefragPolicy::default();
        for moved_small_bytes in [100 << 20, 1 << 20] {
            assert!(effort(&mut policy, NOW, [40, 0]).is_some());
            policy.record_step(StepOutcome { moved_small_bytes, ..StepOutcome::default() });
            policy.end_pass(NOW);
        }
        let efforts = [40, 49, 20, 30].map(|it| effort(&mut policy, NOW, [it, 0]));
        assert_eq!(efforts, [None, None, None, Some(1)]);
    }

    #[test]
    fn shared_blocks_are_tried_again_ever_more_rarely() {
        let (mut policy, mut passes_ms) = (DefragPolicy::default(), Vec::new());
        for ms in 0..100 {
            let now = Time(1_000 * ms);
            if effort(&mut policy, now, [40, 0]).is_some() {
                policy.record_step(StepOutcome { has_skipped: true, ..StepOutcome::default() });
                policy.end_pass(now);
                passes_ms.push(ms);
            }
        }
        assert_eq!(passes_ms, [0, 10, 23, 39, 59, 84]);
    }

    #[test]
    fn blocks_that_an_image_shares_are_tried_again_when_it_has_ended() {
        let mut policy = DefragPolicy::default();
        effort(&mut policy, NOW, [40, 0]);
        policy.record_step(StepOutcome { has_skipped: true, ..StepOutcome::default() });
        policy.end_pass(NOW);
        let (later, waste) =
            (NOW + Micros::from_secs(60), [policy.small.waste, policy.large.waste]);
        for has_images in [true, false] {
            policy.observe(later, waste, has_images);
            assert_eq!(policy.maybe_begin_pass(later), !has_images);
        }
    }

    #[test]
    fn unexplained_memory_gets_the_least_effort_until_a_large_block_moves() {
        let mut policy = DefragPolicy::default();
        assert_eq!(
            (effort(&mut policy, NOW, [0, 80]), policy.is_defragmenting()),
            (Some(1), false)
        );
        policy.record_step(StepOutcome { moved_large_bytes: 1, ..StepOutcome::default() });
        assert_eq!((policy.effort_percent(NOW), policy.is_defragmenting()), (Some(50), true));
    }
}
