//! Writes the slots of a spool to an RDB file. Several threads encode them, and the calling one writes.
//!
//! The encoders take turns, each for whole slots that fill at least a chunk. So the file does not depend on timing, and an encoder can be only a bounded
//! number of bytes ahead, however large a slot is.

use std::cell::Cell;
use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;

use sunstar_backup::RestorePoint;
use sunstar_base::{Slot, SlotSet};
use sunstar_cli::failure::Failure;
use sunstar_rdb::{FragmentEnd, Writer};

use super::passes::KeyTotals;
use super::progress::{ProgressPrinter, log};
use super::spool::{BUCKET_COUNT, SpoolFile, check_room, with_tmpdir_hint};

const CHUNK_BYTES_MAX: usize = 512 << 10;

/// How many chunks an encoder may be ahead for each other encoder, whose turns it must outlast.
const CHUNKS_AHEAD_PER_ENCODER: usize = 6;

/// Compatibility options that determine which servers can load the RDB file.
#[derive(Clone, Copy)]
pub(super) struct RdbDialect {
    pub(super) includes_functions: bool,
    pub(super) is_for_redis_8_8: bool,
    pub(super) is_for_valkey: bool,
}

pub(super) struct RdbOutput<'a> {
    pub(super) file: &'a File,
    pub(super) dialect: RdbDialect,
    /// The free bytes that the file leaves on its volume.
    pub(super) reserved_bytes: u64,
    pub(super) encoder_count: usize,
}

/// What an encoder sends.
enum Encoded {
    Chunk(Vec<u8>),
    TurnEnd(FragmentEnd, TurnSummary),
    Failed(Failure),
}

#[derive(Default)]
struct TurnSummary {
    slot_count: u16,
    totals: KeyTotals,
    /// The key of a stream whose encoding depends on the version of Redis.
    versioned_stream: Option<Vec<u8>>,
}

impl RdbOutput<'_> {
    pub(super) fn write(
        &self,
        mut spool: SpoolFile,
        point: &RestorePoint,
        unwritable: impl Fn(io::Error) -> Failure,
    ) -> Result<KeyTotals, Failure> {
        spool.flush()?;
        let (spool, mut writer) = (&spool, self.begin_file(&spool)?);
        let totals = thread::scope(|scope| {
            let start = |number| {
                let (sender, receiver) =
                    sync_channel(CHUNKS_AHEAD_PER_ENCODER * self.encoder_count);
                let encode = move || {
                    if let Err(failure) = self.encode(number, spool, point, &sender) {
                        // Nobody listens if the writer has failed first.
                        _ = sender.send(Encoded::Failed(failure));
                    }
                };
                let builder = thread::Builder::new().name("export-encode".to_owned());
                let failure = |error| Failure::general(format!("cannot start a thread: {error}"));
                builder.spawn_scoped(scope, encode).map(|_| receiver).map_err(failure)
            };
            let encoders = (0..self.encoder_count).map(start).collect::<Result<_, _>>()?;
            self.append_slots(encoders, &mut writer, &unwritable)
        })?;
        writer.finish_file().map_err(unwritable)?;
        Ok(totals)
    }

    /// Writes the header, whose version depends on the function libraries. The first slot has those.
    fn begin_file(&self, spool: &SpoolFile) -> Result<Writer<&File>, Failure> {
        let (mut writer, mut first_slot) = (Writer::new(self.file), SlotSet::new());
        if self.dialect.includes_functions {
            first_slot.insert(Slot::default());
        }
        spool.stream_buckets(0..1, &first_slot, &mut |content| {
            writer = Writer::with_libraries(self.file, content.internal_records().libraries());
            Ok(())
        })?;
        Ok(writer)
    }

    /// Encodes the share of the encoder with this `number`.
    fn encode(
        &self,
        number: usize,
        spool: &SpoolFile,
        point: &RestorePoint,
        sender: &SyncSender<Encoded>,
    ) -> Result<(), Failure> {
        let has_chunk = Cell::new(false);
        let begin_turn = || {
            let writer = Writer::fragment(ChunkSender { sender, has_chunk: &has_chunk })
                .for_redis_8_8(self.dialect.is_for_redis_8_8)
                .for_valkey(self.dialect.is_for_valkey);
            (writer, TurnSummary::default())
        };
        let end_turn = |(writer, summary): (Writer<ChunkSender<'_>>, _)| {
            let end = with_tmpdir_hint(writer.finish_fragment())?;
            has_chunk.set(false);
            sender.send(Encoded::TurnEnd(end, summary)).map_err(Failure::general)
        };
        let (buckets, mut turn) =
            ((number..BUCKET_COUNT).step_by(self.encoder_count), begin_turn());
        spool.stream_buckets(buckets, &SlotSet::full(), &mut |content| {
            let (writer, summary) = &mut turn;
            let ahead_ms = point.wall_clock_offsets.get(content.slot());
            with_tmpdir_hint(content.write_rdb(writer, ahead_ms, |key| {
                summary.versioned_stream.get_or_insert_with(|| key.to_vec());
            }))?;
            summary.slot_count += 1;
            summary.totals.add(&KeyTotals::of(content));
            if has_chunk.get() {
                end_turn(std::mem::replace(&mut turn, begin_turn()))
            } else {
                Ok(())
            }
        })?;
        end_turn(turn)
    }

    fn append_slots(
        &self,
        mut encoders: VecDeque<Receiver<Encoded>>,
        writer: &mut Writer<&File>,
        unwritable: &impl Fn(io::Error) -> Failure,
    ) -> Result<KeyTotals, Failure> {
        let (mut totals, mut ticker) = (KeyTotals::default(), ProgressPrinter::new());
        let (mut slots_done, mut needs_warning) = (0, !self.dialect.is_for_redis_8_8);
        while let Some(encoder) = encoders.front() {
            match encoder.recv() {
                Ok(Encoded::Chunk(bytes)) => {
                    writer.append_raw_bytes(&bytes).map_err(unwritable)?;
                }
                Ok(Encoded::TurnEnd(end, turn)) => {
                    check_room(self.file, self.reserved_bytes, 0)?;
                    writer.end_fragment(end);
                    if let Some(key) = turn.versioned_stream
                        && std::mem::take(&mut needs_warning)
                    {
                        log(&format!(
                            "warning: Redis 8.8 cannot load this file, because of the stream \"{}\": for that version, add --for-redis-8.8",
                            key.escape_ascii()
                        ));
                    }
                    totals.add(&turn.totals);
                    slots_done += turn.slot_count;
                    ticker.print_slots("exporting", slots_done, totals.key_count);
                    encoders.rotate_left(1);
                }
                Ok(Encoded::Failed(failure)) => return Err(failure),
                Err(_) => _ = encoders.pop_front(),
            }
        }
        Ok(totals)
    }
}

/// Passes a fragment's bytes to the thread that writes the file.
struct ChunkSender<'a> {
    sender: &'a SyncSender<Encoded>,
    /// Whether any were passed in this turn.
    has_chunk: &'a Cell<bool>,
}

impl Write for ChunkSender<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let chunk = &bytes[..bytes.len().min(CHUNK_BYTES_MAX)];
        self.has_chunk.set(true);
        self.sender.send(Encoded::Chunk(chunk.to_vec())).map_err(|_| ErrorKind::BrokenPipe)?;
        Ok(chunk.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
