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

use sunstar_base::checksum::crc32c;
use sunstar_base::{Micros, Time};

use super::field::{put_at, u32_at, u64_at};
use super::{BLOCK, BatchNumber, LogConfig};

/// Tracks the file that records the log's last durable batch, and produces the writes to it.
///
/// *At a start*: [`Self::read`], then [`super::Recovery::with_end_mark`]. *In service*: [`Self::poll`] at each tick, and
/// [`Self::write_completed`] or [`Self::write_failed`] after each write. *At a stop*: [`Self::next_write`].
#[derive(Clone, Debug)]
pub struct EndMark {
    config: LogConfig,
    /// The batch in each of the file's two slots; `None` for a slot that is not valid.
    stored_batches: [Option<BatchNumber>; 2],
    /// Why one of the file's two copies of the mark was ignored when read. A blank copy is not a fault.
    fault: Option<EndMarkFault>,
    /// The write in flight: which of the file's two copies it overwrites, and the batch number that it stores.
    pending_write: Option<(usize, BatchNumber)>,
    /// The earliest time at which `poll` may write the end mark file again.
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
    /// This copy of the end mark has a wrong length, magic or checksum.
    #[error("a slot of the log's end mark is damaged")]
    Damaged,
    /// This copy of the end mark has the given unknown format version.
    #[error("a slot of the log's end mark has the unknown format version {0}")]
    UnknownVersion(u32),
    /// The slot was written for another log.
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
            stored_batches: [None; 2],
            fault: None,
            pending_write: None,
            next_write_at: Time(0),
        };
        for (slot, block) in mark.stored_batches.iter_mut().zip(file.chunks(BLOCK)) {
            match decode_slot(&config, block) {
                Ok(batch) => *slot = batch,
                Err(fault) => mark.fault = Some(fault),
            }
        }
        mark
    }

    /// Returns a batch up to which the log is known to be durable, or 0 if the mark is empty. Never decreases.
    pub fn durable_batch(&self) -> BatchNumber {
        self.stored_batches[0].max(self.stored_batches[1]).unwrap_or_default()
    }

    /// Returns why one of the file's two copies of the mark was ignored when read. The next writes replace that copy.
    pub fn fault(&self) -> Option<EndMarkFault> {
        self.fault
    }

    /// Returns [`Self::next_write`] if no write is in flight, and the last one began a [`Self::WRITE_INTERVAL`] ago.
    pub fn poll(&mut self, now: Time, end: BatchNumber) -> Option<EndMarkWrite> {
        if self.pending_write.is_some() || now < self.next_write_at {
            return None;
        }
        let write = self.next_write(end)?;
        self.next_write_at = now + Self::WRITE_INTERVAL;
        Some(write)
    }

    /// Returns the write that advances the stored batch number (the mark) to `end`, which is
    /// [`super::Log::durable_data_batch`]. There is none if the mark has reached `end` and both of its copies are
    /// valid: from then on the file needs no more disk space.
    pub fn next_write(&mut self, end: BatchNumber) -> Option<EndMarkWrite> {
        if end <= self.durable_batch() && !self.stored_batches.contains(&None) {
            return None;
        }
        let older = usize::from(self.stored_batches[1] < self.stored_batches[0]);
        // At shutdown an earlier write may still be in flight and complete last, so overwrite the mark's other copy.
        let slot = self.pending_write.map_or(older, |(busy, _)| 1 - busy);
        let batch = end.max(self.durable_batch());
        self.pending_write = Some((slot, batch));
        let offset = (slot * BLOCK) as u64;
        Some(EndMarkWrite { offset, bytes: encode_slot(&self.config, batch) })
    }

    /// Notes that the last write is durable.
    ///
    /// # Panics
    /// If no write is in flight.
    pub fn write_completed(&mut self) {
        let (slot, batch) = self.pending_write.take().expect("a write of the mark is in flight");
        self.stored_batches[slot] = Some(batch);
    }

    /// Records that the last write failed on a full disk. The next one overwrites the same copy of the mark.
    pub fn write_failed(&mut self) {
        self.pending_write = None;
    }
}

fn encode_slot(config: &LogConfig, batch: BatchNumber) -> Vec<u8> {
    let mut block = vec![0; BLOCK];
    put_at(&mut block, 0, MAGIC);
    put_at(&mut block, AT_VERSION, &VERSION.to_le_bytes());
    put_at(&mut block, AT_INCARNATION, &config.owner.incarnation.0.to_le_bytes());
    put_at(&mut block, AT_SEED, &config.core_seed().to_le_bytes());
    put_at(&mut block, AT_BATCH, &batch.0.to_le_bytes());
    let crc = crc32c(&block[AT_VERSION..SLOT_BYTES]);
    put_at(&mut block, AT_CRC, &crc.to_le_bytes());
    assert_eq!(decode_slot(config, &block), Ok(Some(batch)), "an end mark does not read back");
    block
}

/// Returns the batch number stored in one slot of the end mark file, or `None` if the slot was never written.
fn decode_slot(config: &LogConfig, block: &[u8]) -> Result<Option<BatchNumber>, EndMarkFault> {
    if block.iter().all(|&byte| byte == 0) {
        return Ok(None);
    }
    let bytes = block.get(..SLOT_BYTES).ok_or(EndMarkFault::Damaged)?;
    if !bytes.starts_with(MAGIC) || crc32c(&bytes[AT_VERSION..]) != u32_at(bytes, AT_CRC) {
        return Err(EndMarkFault::Damaged);
    }
    let version = u32_at(bytes, AT_VERSION);
    if version != VERSION {
        return Err(EndMarkFault::UnknownVersion(version));
    }
    let owner = (u64_at(bytes, AT_INCARNATION), u64_at(bytes, AT_SEED));
    if owner != (config.owner.incarnation.0, config.core_seed()) {
        return Err(EndMarkFault::ForeignLog);
    }
    Ok(Some(BatchNumber(u64_at(bytes, AT_BATCH))))
}

const MAGIC: &[u8; 8] = b"SUNSTEND";
const VERSION: u32 = 1;

const AT_CRC: usize = 8;
const AT_VERSION: usize = 12;
const AT_INCARNATION: usize = 16;
const AT_SEED: usize = 24;
const AT_BATCH: usize = 32;
/// The encoded size of one copy of the end mark. It fits one sector, which a disk writes atomically.
const SLOT_BYTES: usize = 40;
