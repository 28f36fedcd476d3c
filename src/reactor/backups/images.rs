//! The copy-on-write state images that one backup holds of one group, and the diffs between them.

use std::ops::Range;

use sunstar_base::{Index, Slot};
use sunstar_kv::{BackupView, GarbageQueue, Machine, SNAPSHOT_PAGE_COUNT, SlotPieceProducer};
use sunstar_wire::backup::{FetchReply, FetchRequest};

use crate::state::memory::image_cost::retains_much;

/// The most in-memory snapshots (images) that a group keeps for one backup once it has confirmed them: the one being
/// copied, the last one stored, and one in between whose copy was interrupted.
const IMAGES_MAX: usize = 3;

/// The approximate limit on piece bytes in one reply. It may be exceeded by one key and value.
const FETCH_BYTES_MAX: usize = 1 << 20;

#[derive(Default)]
pub(super) struct BackupImages {
    /// The newest image, until the backup confirms that it is consistent with those of the other groups.
    unconfirmed_image: Option<BackupView>,
    /// The confirmed images, oldest first. The last one is being copied; the earlier ones are bases for diffs.
    confirmed_images: Vec<BackupView>,
    /// The slot that the last reply sent only in part, and its remaining pieces.
    partial_slot: Option<(Slot, SlotPieceProducer)>,
    /// How many pages of the newest snapshot were sent. A count suffices, as a backup fetches each slot once, in order.
    sent_page_count: usize,
    /// In the backup's newest confirmed snapshot, the slot pages `0..freed_below_page` may be freed to save memory.
    freed_below_page: usize,
    /// In that snapshot, the slots below this one are freed because no further cut is planned.
    freed_below_slot: Slot,
}

impl BackupImages {
    pub(super) const fn is_empty(&self) -> bool {
        self.unconfirmed_image.is_none() && self.confirmed_images.is_empty()
    }

    pub(super) fn pin_image(&mut self, image: BackupView, garbage: &mut GarbageQueue) {
        self.resolve_unconfirmed(None, garbage);
        self.unconfirmed_image = Some(image);
    }

    /// Keeps the snapshot just taken for a backup if its log index is the one the backup `confirmed`; else frees it.
    pub(super) fn resolve_unconfirmed(
        &mut self,
        confirmed: Option<Index>,
        garbage: &mut GarbageQueue,
    ) {
        let Some(image) = self.unconfirmed_image.take() else { return };
        if confirmed != Some(image.applied_index()) {
            return garbage.add_backup_view(image);
        }
        (self.partial_slot, self.sent_page_count, self.freed_below_page) = (None, 0, 0);
        self.freed_below_slot = Slot::default();
        self.confirmed_images.push(image);
        if self.confirmed_images.len() > IMAGES_MAX {
            // Drop the second-oldest snapshot. The oldest is still the diff base for slots that were not copied since.
            garbage.add_backup_view(self.confirmed_images.remove(1));
        }
    }

    pub(super) fn keep_newest(&mut self, count: usize, garbage: &mut GarbageQueue) {
        let surplus = self.confirmed_images.len().saturating_sub(count);
        self.confirmed_images.drain(..surplus).for_each(|image| garbage.add_backup_view(image));
        // A backup gives up all older snapshots only once it has stored all of the newest, so mark that one as fully sent.
        if count <= 1 {
            (self.partial_slot, self.sent_page_count) = (None, SNAPSHOT_PAGE_COUNT);
        }
    }

    /// Returns the bytes that only the backup's copy-on-write snapshots keep in memory, and the number of snapshots. If
    /// the live `state` is given, first measures again how much of `pages` it has overwritten.
    pub(super) fn measure_retained_bytes(
        &mut self,
        state: Option<&Machine>,
        pages: &Range<usize>,
    ) -> (u64, u64) {
        let (mut bytes, mut count) = (0, 0);
        for image in self.confirmed_images.iter_mut().chain(&mut self.unconfirmed_image) {
            if let Some(machine) = state {
                image.measure_overwritten_bytes(machine, pages.clone());
            }
            (bytes, count) = (bytes + image.overwritten_bytes(), count + 1);
        }
        (bytes, count)
    }

