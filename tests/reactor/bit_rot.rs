//! Simulates bit rot by flipping one bit on a stopped node's disk, where it is likely to matter.

use sunstar::base::GroupId;
use sunstar::wal::{BatchView, SegmentId};

use super::disk::Disk;

/// The unit of atomic disk writes, in bytes. A segment's header occupies its first sector.
const SECTOR: usize = 512;

/// The location of a bit to flip.
#[derive(Debug)]
pub(crate) struct BitRot {
    place: Target,
    mask: u8,
    /// Whether a log with this damage may be refused: a segment's header, and the preamble that the log
    /// begins with, are not repaired (`schema/log.md`).
    pub(crate) refusable: bool,
}

#[derive(Debug)]
enum Target {
    Segment(SegmentId, usize),
    Snapshot(GroupId, usize),
}

impl BitRot {
    /// Picks a bit in a snapshot, in a batch, or anywhere in the log. Returns `None` for a blank disk.
    pub(crate) fn choose(disk: &Disk, random: &mut fastrand::Rng) -> Option<Self> {
        let mask = 1 << random.u32(0..8);
        if random.u32(0..4) == 0 && !disk.snapshots.is_empty() {
            let which = random.usize(0..disk.snapshots.len());
            let (&group, (_, file)) = disk.snapshots.iter().nth(which).expect("just counted");
            let place = Target::Snapshot(group, random.usize(0..file.len()));
            return Some(Self { place, mask, refusable: false });
        }
        let view = disk.log_view();
        let mut batches: Vec<_> = view.batches().collect();
        batches.sort_by_key(|(_, batch)| batch.number);
        let (segment, at) = match random.u32(0..10) {
            0 => {
                let segment = random.choice(disk.log.files.keys().copied().collect::<Vec<_>>())?;
                (segment, random.usize(0..disk.log.files[&segment].len()))
            }
            // Damage to the newest batches is the hardest to distinguish from a torn write.
            1..5 => byte_of(&batches[batches.len().saturating_sub(6)..], random)?,
            _ => byte_of(&batches, random)?,
        };
        let first = batches.iter().any(|(of, batch)| {
            let begin = offset(batch);
            let there = *of == segment && (begin..begin + length(batch)).contains(&at);
            there && batch.number == view.log_start_batch()
        });
        let refusable = at < SECTOR || first;
        Some(Self { place: Target::Segment(segment, at), mask, refusable })
    }

    /// Flips the chosen bit on `disk`.
    pub(crate) fn apply(&self, disk: &mut Disk) {
        match self.place {
            Target::Segment(segment, at) => disk.segment_mut(segment)[at] ^= self.mask,
            Target::Snapshot(group, at) => disk.snapshot_mut(group)[at] ^= self.mask,
        }
    }
}

/// Picks a byte that is not padding from one of `batches`.
fn byte_of(
    batches: &[(SegmentId, &BatchView)],
    random: &mut fastrand::Rng,
) -> Option<(SegmentId, usize)> {
    let (segment, batch) = *random.choice(batches)?;
    Some((segment, offset(batch) + random.usize(0..length(batch))))
}

pub(crate) fn offset(batch: &BatchView) -> usize {
    usize::try_from(batch.offset).expect("within a segment")
}

/// Returns a batch's unpadded length: a 64-byte header, 40 bytes per record, and the payloads.
fn length(batch: &BatchView) -> usize {
    let payloads: u64 = batch.records.iter().map(|record| record.payload_bytes).sum();
    let length = 64 + 40 * batch.records.len() + usize::try_from(payloads).expect("in a batch");
    assert!(length as u64 <= batch.disk_bytes, "{batch:?}");
    length
}
