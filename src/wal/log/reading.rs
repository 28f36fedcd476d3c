//! Reading entries back from a log that is being written. A read keeps its segment from being recycled.

use sunstar_base::{GroupId, Index};

use super::Log;
use crate::BatchNumber;
use crate::read_span::SegmentReadRange;

impl Log {
    /// The first entry of `group` that can be read back, if any can.
    pub fn first_stored_index(&self, group: GroupId) -> Option<Index> {
        self.segment_index.first_stored_index(group)
    }

    /// Returns roughly how many log bytes, including other groups' records, must be read to send the entries of `group`
    /// from `from` on. Returns `None` if those entries are no longer stored.
    pub fn log_bytes_since_entry(&self, group: GroupId, from: Index) -> Option<u64> {
        self.segment_index.log_bytes_since_entry(group, from)
    }

    /// Returns the span to read for the durable entries of `group` from `from` on: about `bytes_max` at most, but at
    /// least one entry. Returns `None` if the first entry is gone or not yet durable. Pins the segment until
    /// [`Self::end_read`].
    pub fn begin_read(
        &mut self,
        group: GroupId,
        from: Index,
        bytes_max: usize,
    ) -> Option<SegmentReadRange> {
        let durable = self.write_window.durable_upto();
        let span = self.segment_index.locate_entries(group, from, durable, bytes_max)?;
        let last = span.last_batch();
        assert!(last <= durable, "reads batch {last}, durable up to {durable}");
        self.segment_index.adjust_reads_in_flight(span.segment, 1);
        Some(span)
    }

    /// Like [`Self::begin_read`] for several groups, each with a start index. The span starts at the earliest requested
    /// entry, and includes the other groups' requested entries that fall within it.
    pub fn begin_multi_group_read(
        &mut self,
        wanted: &[(GroupId, Index)],
        bytes_max: usize,
    ) -> Option<SegmentReadRange> {
        let durable = self.write_window.durable_upto();
        let span = self.segment_index.locate_entries_of_groups(wanted, durable, bytes_max)?;
        self.segment_index.adjust_reads_in_flight(span.segment, 1);
        Some(span)
    }

    /// Keeps each group's entries from the given index on readable, even if trimmed, until the next call.
    pub fn retain_entries(&mut self, needs: impl Iterator<Item = (GroupId, Index)>) {
        self.segment_index.retain_entries(needs, self.write_window.last_issued().next());
        self.release_segments();
    }

    /// Returns how many segments cannot be released because `retain_entries` keeps their entries readable.
    pub fn retained_segment_count(&self) -> usize {
        self.segment_index.retained_segment_count()
    }

    /// Starts reading the oldest segment's live entries, so that they can be copied to the log's end
    /// ([`Self::stage_entry_copy`]) and the segment freed. Returns up to about `bytes_max` of them from batch `from`
    /// on, or `None` if there are none. The segment is kept until [`Self::end_read`].
    pub fn begin_rewrite_read(
        &mut self,
        from: BatchNumber,
        bytes_max: usize,
    ) -> Option<SegmentReadRange> {
        let oldest = self.oldest_needed_segment()?;
        let span = self.segment_index.locate_entries_to_rewrite(from, bytes_max)?;
        // Even the oldest segment may still have writes in flight, because writes to two segments can overlap.
        if span.last_batch() > self.write_window.durable_upto() {
            return None;
        }
        // `end_read` decrements the read count of the span's segment, so the same segment must be incremented here.
        assert_eq!(span.segment, oldest, "a rewrite reads another segment than it holds");
        self.segment_index.adjust_reads_in_flight(oldest, 1);
        Some(span)
    }

    /// Unpins the segment of a finished read, whether or not the read succeeded.
    pub fn end_read(&mut self, span: &SegmentReadRange) {
        self.segment_index.adjust_reads_in_flight(span.segment, -1);
        self.release_segments();
    }
}
