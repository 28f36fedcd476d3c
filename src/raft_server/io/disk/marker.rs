//! The marker file, which names the directory's owner and lists its segments.
//!
//! The log cannot show that its newest segment is gone: it would seem to end earlier. So the marker lists every segment
//! from before its first use until its last.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read;
use std::str::{FromStr, Lines};

use sunstar_base::checksum::crc32c;
use sunstar_base::{Incarnation, NodeId};
use sunstar_wal::{BLOCK, BatchNumber, LogConfig, LogOwner, SegmentId};

use super::directory::{Directory, damaged_error, io_error, unusable_error};
use crate::io::clock;
use crate::parts::StorageError;

const VERSION: u32 = 1;
/// The marker's size limit, enough for a million segments. A longer file is read in part and fails its checksum.
const FILE_BYTES_MAX: u64 = 16 << 20;
/// The shortest segment that `sunstar_wal` takes.
const SEGMENT_BYTES_MIN: u64 = 8 * BLOCK as u64;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct MarkerFile {
    pub node: NodeId,
    /// A random id, stored in every segment and snapshot to distinguish them from another directory's.
    incarnation: Incarnation,
    /// The random seed for the log's segment salts.
    segment_salt_seed: u64,
    segment_bytes: u64,
    pub segments: BTreeSet<SegmentId>,
    /// The last batch written before the log was last closed, and its segment. The log must reach at least that far.
    pub log_end_at_close: (BatchNumber, SegmentId),
}

impl MarkerFile {
    pub(super) fn new(node: NodeId, segment_bytes: u64) -> Result<Self, StorageError> {
        Ok(Self {
            node,
            incarnation: Incarnation(random_u64()?),
            segment_salt_seed: random_u64()?,
            segment_bytes,
            segments: BTreeSet::new(),
            log_end_at_close: Default::default(),
        })
    }

    pub(super) fn log_owner(&self) -> LogOwner {
        LogOwner { node: self.node, incarnation: self.incarnation, ..LogOwner::default() }
    }

    pub(super) fn log_config(&self) -> LogConfig {
        let owner = self.log_owner();
        LogConfig { owner, segment_bytes: self.segment_bytes, salt_seed: self.segment_salt_seed }
    }

    pub(super) fn load(directory: &Directory) -> Result<Self, StorageError> {
        let (path, mut bytes) = (directory.marker_path(), Vec::new());
        File::open(&path)
            .and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes))
            .map_err(io_error("read", &path))?;
        let text =
            verify_checksum(&bytes).ok_or_else(|| damaged_error(&path, "its checksum is wrong"))?;
        let mut lines = text.lines();
        match parse_next_number_field::<u32>(&mut lines, "sunstar-raft-host") {
            Some(version) if version != VERSION => Err(unusable_error(
                directory.path(),
                format!(
                    "it has format version {version}, and this program reads version {VERSION}. Use the program \
                     that wrote it, or a later one"
                ),
            )),
            version => version
                .and_then(|_| Self::parse(lines))
                .ok_or_else(|| damaged_error(&path, "a line is missing or invalid")),
        }
    }

    pub(super) fn store(&self, directory: &Directory) -> Result<(), StorageError> {
        directory.replace_file(&directory.marker_path(), self.encode().as_bytes())
    }

    fn encode(&self) -> String {
        let segments: Vec<_> = self.segments.iter().map(|it| it.0.to_string()).collect();
        let (batch, segment) = self.log_end_at_close;
        let lines = [
            format!("sunstar-raft-host {VERSION}"),
            format!("node {}", self.node.0),
            format!("incarnation {}", self.incarnation.0),
            format!("seed {}", self.segment_salt_seed),
            format!("segment-bytes {}", self.segment_bytes),
            format!("segments {}", segments.join(" ")),
            format!("closed-at-batch {}", batch.0),
            format!("closed-in-segment {}\n", segment.0),
        ];
        let text = lines.join("\n");
        format!("{text}{}", checksum_line(&text))
    }

    fn parse(mut lines: Lines<'_>) -> Option<Self> {
        let lines = &mut lines;
        let is_valid = |it: &u64| *it >= SEGMENT_BYTES_MIN && it.is_multiple_of(BLOCK as u64);
        let segment = |word: &str| word.parse().ok().map(SegmentId);
        let parse_segments = |text: &str| text.split_whitespace().map(segment).collect();
        Some(Self {
            node: NodeId(parse_next_number_field(lines, "node")?),
            incarnation: Incarnation(parse_next_number_field(lines, "incarnation")?),
            segment_salt_seed: parse_next_number_field(lines, "seed")?,
            segment_bytes: parse_next_number_field(lines, "segment-bytes").filter(is_valid)?,
            segments: next_field(lines, "segments").and_then(parse_segments)?,
            log_end_at_close: (
                BatchNumber(parse_next_number_field(lines, "closed-at-batch")?),
                SegmentId(parse_next_number_field(lines, "closed-in-segment")?),
            ),
        })
    }
}

fn checksum_line(text: &str) -> String {
    format!("checksum {:08x}\n", crc32c(text.as_bytes()))
}

/// Returns the text before the last line, if the last line is the text's valid checksum.
fn verify_checksum(bytes: &[u8]) -> Option<&str> {
    let whole = str::from_utf8(bytes).ok()?;
    let (text, last) = whole.split_at(whole.rfind("checksum ")?);
    (last == checksum_line(text)).then_some(text)
}

fn next_field<'a>(lines: &mut Lines<'a>, name: &str) -> Option<&'a str> {
    lines.next()?.strip_prefix(name)?.strip_prefix(' ')
}

fn parse_next_number_field<T: FromStr>(lines: &mut Lines<'_>, name: &str) -> Option<T> {
    next_field(lines, name)?.parse().ok()
}

fn random_u64() -> Result<u64, StorageError> {
    clock::random_u64().map_err(|error| StorageError::io("draw a random number", error))
}
