//! The images that one backup holds of one group, and the differences between them.

use sunstar_base::{Index, Slot};
use sunstar_kv::{Image, Remains, SlotPieces};
use sunstar_wire::backup::{Fetch, Fetched};

/// The cut being copied, the last one stored, and one whose copy was interrupted in between.
const IMAGES_MAX: usize = 3;

/// Bytes of pieces in one reply, about. One key and value may come on top.
const FETCH_BYTES_MAX: usize = 1 << 20;

#[derive(Default)]
pub(super) struct Images {
    /// Not yet known to be part of a cut.
    pinned: Option<Image>,
    /// The images of cuts, oldest first. The last one is being copied; the others serve to compute differences.
    cuts: Vec<Image>,
    /// The round that the last reply left unfinished.
    unfinished: Option<(Slot, SlotPieces)>,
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
        self.unfinished = None;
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
    }

    /// The next pieces; `None` if the image or the round that is asked for is not here.
    pub(super) fn fetch(&mut self, fetch: &Fetch) -> Option<Fetched<Vec<u8>>> {
        let (image, earlier) = self.cuts.split_last().filter(|it| it.0.index() == fetch.index)?;
        let mut room = (fetch.bytes as usize).clamp(1, FETCH_BYTES_MAX);
        let mut fetched = Fetched { complete: 0, pieces: Vec::new() };
        for &(slot, stored) in &fetch.slots {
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
