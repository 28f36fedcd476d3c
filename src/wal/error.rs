//! Why a log cannot be read.

use sunstar_base::{GroupId, Index};

use super::{BatchNumber, SegmentId};

/// Why a log cannot be read. Recovery never handles these errors by discarding data.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LogError {
    /// The file has no valid segment header, and is not blank either.
    #[error("{segment} has a damaged header")]
    DamagedHeader {
        /// The segment with the damaged header.
        segment: SegmentId,
    },
    /// The segment has an unknown format version.
    #[error("{segment} has format version {found}, this version of sunstar reads {expected}")]
    UnknownVersion {
        /// The segment with the unknown version.
        segment: SegmentId,
        /// The version in the segment header.
        found: u32,
        /// The version that this program reads.
        expected: u32,
    },
    /// The segment belongs to another cluster, node, incarnation or core.
    #[error("{segment} belongs to {what} {found}, not to {what} {expected}")]
    ForeignSegment {
        /// The segment that belongs to another log.
        segment: SegmentId,
        /// The name of the header field that shows that the segment belongs to another log.
        what: &'static str,
        /// The value of the mismatching field in the segment header.
        found: u64,
        /// The value that a segment of this log must have in the mismatching header field.
        expected: u64,
    },
    /// The file's length is not that of a segment.
    #[error("{segment} has {found} bytes instead of {expected}")]
    WrongLength {
        /// The segment whose file has the wrong length.
        segment: SegmentId,
        /// The file's length, in bytes.
        found: u64,
        /// The configured segment size, in bytes.
        expected: u64,
    },
    /// A batch that was durable is damaged or missing, through bit rot or a lost or misdirected write.
    #[error(
        "batch {batch} was durable and is damaged: {segment}, offset {offset}, entries {entries:?}"
    )]
    Corrupt {
        /// The segment that should contain the batch.
        segment: SegmentId,
        /// The batch's offset in the segment.
        offset: u64,
        /// The damaged batch.
        batch: BatchNumber,
        /// The batch's entries, if its header is readable.
        entries: Vec<(GroupId, Index)>,
    },
    /// A segment file is missing: no segment starts with the log's first batch.
    #[error(
        "no segment begins with batch {start}, where the log begins: a segment file is missing or blank"
    )]
    MissingSegment {
        /// The batch that the missing segment starts with.
        start: BatchNumber,
    },
    /// Two files have the same segment header, for example after a misdirected write.
    #[error(
        "{segment} and {other} bear the same header: it was written to the wrong file as well, or a file \
         was copied"
    )]
    DuplicateSegment {
        /// The segment file that was being read when the duplicate header was found.
        segment: SegmentId,
        /// The other segment file, whose header is identical to that of `segment`.
        other: SegmentId,
    },
    /// A batch has valid checksums but invalid contents, so a faulty process wrote it.
    #[error("batch {batch} in {segment} makes no sense: {reason}")]
    InvalidBatch {
        /// The segment that contains the invalid batch.
        segment: SegmentId,
        /// The invalid batch.
        batch: BatchNumber,
        /// Why the batch is invalid.
        reason: String,
    },
}
