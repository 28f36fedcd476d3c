//! The end mark: a second place that says how far a log was durable.
//!
//! A batch says that those before it were durable, but nothing in a log speaks for its last batches. If a disk loses
//! them all, the log seems to have ended earlier, and its replicas would vote as if they had never acknowledged more.
//! So a small file beside the segments holds the number of a durable batch, and a log that ends before it is damaged.
//!
//! ```text
//!   log    ──801──802──803──804──805──806──────────────   acknowledged when durable
//!   mark      └▶ slot 0: 801      └▶ slot 1: 805  └▶ slot 0: 806      nothing waits for these
//! ```
//!
//! The mark is only a lower bound. One that is old, missing or damaged therefore accuses no sound log, and a program
//! that knows nothing of it may write the log in between. The byte table is in `schema/log.md`.

use sunstar_base::checksum::crc32c;
use sunstar_base::{Micros, Time};

use super::field::{put, u32_at, u64_at};
use super::{BLOCK, BatchNumber, LogConfig};

/// What a log's end mark holds, and what to write to it next.
///
/// *At a start*: [`Self::read`], then [`super::Recovery::with_mark`]. *In service*: [`Self::poll`] at each tick, and
/// [`Self::written`] or [`Self::failed`] after each write. *At a stop*: [`Self::next_write`].
#[derive(Clone, Debug)]
pub struct EndMark {
    config: LogConfig,
    /// The batch in each of the file's two slots; `None` for a slot that is not valid.
    slots: [Option<BatchNumber>; 2],
    /// Why a slot that is not blank was ignored when the file was read.
    fault: Option<EndMarkFault>,
    /// The slot and the batch of the write in flight.
    writing: Option<(usize, BatchNumber)>,
    /// The earliest time of the next write; advanced by `poll`.
    due: Time,
}

/// A write to the end mark's file, to perform durably.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndMarkWrite {
    /// The offset in the file; a multiple of [`BLOCK`].
    pub offset: u64,
    /// One block.
    pub bytes: Vec<u8>,
}

/// Why a slot of an end mark is ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EndMarkFault {
    /// The slot's length, magic or checksum is wrong.
    #[error("a slot of the log's end mark is damaged")]
    Damaged,
    /// The slot has this unknown format version.
    #[error("a slot of the log's end mark has the unknown format version {0}")]
    Version(u32),
    /// The slot was written for another log.
    #[error("a slot of the log's end mark belongs to another log")]
    Stranger,
}

impl EndMark {
    /// The name of the mark's file, in the directory of the log's segments.
    pub const FILE: &str = "log-end";

    /// The length of the mark's file.
    pub const BYTES: u64 = 2 * BLOCK as u64;

    /// The least time between two writes. A batch is marked within a second if a write takes less than this.
    pub const PERIOD: Micros = Micros::from_millis(400);

    /// Reads the mark of the log with this configuration. `file` is empty if there is none.
    pub fn read(config: LogConfig, file: &[u8]) -> Self {
        let mut mark = Self { config, slots: [None; 2], fault: None, writing: None, due: Time(0) };
        for (slot, block) in mark.slots.iter_mut().zip(file.chunks(BLOCK)) {
            match decode(&config, block) {
                Ok(batch) => *slot = batch,
                Err(fault) => mark.fault = Some(fault),
            }
        }
        mark
    }

    /// The batch up to which the log was durable, at least; 0 if the mark says nothing. Never falls.
    pub fn batch(&self) -> BatchNumber {
        self.slots[0].max(self.slots[1]).unwrap_or_default()
    }

    /// Why a slot was ignored when the file was read. The next writes replace such a slot.
    pub fn fault(&self) -> Option<EndMarkFault> {
        self.fault
    }

    /// Returns [`Self::next_write`] if no write is in flight, and the last one began a [`Self::PERIOD`] ago.
    pub fn poll(&mut self, now: Time, end: BatchNumber) -> Option<EndMarkWrite> {
        if self.writing.is_some() || now < self.due {
            return None;
        }
        let write = self.next_write(end)?;
        self.due = now + Self::PERIOD;
        Some(write)
    }

    /// Returns the write that raises the mark to `end`, which is [`super::Log::durable_end`]. There is none if the mark
    /// has come that far and both slots are valid: from then on the file needs no more room.
    pub fn next_write(&mut self, end: BatchNumber) -> Option<EndMarkWrite> {
        if end <= self.batch() && !self.slots.contains(&None) {
            return None;
        }
        let older = usize::from(self.slots[1] < self.slots[0]);
        // A write that is still in flight at a stop could land after this one.
        let slot = self.writing.map_or(older, |(busy, _)| 1 - busy);
        let batch = end.max(self.batch());
        self.writing = Some((slot, batch));
        Some(EndMarkWrite { offset: (slot * BLOCK) as u64, bytes: encode(&self.config, batch) })
    }

    /// Notes that the last write is durable.
    ///
    /// # Panics
    /// If no write is in flight.
    pub fn written(&mut self) {
        let (slot, batch) = self.writing.take().expect("a write of the mark is in flight");
        self.slots[slot] = Some(batch);
    }

    /// Notes that the last write found the disk full. The next one goes to the same slot.
    pub fn failed(&mut self) {
        self.writing = None;
    }
}

fn encode(config: &LogConfig, batch: BatchNumber) -> Vec<u8> {
    let mut block = vec![0; BLOCK];
    put(&mut block, 0, MAGIC);
    put(&mut block, AT_VERSION, &VERSION.to_le_bytes());
    put(&mut block, AT_INCARNATION, &config.identity.incarnation.0.to_le_bytes());
    put(&mut block, AT_SEED, &config.seed_of_core().to_le_bytes());
    put(&mut block, AT_BATCH, &batch.0.to_le_bytes());
    let crc = crc32c(&block[AT_VERSION..SLOT_BYTES]);
    put(&mut block, AT_CRC, &crc.to_le_bytes());
    assert_eq!(decode(config, &block), Ok(Some(batch)), "an end mark does not read back");
    block
}

/// Returns the batch in a slot; `None` if the slot was never written.
fn decode(config: &LogConfig, block: &[u8]) -> Result<Option<BatchNumber>, EndMarkFault> {
    if block.iter().all(|&byte| byte == 0) {
        return Ok(None);
    }
    let bytes = block.get(..SLOT_BYTES).ok_or(EndMarkFault::Damaged)?;
    if !bytes.starts_with(MAGIC) || crc32c(&bytes[AT_VERSION..]) != u32_at(bytes, AT_CRC) {
        return Err(EndMarkFault::Damaged);
    }
    let version = u32_at(bytes, AT_VERSION);
    if version != VERSION {
        return Err(EndMarkFault::Version(version));
    }
    let owner = (u64_at(bytes, AT_INCARNATION), u64_at(bytes, AT_SEED));
    if owner != (config.identity.incarnation.0, config.seed_of_core()) {
        return Err(EndMarkFault::Stranger);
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
/// The bytes of a block that count. They lie in one sector, which a disk writes whole or not at all.
const SLOT_BYTES: usize = 40;
