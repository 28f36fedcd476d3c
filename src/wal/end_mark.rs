//! The end mark: a separate file that records how far a log was durable.
//!
//! A batch proves that earlier ones were durable, but nothing in a log proves this for its last batches. If a disk
//! loses them all, the log seems to have ended earlier, and its replicas would vote as if they had never acknowledged
//! more. So a small file beside the segments holds the number of a durable batch, and a log that ends before it is
//! damaged.
//!
//! ```text
//!   log    ──801──802──803──804──805──806──────────────   acknowledged when durable
//!   mark      └▶ slot 0: 801      └▶ slot 1: 805  └▶ slot 0: 806      nothing waits for these
//! ```
//!
//! The mark is only a lower bound. One that is old, missing or damaged therefore never fails an intact log, and a
//! program that knows nothing of it may write the log in between. The byte table is in `schema/log.md`.
//!
//! It is written every 400 ms while the log grows, and when the node stops.

use sunstar_base::checksum::crc32c;
use sunstar_base::{Micros, Time};

use super::field::{put_at, u32_at, u64_at};
use super::{BLOCK, BatchNumber, LogConfig};

/// Tracks the file that records the log's last durable batch, and produces the writes to it.
///
/// *At a start*: [`Self::read`], then [`super::Recovery::with_end_mark`]. *In service*: [`Self::next_write_if_due`] at each tick, and
/// [`Self::write_completed`] or [`Self::write_failed`] after each write. *At a stop*: [`Self::next_write`].
#[derive(Clone, Debug)]
pub struct EndMark {
    config: LogConfig,
    /// The batch in each of the file's two slots; `None` for a slot that is not valid.
    batch_number_per_copy: [Option<BatchNumber>; 2],
    /// Why one of the file's two copies of the mark was ignored when read. A blank copy is not a fault.
    ignored_copy_reason: Option<EndMarkFault>,
    /// The write in flight: which of the file's two copies it overwrites, and the batch number that it stores.
    pending_write: Option<(usize, BatchNumber)>,
    /// The earliest time at which `next_write_if_due` may write the end mark file again.
    next_write_at: Time,
}

/// A write to the end mark's file, to perform durably.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndMarkWrite {
    /// The offset in the file; a multiple of [`BLOCK`].
    pub offset: u64,
    /// The data to write: exactly one block.
    pub bytes: Vec<u8>,
}

/// Why one of the two copies (slots) in the end mark file is ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EndMarkFault {
    /// This copy of the record of the log's durable end has a wrong length, magic number or checksum.
    #[error("a slot of the log's end mark is damaged")]
    Damaged,
    /// This copy of the end mark has the given unknown format version.
    #[error("a slot of the log's end mark has the unknown format version {0}")]
    UnknownVersion(u32),
    /// This copy of the end-of-log marker belongs to a different write-ahead log.
    #[error("a slot of the log's end mark belongs to another log")]
    ForeignLog,
}

impl EndMark {
    /// The name of the end mark file, in the directory of the log's segments.
    pub const FILE_NAME: &str = "log-end";

    /// The size of the end mark file, in bytes.
    pub const FILE_BYTES: u64 = 2 * BLOCK as u64;

    /// The minimum time between end mark writes. A durable batch is recorded within a second, unless a write is slower.
    pub const WRITE_INTERVAL: Micros = Micros::from_millis(400);

    /// Parses the end mark file of the log with this configuration. `file` is empty if the file does not exist.
    pub fn read(config: LogConfig, file: &[u8]) -> Self {
        let mut mark = Self {
            config,
            batch_number_per_copy: [None; 2],
            ignored_copy_reason: None,
            pending_write: None,
            next_write_at: Time(0),
        };
        for (slot, block) in mark.batch_number_per_copy.iter_mut().zip(file.chunks(BLOCK)) {
            match decode_copy(&config, block) {
                Ok(batch) => *slot = batch,
                Err(fault) => mark.ignored_copy_reason = Some(fault),
            }
        }
        mark
    }

    /// Returns a batch up to which the log is known to be durable, or 0 if the mark is empty. Never decreases.
    pub fn durable_batch(&self) -> BatchNumber {
        self.batch_number_per_copy[0].max(self.batch_number_per_copy[1]).unwrap_or_default()
    }

    /// The file stores the log's end twice. Returns why one copy was unusable, if so; later writes overwrite it.
    pub fn ignored_copy_reason(&self) -> Option<EndMarkFault> {
        self.ignored_copy_reason
    }