    /// Frees about `bytes` of old data that is kept only to compute an incremental backup. Returns the bytes freed.
    pub(super) fn free_pages_kept_for_diffs(
        &mut self,
        bytes: u64,
        garbage: &mut GarbageQueue,
    ) -> u64 {
        let Some((last, earlier)) = self.confirmed_images.split_last_mut() else { return 0 };
        let mut freed = 0;
        for image in earlier {
            freed += image.release(0..SNAPSHOT_PAGE_COUNT, bytes.saturating_sub(freed), garbage);
        }
        let freed_last =
            last.release(0..self.sent_page_count, bytes.saturating_sub(freed), garbage);
        if freed_last > 0 {
            self.freed_below_page = self.sent_page_count;
        }
        freed + freed_last
    }

    /// Gives up the current backup copy, and frees the image pages that the live state no longer shares. The other
    /// pages are kept for computing incremental changes.
    pub(super) fn abandon_copy(&mut self, garbage: &mut GarbageQueue) {
        self.resolve_unconfirmed(None, garbage);
        (self.partial_slot, self.sent_page_count) = (None, SNAPSHOT_PAGE_COUNT);
        self.free_pages_kept_for_diffs(u64::MAX, garbage);
    }

    /// Frees the slots that were sent before `fetch`, if no further cut is planned. While they cost little they stay, so
    /// that a backup which is interrupted need not copy them again.
    pub(super) fn free_sent_slots(&mut self, fetch: &FetchRequest, garbage: &mut GarbageQueue) {
        if fetch.is_last_cut
            && let Some(image) = self.confirmed_images.last_mut()
            && image.applied_index() == fetch.index
            && retains_much(image.overwritten_bytes(), image.state_bytes())
            && let Some(&(first, _)) = fetch.slots.first()
            && first > self.freed_below_slot
        {
            image.release_before(first, garbage);
            self.freed_below_slot = first;
        }
    }

    /// Returns the next pieces; `None` if the requested image or partly sent slot is no longer available.
    pub(super) fn fetch_pieces(&mut self, fetch: &FetchRequest) -> Option<FetchReply<Vec<u8>>> {
        let snapshots = self.confirmed_images.split_last();
        let (image, earlier) = snapshots.filter(|it| it.0.applied_index() == fetch.index)?;
        let mut bytes_left = (fetch.bytes as usize).clamp(1, FETCH_BYTES_MAX);
        let mut fetched = FetchReply { slots_done: 0, pieces: Vec::new() };
        // Refuse to read a part of the backup image that was freed to save memory, as its slots would appear empty.
        let is_freed = |slot| {
            slot < self.freed_below_slot
                || BackupView::page_index_of_slot(slot) < self.freed_below_page
        };
        if fetch.slots.iter().any(|&(slot, _)| is_freed(slot)) {
            return None;
        }
        for &(slot, stored) in &fetch.slots {
            self.sent_page_count = self.sent_page_count.max(BackupView::page_index_of_slot(slot));
            let mut round = if fetched.slots_done == 0 && fetch.next_piece > 0 {
                let wanted = (slot, fetch.next_piece);
                self.partial_slot.take_if(|it| (it.0, it.1.next_sequence()) == wanted)?.1
            } else if image.content_hash(slot) == stored {
                fetched.slots_done += 1;
                continue;
            } else {
                image.slot_pieces(slot, earlier.iter().rfind(|it| it.content_hash(slot) == stored))
            };
            let mut piece = round.next_piece(bytes_left).expect("the round is unfinished");
            piece.shrink_to_fit();
            bytes_left = bytes_left.saturating_sub(piece.len());
            fetched.pieces.push(piece);
            if !round.is_finished() {
                self.partial_slot = Some((slot, round));
                break;
            }
            fetched.slots_done += 1;
            if bytes_left == 0 {
                break;
            }
        }
        Some(fetched)
    }
}
