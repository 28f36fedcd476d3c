//! The images that one backup holds of one group, and the differences between them.

use std::ops::Range;

use sunstar_base::{Index, Slot};
use sunstar_kv::{IMAGE_PAGES, Image, Machine, Remains, SlotPieces};
use sunstar_wire::backup::{Fetch, Fetched};

/// The most images of cuts: the one being copied, the last one stored, and one whose copy was
/// interrupted in between.
const IMAGES_MAX: usize = 3;

/// Bytes of pieces in one reply, about. One key and value may come on top.
const FETCH_BYTES_MAX: usize = 1 << 20;

#[derive(Default)]
pub(super) struct Images {
    /// The newest image, until it is known to be part of a cut.
    pinned: Option<Image>,
    /// The images of cuts, oldest first. The last one is being copied; the others serve to compute differences.
    cuts: Vec<Image>,
    /// The slot whose pieces the last reply left unfinished, and the rest of them.
    unfinished: Option<(Slot, SlotPieces)>,
    /// The pages of the last cut that are sent: a backup asks for slots in their order, and for none twice.
    sent: usize,
    /// Some pages below this one have been freed from the last cut.
    released: usize,
}

impl Images {
    pub(super) const fn is_empty(&self) -> bool {
        self.pinned.is_none() && self.cuts.is_empty()
    }

    pub(super) fn pin(&mut self, image: Image, remains: &mut Remains) {
        self.decide(None, remains);
        self.pinned = Some(image);
    }

    /// Keeps the pinned image if it has the index `cut`.
    pub(super) fn decide(&mut self, cut: Option<Index>, remains: &mut Remains) {
        let Some(image) = self.pinned.take() else { return };
        if cut != Some(image.index()) {
            return remains.add_image(image);
        }
        (self.unfinished, self.sent, self.released) = (None, 0, 0);
        self.cuts.push(image);
        if self.cuts.len() > IMAGES_MAX {
            // Slots that no interrupted copy has reached still need the oldest.
            remains.add_image(self.cuts.remove(1));
        }
    }

    /// Drops the images of all cuts but the newest `count`.
    pub(super) fn keep(&mut self, count: usize, remains: &mut Remains) {
        let surplus = self.cuts.len().saturating_sub(count);
        self.cuts.drain(..surplus).for_each(|image| remains.add_image(image));
        // A backup asks to keep one image when it has stored the cut.
        if count <= 1 {
            (self.unfinished, self.sent) = (None, IMAGE_PAGES);
        }
    }

    /// Measures these `pages`, if the live `state` can be looked at. Returns the bytes that all
    /// images cost, and their number.
    pub(super) fn measure(&mut self, state: Option<&Machine>, pages: &Range<usize>) -> (u64, u64) {
        let (mut bytes, mut count) = (0, 0);
        for image in self.cuts.iter_mut().chain(&mut self.pinned) {
            if let Some(machine) = state {
                image.measure(machine, pages.clone());
            }
            (bytes, count) = (bytes + image.overwritten_bytes(), count + 1);
        }
        (bytes, count)
    }

    /// Frees about `bytes` of the pages that are kept only to find differences. Returns the bytes
    /// freed.
    pub(super) fn release(&mut self, bytes: u64, remains: &mut Remains) -> u64 {
        let Some((last, earlier)) = self.cuts.split_last_mut() else { return 0 };
        let mut freed = 0;
        for image in earlier {
            freed += image.release(0..IMAGE_PAGES, bytes.saturating_sub(freed), remains);
        }
        let of_last = last.release(0..self.sent, bytes.saturating_sub(freed), remains);
        if of_last > 0 {
            self.released = self.sent;
        }
        freed + of_last
    }

    /// Frees every page that costs memory. The rest still serves to find differences.
    pub(super) fn abandon(&mut self, remains: &mut Remains) {
        self.decide(None, remains);
        (self.unfinished, self.sent) = (None, IMAGE_PAGES);
        self.release(u64::MAX, remains);
    }

    /// The next pieces; `None` if the image or the round that is asked for is not here.
    pub(super) fn fetch(&mut self, fetch: &Fetch) -> Option<Fetched<Vec<u8>>> {
        let (image, earlier) = self.cuts.split_last().filter(|it| it.0.index() == fetch.index)?;
        let mut room = (fetch.bytes as usize).clamp(1, FETCH_BYTES_MAX);
        let mut fetched = Fetched { complete: 0, pieces: Vec::new() };
        // Slots on freed pages would pass for empty.
        if fetch.slots.iter().any(|&(slot, _)| Image::page_of(slot) < self.released) {
            return None;
        }
        for &(slot, stored) in &fetch.slots {
            self.sent = self.sent.max(Image::page_of(slot));
            let mut round = if fetched.complete == 0 && fetch.piece > 0 {
                self.unfinished.take_if(|it| (it.0, it.1.number()) == (slot, fetch.piece))?.1
            } else if image.content_hash(slot) == stored {
                fetched.complete += 1;
                continue;
            } else {
                image.pieces(slot, earlier.iter().rfind(|it| it.content_hash(slot) == stored))
            };
            let mut piece = round.next_piece(room).expect("the round is unfinished");
            piece.shrink_to_fit();
            room = room.saturating_sub(piece.len());
            fetched.pieces.push(piece);
            if !round.is_finished() {
                self.unfinished = Some((slot, round));
                break;
            }
            fetched.complete += 1;
            if room == 0 {
                break;
            }
        }
        Some(fetched)
    }
}
