//! Writes a snapshot, key by key.
//!
//! A file has version 9, or 10 with function libraries, 11 with consumer groups, and 12 with fields that expire.

use std::io::{self, Read, Seek, Write};

use crate::expiring_hash::{REDIS_HASH_TYPE, VALKEY_HASH_TYPE};
use crate::output::{ByteSink, push_length, push_string};
use crate::stream_state::{STREAM_V3, STREAM_V5};
use crate::{Collection, CollectionSummary, Crc64Digest, Element, StreamState, code, new_digest};

/// A buffered writer of RDB version 9, which Redis 5 and later and every Valkey can load.
pub struct Writer<W> {
    out: BufferedSink<W>,
    /// The selected database; `None` if that is not known.
    database: Option<u8>,
    is_for_redis_8_8: bool,
    is_for_valkey: bool,
    /// The header of a newer RDB version, if the keys written so far require one.
    required_version_header: Option<&'static [u8; 9]>,
}

/// What a file must know of a fragment besides its bytes.
#[derive(Clone, Copy, Debug)]
pub struct FragmentEnd {
    required_version_header: Option<&'static [u8; 9]>,
}

const BUFFER_BYTES: usize = 256 << 10;

impl<W: Write> Writer<W> {
    /// Begins a snapshot, in database 0.
    pub fn new(sink: W) -> Self {
        let buffer = [&b"REDIS0009"[..], &[code::OP_SELECT_DB, 0]].concat();
        Self {
            out: BufferedSink { sink, running_crc: new_digest(), buffer, write_result: Ok(()) },
            database: Some(0),
            is_for_redis_8_8: false,
            is_for_valkey: false,
            required_version_header: None,
        }
    }

    /// Begins a *fragment*: keys without a header, which another writer [appends](Self::append_raw_bytes) to its file.
    /// The first key needs [`Self::select_database`].
    pub fn fragment(sink: W) -> Self {
        let mut writer = Self { database: None, ..Self::new(sink) };
        writer.out.buffer.clear();
        writer
    }

    /// Ends a fragment.
    ///
    /// # Errors
    /// If the sink fails.
    pub fn finish_fragment(mut self) -> io::Result<FragmentEnd> {
        self.out.flush_with(&[]);
        self.out.take_result()?;
        Ok(FragmentEnd { required_version_header: self.required_version_header })
    }

    /// Notes what the fragment that was just appended needs of the file.
    pub fn end_fragment(&mut self, end: FragmentEnd) {
        self.required_version_header =
            self.required_version_header.max(end.required_version_header);
        self.database = None;
    }

    /// Begins an RDB file with these function libraries. Having any makes it RDB version 10, which requires Redis 7.
    pub fn with_libraries<'a>(sink: W, codes: impl IntoIterator<Item = &'a [u8]>) -> Self {
        let (mut writer, mut start) = (Self::new(sink), Vec::new());
        for code in codes {
            start.push(code::OP_FUNCTIONS);
            push_string(&mut start, code);
        }
        if !start.is_empty() {
            writer.out.buffer = [&b"REDIS0010"[..], &start, &[code::OP_SELECT_DB, 0]].concat();
        }
        writer
    }

    /// Encodes [version-dependent](Element::differs_by_redis_version) streams for Redis 8.8 or, by default, for all other
    /// versions.
    #[must_use]
    pub fn for_redis_8_8(self, is_for_redis_8_8: bool) -> Self {
        Self { is_for_redis_8_8, ..self }
    }

    /// Selects the encoding of expiring hash fields: Valkey 9's or, by default, that of Redis 7.4 and later.
    #[must_use]
    pub fn for_valkey(self, is_for_valkey: bool) -> Self {
        Self { is_for_valkey, ..self }
    }

    /// Selects the database for the keys that follow. Redis accepts databases in any order.
    pub fn select_database(&mut self, database: u8) {
        if self.database.replace(database) != Some(database) {
            self.out.put(&[code::OP_SELECT_DB]);
            push_length(&mut self.out, database.into());
        }
    }

    /// Adds a string, with its expiry in milliseconds since the Unix epoch. Redis refuses a file that repeats a key.
    ///
    /// # Errors
    /// If the sink fails.
    pub fn write_string(
        &mut self,
        key: &[u8],
        value: &[u8],
        expiry_ms: Option<i64>,
    ) -> io::Result<()> {
        self.begin_record(code::TYPE_STRING, key, expiry_ms);
        push_string(&mut self.out, value);
        self.out.take_result()
    }

    /// Begins a string of `length` bytes, which the caller must then supply through [`Self::append_raw_bytes`].
    pub fn begin_string(&mut self, key: &[u8], length: usize, expiry_ms: Option<i64>) {
        self.begin_record(code::TYPE_STRING, key, expiry_ms);
        push_length(&mut self.out, length);
    }

    /// Appends the next bytes of the string that [`Self::begin_string`] has begun, or of a fragment, whose last must be
    /// followed by [`Self::end_fragment`].
    ///
    /// # Errors
    /// If the sink fails.
    pub fn append_raw_bytes(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.out.put(bytes);
        self.out.take_result()
    }

    /// Adds a collection, with its expiry. If it has consumer groups or deadlines, end with [`Self::finish_file`].
    ///
    /// # Errors
    /// If the sink fails.
    pub fn write_collection(
        &mut self,
        key: &[u8],
        value: &Collection,
        expiry_ms: Option<i64>,
    ) -> io::Result<()> {
        let (outline, state) = (value.summary(), value.stream_state());
        let mut open = self.begin_collection(key, &outline, state, expiry_ms);
        open.write_elements(value.elements_with_expiries())?;
        open.end(state)
    }

    /// Begins a collection that is written in chunks. `state` must be empty unless the collection is a stream.
    pub fn begin_collection<'a>(
        &'a mut self,
        key: &[u8],
        summary: &'a CollectionSummary,
        state: &StreamState,
        expiry_ms: Option<i64>,
    ) -> CollectionWriter<'a, W> {
        let (type_code, header) = match summary.type_code(state) {
            REDIS_HASH_TYPE if self.is_for_valkey => (VALKEY_HASH_TYPE, Some(b"VALKEY080")),
            REDIS_HASH_TYPE => (REDIS_HASH_TYPE, Some(b"REDIS0012")),
            // Without consumer groups, omit a stream's counters, so that older servers can still load the file.
            _ if state.groups.is_empty() => (summary.kind() as u8, None),
            STREAM_V5 if self.is_for_redis_8_8 => (STREAM_V5, Some(b"REDIS0014")),
            _ => (STREAM_V3, Some(b"REDIS0011")),
        };
        self.required_version_header = self.required_version_header.max(header);
        self.begin_record(type_code, key, expiry_ms);
        summary.write_start(type_code, &mut self.out);
        CollectionWriter { writer: self, summary, type_code }
    }

    fn begin_record(&mut self, kind: u8, key: &[u8], expiry_ms: Option<i64>) {
        if let Some(expiry_ms) = expiry_ms {
            self.out.put(&[code::OP_EXPIRY_MS]);
            self.out.put(&expiry_ms.to_le_bytes());
        }
        self.out.put(&[kind]);
        push_string(&mut self.out, key);
    }

    /// Ends the snapshot and returns the sink.
    ///
    /// # Errors
    /// If the sink fails.
    pub fn finish(mut self) -> io::Result<W> {
        self.out.flush_with(&[code::OP_EOF]);
        let BufferedSink { mut sink, running_crc, write_result, .. } = self.out;
        write_result?;
        sink.write_all(&running_crc.finalize().to_le_bytes())?;
        Ok(sink)
    }
}