    /// Returns [`Self::next_write`] if no write is in flight, and the last one began a [`Self::WRITE_INTERVAL`] ago.
    pub fn next_write_if_due(&mut self, now: Time, end: BatchNumber) -> Option<EndMarkWrite> {
        if self.pending_write.is_some() || now < self.next_write_at {
            return None;
        }
        let write = self.next_write(end)?;
        self.next_write_at = now + Self::WRITE_INTERVAL;
        Some(write)
    }

    /// Returns the write that records the log as durable up to `end`, which is [`super::Log::last_durable_data_batch`].
    /// Returns `None` if that is already recorded and the file's two copies are both valid. Once both are written, the
    /// file needs no more disk space.
    pub fn next_write(&mut self, end: BatchNumber) -> Option<EndMarkWrite> {
        if end <= self.durable_batch() && !self.batch_number_per_copy.contains(&None) {
            return None;
        }
        let older = usize::from(self.batch_number_per_copy[1] < self.batch_number_per_copy[0]);
        // The file has two copies. At shutdown, a write to one may be in flight and could finish last, so use the other.
        let slot = self.pending_write.map_or(older, |(busy, _)| 1 - busy);
        let batch = end.max(self.durable_batch());
        self.pending_write = Some((slot, batch));
        let offset = (slot * BLOCK) as u64;
        Some(EndMarkWrite { offset, bytes: encode_copy(&self.config, batch) })
    }

    /// Notes that the last write is durable.
    ///
    /// # Panics
    /// If no write is in flight.
    pub fn write_completed(&mut self) {
        let (slot, batch) = self.pending_write.take().expect("a write of the mark is in flight");
        self.batch_number_per_copy[slot] = Some(batch);
    }

    /// Records that the last write failed on a full disk. The next one overwrites the same copy of the mark.
    pub fn write_failed(&mut self) {
        self.pending_write = None;
    }
}

fn encode_copy(config: &LogConfig, batch: BatchNumber) -> Vec<u8> {
    let mut block = vec![0; BLOCK];
    put_at(&mut block, 0, MAGIC);
    put_at(&mut block, AT_VERSION, &VERSION.to_le_bytes());
    put_at(&mut block, AT_INCARNATION, &config.owner.incarnation.0.to_le_bytes());
    put_at(&mut block, AT_SEED, &config.per_core_salt_seed().to_le_bytes());
    put_at(&mut block, AT_BATCH_NUMBER, &batch.0.to_le_bytes());
    let crc = crc32c(&block[AT_VERSION..COPY_BYTES]);
    put_at(&mut block, AT_CRC, &crc.to_le_bytes());
    assert_eq!(decode_copy(config, &block), Ok(Some(batch)), "an end mark does not read back");
    block
}

/// Returns the batch number stored in one slot of the end mark file, or `None` if the slot was never written.
fn decode_copy(config: &LogConfig, block: &[u8]) -> Result<Option<BatchNumber>, EndMarkFault> {
    if block.iter().all(|&byte| byte == 0) {
        return Ok(None);
    }
    let bytes = block.get(..COPY_BYTES).ok_or(EndMarkFault::Damaged)?;
    if !bytes.starts_with(MAGIC) || crc32c(&bytes[AT_VERSION..]) != u32_at(bytes, AT_CRC) {
        return Err(EndMarkFault::Damaged);
    }
    let version = u32_at(bytes, AT_VERSION);
    if version != VERSION {
        return Err(EndMarkFault::UnknownVersion(version));
    }
    let owner = (u64_at(bytes, AT_INCARNATION), u64_at(bytes, AT_SEED));
    if owner != (config.owner.incarnation.0, config.per_core_salt_seed()) {
        return Err(EndMarkFault::ForeignLog);
    }
    Ok(Some(BatchNumber(u64_at(bytes, AT_BATCH_NUMBER))))
}

const MAGIC: &[u8; 8] = b"SUNSTEND";
const VERSION: u32 = 1;

const AT_CRC: usize = 8;
const AT_VERSION: usize = 12;
const AT_INCARNATION: usize = 16;
const AT_SEED: usize = 24;
const AT_BATCH_NUMBER: usize = 32;
/// The encoded size of one copy of the end mark. It fits one sector, which a disk writes atomically.
const COPY_BYTES: usize = 40;
