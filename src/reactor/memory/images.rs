//! Keeps the images of states within the node's room: those for snapshots, moves and backups.
//!
//! An image costs what was written over since it was taken. That is measured a few pages at a time, while there are
//! images and writes. With states and received snapshots they may take 1.4 times `--memory`. Beyond that,
//! until it is enough:
//!
//! 1. Backups let go of what they keep only to find differences: they then copy those slots whole.
//! 2. The dearest image is dropped, to be taken again. Mostly the writes have calmed down by then.
//! 3. An image that was dropped before, or is being written to the disk, is kept so long as it is being read, and its
//!    replica applies nothing until it costs less. So it ends whatever is written, and writes go at its pace.
//!
//! None of this is replicated.

use std::collections::BTreeSet;
use std::ops::Range;

use sunstar_base::{GroupId, Micros, Mistake, NodeId, Slot, Time, makes};
use sunstar_kv::IMAGE_PAGES;

use crate::Reactor;
use crate::core::Core;

/// States, received snapshots and images may exceed the node's memory by so many fifths of it. The rest of twice the memory
/// is for entries, buffers, journals and the allocator.
const EXTRA_FIFTHS: u64 = 2;

/// Images always have this part of the node's memory.
const LEAST_PART: u64 = 8;

/// An image that nobody has read for so long is not waited for.
pub(crate) const READ_WITHIN: Micros = Micros::from_secs(2);

/// Pages that are measured at once, and how often: if images may come to cost too much, and if they cannot.
const STEP_PAGES: usize = 8;
const STEP_PAUSES: (Micros, Micros) = (Micros::from_millis(2), Micros::from_millis(30));

/// All pages are measured while this part of the node's memory is logged: a write copies a block of some keys.
const LOGGED_PART: u64 = 128;

/// Who holds an image of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Holder {
    /// A snapshot on its way to the disk.
    Disk,
    /// One on its way to a member.
    Member(NodeId),
    /// A slot on its way to another group.
    Move(Slot),
    /// The backup with this ID.
    Backup(u64),
}

/// An image, as its topic reports it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cost {
    pub group: GroupId,
    pub holder: Holder,
    /// What it costs now, and at most.
    pub bytes: u64,
    pub bytes_max: u64,
    /// Whether it is to be waited for rather than dropped.
    pub is_kept: bool,
}

/// What a core knows of its images.
#[derive(Debug, Default)]
pub(super) struct Images {
    /// What they cost together.
    pub(super) bytes: u64,
    /// The page that is measured next, and how many are yet to be since the last write.
    next: usize,
    left: usize,
    /// Bytes logged and commands applied when that was last looked at.
    seen: (u64, u64),
    /// When they are looked at next, if there is a reason to.
    pub(super) due: Option<Time>,
    /// When they were last, and whether they may have come to cost too much.
    stepped_at: Time,
    is_risky: bool,
    /// Groups that could not be measured, being in the middle of a long call.
    skipped: BTreeSet<GroupId>,
    /// Groups that apply nothing for their sake.
    paused: BTreeSet<GroupId>,
}

impl Core {
    /// What states and received snapshots may take before images have no more than their least.
    pub(crate) const fn footprint_max(&self) -> u64 {
        self.config.memory_max.saturating_add(self.config.memory_max / 5 * EXTRA_FIFTHS)
    }

    /// Bytes that only this core's images hold, about.
    pub(crate) const fn image_bytes(&self) -> u64 {
        self.memory.images.bytes
    }

    /// Whether images have used half of their room: who reads them is to do so as fast as it can.
    pub(crate) fn is_hurried(&self) -> bool {
        self.image_bytes() > self.image_room() / 2
    }

    /// What this core's images may cost: cores cut back in proportion.
    fn image_room(&self) -> u64 {
        let (others, own) = (self.memory.share.others(), self.image_bytes());
        let taken = self.node_state() + self.held.received + others.received;
        let room = self.footprint_max().saturating_sub(taken);
        let room = room.max(self.config.memory_max / LEAST_PART);
        let part = u128::from(room) * u128::from(own) / u128::from((own + others.images).max(1));
        u64::try_from(part).expect("a part of `room`").max(room.saturating_sub(others.images))
    }
}

impl Reactor {
    /// Measures images, and does what their cost asks for. Runs after entries are applied.
    #[inline]
    pub(crate) fn review_images(&mut self, now: Time) {
        let core = &self.core;
        let has_images =
            core.snapshots.has_images() || core.backups.has_images() || self.movement.has_exports();
        if has_images || core.memory.images.due.is_some() || core.image_bytes() > 0 {
            self.step_images(now);
        }
    }

