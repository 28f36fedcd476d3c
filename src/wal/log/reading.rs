//! Reading entries back from a log that is being written. A read keeps its segment from being recycled.

use sunstar_base::{GroupId, Index};

use super::Log;
use crate::BatchNumber;
use crate::stretch::Stretch;

impl Log {
    /// The first entry of `group` that can be read back, if any can.
    pub fn first_stored(&self, group: GroupId) -> Option<Index> {
        self.ledger.first_stored(group)
    }

    /// Bytes of this log, about, that are to be read to send all entries of `group` from `from` on,
    /// whatever groups they are of; nothing if the first is not there any more.
    pub fn span_from(&self, group: GroupId, from: Index) -> Option<u64> {
        self.ledger.span_from(group, from)
    }

    /// Where to read the entries of `group` from `from` on: as many durable ones as lie together in
    /// about `bytes_max`, at least one; nothing if that is not there any more, or not durable yet.
    /// Until [`Self::end_read`] the segment is not used again.
    pub fn begin_read(&mut self, group: GroupId, from: Index, bytes_max: usize) -> Option<Stretch> {
        let stretch = self.ledger.locate(group, from, self.window.durable(), bytes_max)?;
        let (last, durable) = (stretch.last_batch(), self.window.durable());
        assert!(last <= durable, "reads batch {last}, durable up to {durable}");
        self.ledger.count_reader(stretch.segment, 1);
        Some(stretch)
    }

    /// Like [`Self::begin_read`] for several groups, each from its index on. The read serves the group whose entry lies
    /// earliest, and the others as far as their entries lie in the same bytes.
    pub fn begin_shared_read(
        &mut self,
        wanted: &[(GroupId, Index)],
        bytes_max: usize,
    ) -> Option<Stretch> {
        let stretch = self.ledger.locate_shared(wanted, self.window.durable(), bytes_max)?;
        self.ledger.count_reader(stretch.segment, 1);
        Some(stretch)
    }

    /// Keeps each group's entries from its index on readable, whatever is trimmed, until the next call.
    pub fn keep(&mut self, needs: impl Iterator<Item = (GroupId, Index)>) {
        self.ledger.keep(needs, self.window.issued().next());
        self.release();
    }

    /// How many of the segments in use are kept so.
    pub fn kept_segments(&self) -> usize {
        self.ledger.kept_segments()
    }

    /// Where to read entries that are to be written again ([`Self::stage_copy`]) to free the oldest
    /// segment, from batch `from` on: as many as lie together in about `bytes_max`; nothing if there are
    /// none. Until [`Self::end_read`] the segment is not used again.
    pub fn begin_rewrite(&mut self, from: BatchNumber, bytes_max: usize) -> Option<Stretch> {
        let oldest = self.oldest_segment()?;
        let stretch = self.ledger.locate_needed(from, bytes_max)?;
        // Writes into two segments may be in flight.
        if stretch.last_batch() > self.window.durable() {
            return None;
        }
        // `end_read` releases the stretch's segment.
        assert_eq!(stretch.segment, oldest, "a rewrite reads another segment than it holds");
        self.ledger.count_reader(oldest, 1);
        Some(stretch)
    }

    /// A read is over, whatever came of it.
    pub fn end_read(&mut self, stretch: &Stretch) {
        self.ledger.count_reader(stretch.segment, -1);
        self.release();
    }
}