impl<W: Read + Write + Seek> Writer<W> {
    /// Like [`Self::finish`], but first raises the header's version if a key requires it. A file thus gets the oldest
    /// possible version without a prior pass over all keys.
    ///
    /// # Errors
    /// If the sink fails.
    pub fn finish_file(mut self) -> io::Result<W> {
        if let Some(header) = self.required_version_header {
            self.out.flush_with(&[]);
            self.out.take_result()?;
            let BufferedSink { sink, running_crc, buffer, .. } = &mut self.out;
            sink.rewind()?;
            sink.write_all(header)?;
            *running_crc = new_digest();
            running_crc.update(header);
            while (&mut *sink).take(BUFFER_BYTES as u64).read_to_end(buffer)? > 0 {
                running_crc.update(buffer);
                buffer.clear();
            }
        }
        self.finish()
    }
}

/// A collection whose elements are being written.
pub struct CollectionWriter<'a, W> {
    writer: &'a mut Writer<W>,
    summary: &'a CollectionSummary,
    type_code: u8,
}

impl<W: Write> CollectionWriter<'_, W> {
    /// Writes the next chunk of elements. The chunks must match those passed to `CollectionSummary::add_elements`.
    ///
    /// # Errors
    /// If the sink fails.
    pub fn write_elements<'e>(&mut self, run: impl Iterator<Item = Element<'e>>) -> io::Result<()> {
        let Writer { out, is_for_redis_8_8, .. } = &mut *self.writer;
        self.summary.write_chunk(self.type_code, run, out, *is_for_redis_8_8);
        out.take_result()
    }

    /// Finishes the collection after its last chunk.
    ///
    /// # Errors
    /// If the sink fails.
    pub fn end(self, state: &StreamState) -> io::Result<()> {
        self.summary.write_end(self.type_code, state, &mut self.writer.out);
        self.writer.out.take_result()
    }
}

/// A buffered sink that computes the checksum of its output.
struct BufferedSink<W> {
    sink: W,
    /// The checksum of the bytes flushed so far.
    running_crc: Crc64Digest,
    buffer: Vec<u8>,
    /// The first error since the last `take_result`. Nothing is written after an error.
    write_result: io::Result<()>,
}

impl<W: Write> BufferedSink<W> {
    fn take_result(&mut self) -> io::Result<()> {
        std::mem::replace(&mut self.write_result, Ok(()))
    }

    /// Writes the buffered bytes and then `more` to the sink, and updates the checksum.
    fn flush_with(&mut self, more: &[u8]) {
        for bytes in [&self.buffer[..], more] {
            self.running_crc.update(bytes);
            if self.write_result.is_ok() {
                self.write_result = self.sink.write_all(bytes);
            }
        }
        self.buffer.clear();
    }
}

impl<W: Write> ByteSink for BufferedSink<W> {
    fn buffer(&mut self) -> &mut Vec<u8> {
        if self.buffer.len() >= BUFFER_BYTES {
            self.flush_with(&[]);
        }
        &mut self.buffer
    }

    fn put(&mut self, bytes: &[u8]) {
        if bytes.len() < BUFFER_BYTES {
            self.buffer().extend_from_slice(bytes);
        } else {
            self.flush_with(bytes);
        }
    }
}
