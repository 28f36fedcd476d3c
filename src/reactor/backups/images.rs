//! The copy-on-write state images that one backup holds of one group, and the diffs between them.

use std::ops::Range;

use sunstar_base::{Index, Slot};
use sunstar_kv::{BackupView, GarbageQueue, Machine, SNAPSHOT_PAGE_COUNT, SlotPieces};
use sunstar_wire::backup::{FetchReply, FetchRequest};

/// The maximum number of confirmed images per backup: the one being copied, the last one stored, and one whose copy was
/// interrupted in between.
const IMAGES_MAX: usize = 3;

/// The approximate limit on chunk bytes in one reply. It may be exceeded by one key and value.
const FETCH_BYTES_MAX: usize = 1 << 20;

#[derive(Default)]
pub(super) struct BackupImages {
    /// The newest image, until the backup confirms that it is consistent with those of the other groups.
    unconfirmed_image: Option<BackupView>,
    /// The confirmed images, oldest first. The last one is being copied; the earlier ones are bases for diffs.
    confirmed_images: Vec<BackupView>,
    /// The slot that the last reply sent only in part, and its remaining chunks.
    partial_slot: Option<(Slot, SlotPieces)>,
    /// The number of pages of the newest image already sent. A backup fetches slots in order, each only once.
    sent_pages: usize,
    /// The pages of the backup's newest confirmed image below this number may have been freed to save memory.
    freed_pages_end: usize,
}

impl BackupImages {
    pub(super) const fn is_empty(&self) -> bool {
        self.unconfirmed_image.is_none() && self.confirmed_images.is_empty()
    }

    pub(super) fn pin(&mut self, image: BackupView, garbage: &mut GarbageQueue) {
        self.resolve_pinned(None, garbage);
        self.unconfirmed_image = Some(image);
    }

    /// Keeps the unconfirmed copy-on-write image if the backup has confirmed its applied index, or else discards it.
    pub(super) fn resolve_pinned(&mut self, confirmed: Option<Index>, garbage: &mut GarbageQueue) {
        let Some(image) = self.unconfirmed_image.take() else { return };
        if confirmed != Some(image.applied_index()) {
            return garbage.add_backup_view(image);
        }
        (self.partial_slot, self.sent_pages, self.freed_pages_end) = (None, 0, 0);
        self.confirmed_images.push(image);
        if self.confirmed_images.len() > IMAGES_MAX {
            // Keep the oldest image: slots that no interrupted backup has copied yet are still compared against it.
            garbage.add_backup_view(self.confirmed_images.remove(1));
        }
    }

    pub(super) fn keep_newest(&mut self, count: usize, garbage: &mut GarbageQueue) {
        let surplus = self.confirmed_images.len().saturating_sub(count);
        self.confirmed_images.drain(..surplus).for_each(|image| garbage.add_backup_view(image));
        // Mark the whole image as sent, because the backup drops its older images only after storing the newest in full.
        if count <= 1 {
            (self.partial_slot, self.sent_pages) = (None, SNAPSHOT_PAGE_COUNT);
        }
    }

    /// Measures how much of `pages` the live `state`, if available, has overwritten. Returns the bytes that only the
    /// backup's copy-on-write images hold, and the number of images.
    pub(super) fn measure(&mut self, state: Option<&Machine>, pages: &Range<usize>) -> (u64, u64) {
        let (mut bytes, mut count) = (0, 0);
        for image in self.confirmed_images.iter_mut().chain(&mut self.unconfirmed_image) {
            if let Some(machine) = state {
                image.measure_overwritten(machine, pages.clone());
            }
            (bytes, count) = (bytes + image.overwritten_bytes(), count + 1);
        }
        (bytes, count)
    }

    /// Frees about `bytes` of the pages that are kept only to find differences. Returns the bytes
    /// freed.
    pub(super) fn free_diff_pages(&mut self, bytes: u64, garbage: &mut GarbageQueue) -> u64 {
        let Some((last, earlier)) = self.confirmed_images.split_last_mut() else { return 0 };
        let mut freed = 0;
        for image in earlier {
            freed += image.release(0..SNAPSHOT_PAGE_COUNT, bytes.saturating_sub(freed), garbage);
        }
        let freed_last = last.release(0..self.sent_pages, bytes.saturating_sub(freed), garbage);
        if freed_last > 0 {
            self.freed_pages_end = self.sent_pages;
        }
        freed + freed_last
    }

    /// Gives up the current backup copy, and frees the image pages that the live state no longer shares. The other
    /// pages are kept for computing incremental changes.
    pub(super) fn abandon(&mut self, garbage: &mut GarbageQueue) {
        self.resolve_pinned(None, garbage);
        (self.partial_slot, self.sent_pages) = (None, SNAPSHOT_PAGE_COUNT);
        self.free_diff_pages(u64::MAX, garbage);
    }

    /// Returns the next chunks; `None` if the requested image or partly sent slot is no longer available.
    pub(super) fn fetch(&mut self, fetch: &FetchRequest) -> Option<FetchReply<Vec<u8>>> {
        let (image, earlier) =
            self.confirmed_images.split_last().filter(|it| it.0.applied_index() == fetch.index)?;
        let mut bytes_left = (fetch.bytes as usize).clamp(1, FETCH_BYTES_MAX);
        let mut fetched = FetchReply { slots_done: 0, chunks: Vec::new() };
        // Refuse to read a part of the backup image that was freed to save memory, as its slots would appear empty.
        let mut pages = fetch.slots.iter().map(|&(slot, _)| BackupView::page_of_slot(slot));
        if pages.any(|page| page < self.freed_pages_end) {
            return None;
        }
        for &(slot, stored) in &fetch.slots {
            self.sent_pages = self.sent_pages.max(BackupView::page_of_slot(slot));
            let mut round = if fetched.slots_done == 0 && fetch.next_chunk > 0 {
                let wanted = (slot, fetch.next_chunk);
                self.partial_slot.take_if(|it| (it.0, it.1.sequence()) == wanted)?.1
            } else if image.content_hash(slot) == stored {
                fetched.slots_done += 1;
                continue;
            } else {
                image.slot_chunks(slot, earlier.iter().rfind(|it| it.content_hash(slot) == stored))
            };
            let mut chunk = round.next_piece(bytes_left).expect("the round is unfinished");
            chunk.shrink_to_fit();
            bytes_left = bytes_left.saturating_sub(chunk.len());
            fetched.chunks.push(chunk);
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