    fn step_images(&mut self, now: Time) {
        let Self { core, replicas, positions, .. } = self;
        let is_whole = |group: &GroupId| !replicas[positions[group]].machine.is_suspended();
        let has_call_ended = core.memory.images.skipped.extract_if(.., is_whole).count() > 0;
        let seen = (core.persistence.totals().1, core.outbox.counters().commands);
        let (room, images) = (core.image_room(), &mut core.memory.images);
        if seen != images.seen || has_call_ended {
            images.left = IMAGE_PAGES;
        }
        let page_bytes = (core.config.memory_max / LOGGED_PART / IMAGE_PAGES as u64).max(1);
        let earned = usize::try_from((seen.0 - images.seen.0) / page_bytes).unwrap_or(usize::MAX);
        let earned = if has_call_ended { IMAGE_PAGES } else { earned };
        let pause =
            if images.is_risky || images.bytes == 0 { STEP_PAUSES.0 } else { STEP_PAUSES.1 };
        let at = images.stepped_at + pause;
        if now < at && earned < STEP_PAGES {
            // This turn may have freed some of them.
            images.due = Some(at);
            return;
        }
        let count = earned.max(STEP_PAGES).min(images.left);
        let (first, end) = (images.next, images.next + count);
        (images.seen, images.stepped_at, images.due) = (seen, now, None);
        (images.next, images.left) = (end % IMAGE_PAGES, images.left - count);
        let mut costs = self.measure(now, first..end.min(IMAGE_PAGES));
        if end > IMAGE_PAGES {
            costs = self.measure(now, 0..end - IMAGE_PAGES);
        }
        let (smp, images) = (u64::from(self.core.config.smp), &mut self.core.memory.images);
        images.bytes = costs.iter().map(|cost| cost.bytes).sum();
        images.is_risky = costs.iter().map(|cost| cost.bytes_max).sum::<u64>() > room / smp;
        if costs.is_empty() {
            images.left = 0;
        }
        let paused = self.cut_back(now, costs);
        self.pause_groups(paused);
        let images = &mut self.core.memory.images;
        if images.left > 0 || !images.paused.is_empty() {
            images.due = Some(now + pause);
        }
    }

    /// Measures these pages of all images. Returns what the images cost.
    fn measure(&mut self, now: Time, pages: Range<usize>) -> Vec<Cost> {
        let mut costs = Vec::new();
        self.measure_exports(now, &mut costs);
        let Self { core, replicas, positions, .. } = self;
        // The state of a group that has left is empty: its images alone hold the keys.
        let machine = |group| positions.get(&group).map(|&i| &replicas[i].machine);
        let state = |group| machine(group).filter(|machine| !machine.is_suspended());
        core.snapshots.measure(now, (&state, &pages), &mut costs);
        core.backups.measure(now, (&state, &pages), &mut costs);
        let skipped = costs.iter().map(|cost| cost.group).filter(|&group| state(group).is_none());
        core.memory.images.skipped.extend(skipped.filter(|&group| machine(group).is_some()));
        costs
    }

    /// Frees what images hold beyond their room. Returns the groups that must wait for theirs.
    fn cut_back(&mut self, now: Time, mut costs: Vec<Cost>) -> BTreeSet<GroupId> {
        let (core, room) = (self.core.image_bytes(), self.core.image_room());
        let mut excess = core.saturating_sub(room);
        if excess == 0 || makes(Mistake::ImagesOutgrowRoom) {
            return BTreeSet::new();
        }
        for cost in &mut costs {
            let Holder::Backup(backup) = cost.holder else { continue };
            let freed = self.core.release_for_backup((cost.group, backup), excess);
            (cost.bytes, excess) = (cost.bytes - freed, excess.saturating_sub(freed));
        }
        costs.sort_by_key(|cost| std::cmp::Reverse(cost.bytes));
        for cost in costs.iter_mut().filter(|cost| !cost.is_kept && cost.bytes > 0) {
            if excess > 0 {
                self.drop_image(now, cost);
                excess = excess.saturating_sub(std::mem::take(&mut cost.bytes));
            }
        }
        self.core.memory.images.bytes = costs.iter().map(|cost| cost.bytes).sum();
        costs.iter().filter(|cost| excess > 0 && cost.bytes > 0).map(|cost| cost.group).collect()
    }

    fn drop_image(&mut self, now: Time, &Cost { group, holder, bytes, .. }: &Cost) {
        tracing::info!(%group, ?holder, bytes, "writes have made a copy of the state too large: it is taken again");
        match holder {
            Holder::Disk => {}
            Holder::Member(to) => self.drop_sending(now, group, to),
            Holder::Move(slot) => self.drop_export(group, slot),
            Holder::Backup(backup) => self.core.drop_for_backup((group, backup)),
        }
    }

    /// These groups apply nothing from now on, and the others do.
    fn pause_groups(&mut self, paused: BTreeSet<GroupId>) {
        let before = std::mem::take(&mut self.core.memory.images.paused);
        for &group in before.symmetric_difference(&paused) {
            let Some(i) = self.position(group) else { continue };
            self.touch(i).room.gate.is_paused = paused.contains(&group);
            self.merges.look_at(group);
        }
        self.core.memory.images.paused = paused;
    }
}
