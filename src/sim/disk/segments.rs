//! The log segment files of one simulated core.

use sunstar_base::collections::{VecMap, VecSet};
use sunstar_wal::SegmentId;

use super::contents::FileContents;
use super::volume::{FileId, FileName, Volume};

/// The segment files that one core has open or is creating.
#[derive(Debug, Default)]
pub(super) struct SegmentFiles {
    /// The open files of the log segments that are ready for writing.
    open_files: VecMap<SegmentId, FileId>,
    /// The segments that became ready without being zeroed. The first write to each of their blocks is slower.
    unzeroed_ids: VecSet<SegmentId>,
    /// The log segment whose creation is currently blocking log writes.
    expedited_segment: Option<SegmentId>,
}

impl SegmentFiles {
    /// The file of a segment.
    ///
    /// # Panics
    /// If it was never ready.
    pub(super) fn file(&self, segment: SegmentId) -> FileId {
        *self.open_files.get(&segment).expect("only segments that are ready are written and read")
    }

    /// Returns the ready segments, ascending.
    pub(super) fn list(&self) -> Vec<SegmentId> {
        self.open_files.keys().copied().collect()
    }

    /// Records that the log is waiting for `segment`.
    pub(super) fn expedite(&mut self, segment: SegmentId) {
        self.expedited_segment = Some(segment);
    }

    /// Whether the log is waiting for `segment`.
    pub(super) fn is_expedited(&self, segment: SegmentId) -> bool {
        self.expedited_segment == Some(segment)
    }

    pub(super) fn is_unzeroed(&self, segment: SegmentId) -> bool {
        self.unzeroed_ids.contains(&segment)
    }

    /// Creates a segment under its temporary name.
    pub(super) fn create(&self, volume: &mut Volume, segment: SegmentId, bytes: u64) {
        assert!(!self.open_files.contains_key(&segment), "{segment} is there");
        volume.create(
            FileName::Segment(segment).temporary_dir_entry(),
            FileContents::zero_filled(bytes),
        );
    }

    /// Gives a segment its final name, once its contents are durable.
    pub(super) fn rename_to_final(&mut self, volume: &mut Volume, segment: SegmentId) {
        let name = FileName::Segment(segment);
        volume.rename(name.temporary_dir_entry(), name.final_dir_entry());
        if self.is_expedited(segment) {
            self.unzeroed_ids.insert(segment);
        }
    }

    /// Removes a ready segment.
    ///
    /// # Panics
    /// If the segment is not ready.
    pub(super) fn remove(&mut self, volume: &mut Volume, segment: SegmentId) {
        let file = self.open_files.remove(&segment);
        assert!(file.is_some(), "only segments that are ready are removed");
        self.unzeroed_ids.remove(&segment);
        volume.remove(FileName::Segment(segment).final_dir_entry());
    }

    /// Opens an existing segment.
    ///
    /// # Panics
    /// If the segment does not exist.
    pub(super) fn open(&mut self, volume: &Volume, segment: SegmentId) {
        let file = volume.open(FileName::Segment(segment)).expect("it has its name");
        self.open_files.insert(segment, file);
    }
}
