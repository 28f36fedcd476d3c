//! Writes a snapshot, key by key.

use std::io::{self, Read, Seek, Write};

use crate::groups::{WITH_ACTIVITY, WITH_RELEASES};
use crate::output::{Output, push_length, push_string};
use crate::{CRC, Collection, Digest, Element, Outline, StreamState, code, fields};

/// Writes version 9, which Redis 5 and later and every Valkey load. It buffers its output.
pub struct Writer<W> {
    out: Buffered<W>,
    database: u8,
    is_for_redis_8_8: bool,
    is_for_valkey: bool,
    /// The header that the keys so far need, if that is not the one which was written.
    later_header: Option<&'static [u8; 9]>,
}

const BUFFER_BYTES: usize = 256 << 10;

impl<W: Write> Writer<W> {
    /// Begins a snapshot, in database 0.
    pub fn new(sink: W) -> Self {
        let buffer = [&b"REDIS0009"[..], &[code::DATABASE, 0]].concat();
        Self {
            out: Buffered { sink, digest: CRC.digest(), buffer, result: Ok(()) },
            database: 0,
            is_for_redis_8_8: false,
            is_for_valkey: false,
            later_header: None,
        }
    }

    /// Begins a snapshot with these libraries of functions. If there are any, it has version 10, which takes Redis 7.
    pub fn with_libraries<'a>(sink: W, codes: impl IntoIterator<Item = &'a [u8]>) -> Self {
        let (mut writer, mut start) = (Self::new(sink), Vec::new());
        for code in codes {
            start.push(code::FUNCTIONS);
            push_string(&mut start, code);
        }
        if !start.is_empty() {
            writer.out.buffer = [&b"REDIS0010"[..], &start, &[code::DATABASE, 0]].concat();
        }
        writer
    }

    /// Chooses who can read [disputed](Element::is_disputed) streams: Redis 8.8 or, by default, all others.
    #[must_use]
    pub fn for_redis_8_8(self, is_for_redis_8_8: bool) -> Self {
        Self { is_for_redis_8_8, ..self }
    }

    /// Chooses who can read fields that expire: Valkey 9 or, by default, Redis 7.4 and later.
    #[must_use]
    pub fn for_valkey(self, is_for_valkey: bool) -> Self {
        Self { is_for_valkey, ..self }
    }

    /// Puts the keys that follow into this database. Redis accepts any order.
    pub fn select(&mut self, database: u8) {
        if std::mem::replace(&mut self.database, database) != database {
            self.out.put(&[code::DATABASE]);
            push_length(&mut self.out, database.into());
        }
    }

    /// Adds a string, with its expiry in milliseconds since the Unix epoch. Redis refuses a file that repeats a key.
    ///
    /// # Errors
    /// If the sink fails.
    pub fn string(&mut self, key: &[u8], value: &[u8], expiry_ms: Option<i64>) -> io::Result<()> {
        self.begin_record(code::STRING, key, expiry_ms);
        push_string(&mut self.out, value);
        self.out.check()
    }

    /// Begins a string of `length` bytes, all of which must follow by [`Self::string_bytes`].
    pub fn begin_string(&mut self, key: &[u8], length: usize, expiry_ms: Option<i64>) {
        self.begin_record(code::STRING, key, expiry_ms);
        push_length(&mut self.out, length);
    }

    /// Adds the next bytes of the string that was begun.
    ///
    /// # Errors
    /// If the sink fails.
    pub fn string_bytes(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.out.put(bytes);
        self.out.check()
    }

    /// Adds a collection, with its expiry. If it has consumer groups or deadlines, end with [`Self::finish_file`].
    ///
    /// # Errors
    /// If the sink fails.
    pub fn collection(
        &mut self,
        key: &[u8],
        value: &Collection,
        expiry_ms: Option<i64>,
    ) -> io::Result<()> {
        let (outline, state) = (value.outline(), value.stream_state());
        let mut open = self.begin_collection(key, &outline, state, expiry_ms);
        open.add(value.run())?;
        open.end(state)
    }

    /// Begins a collection that is not in memory as a whole. `state` is that of a stream, and empty otherwise.
    pub fn begin_collection<'a>(
        &'a mut self,
        key: &[u8],
        outline: &'a Outline,
        state: &StreamState,
        expiry_ms: Option<i64>,
    ) -> OpenCollection<'a, W> {
        let (code, header) = match outline.code(state) {
            fields::OF_REDIS if self.is_for_valkey => (fields::OF_VALKEY, Some(b"VALKEY080")),
            fields::OF_REDIS => (fields::OF_REDIS, Some(b"REDIS0012")),
            // A stream's counters alone are not worth a file that older servers refuse.
            _ if state.groups.is_empty() => (outline.kind() as u8, None),
            WITH_RELEASES if self.is_for_redis_8_8 => (WITH_RELEASES, Some(b"REDIS0014")),
            _ => (WITH_ACTIVITY, Some(b"REDIS0011")),
        };
        self.later_header = self.later_header.max(header);
        self.begin_record(code, key, expiry_ms);
        outline.write_start(code, &mut self.out);
        OpenCollection { writer: self, outline, code }
    }

    fn begin_record(&mut self, kind: u8, key: &[u8], expiry_ms: Option<i64>) {
        if let Some(expiry_ms) = expiry_ms {
            self.out.put(&[code::EXPIRY_MS]);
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
        self.out.drain(&[code::END]);
        let Buffered { mut sink, digest, result, .. } = self.out;
        result?;
        sink.write_all(&digest.finalize().to_le_bytes())?;
        Ok(sink)
    }
}

impl<W: Read + Write + Seek> Writer<W> {
    /// As [`Self::finish`], but first raises the version in the header if a key has needed that. So a file gets the oldest
    /// version that can hold it, without a look at all keys beforehand.
    ///
    /// # Errors
    /// If the sink fails.
    pub fn finish_file(mut self) -> io::Result<W> {
        if let Some(header) = self.later_header {
            self.out.drain(&[]);
            self.out.check()?;
            let Buffered { sink, digest, buffer, .. } = &mut self.out;
            sink.rewind()?;
            sink.write_all(header)?;
            *digest = CRC.digest();
            digest.update(header);
            while (&mut *sink).take(BUFFER_BYTES as u64).read_to_end(buffer)? > 0 {
                digest.update(buffer);
                buffer.clear();
            }
        }
        self.finish()
    }
}

/// A collection whose elements are being written.
pub struct OpenCollection<'a, W> {
    writer: &'a mut Writer<W>,
    outline: &'a Outline,
    code: u8,
}

impl<W: Write> OpenCollection<'_, W> {
    /// Adds the next of the runs that the outline was given.
    ///
    /// # Errors
    /// If the sink fails.
    pub fn add<'e>(&mut self, run: impl Iterator<Item = Element<'e>>) -> io::Result<()> {
        let Writer { out, is_for_redis_8_8, .. } = &mut *self.writer;
        self.outline.write_run(self.code, run, out, *is_for_redis_8_8);
        out.check()
    }

    /// Follows the last run.
    ///
    /// # Errors
    /// If the sink fails.
    pub fn end(self, state: &StreamState) -> io::Result<()> {
        self.outline.write_end(self.code, state, &mut self.writer.out);
        self.writer.out.check()
    }
}

/// The sink behind its buffer.
struct Buffered<W> {
    sink: W,
    /// The checksum of the bytes that have left `buffer`.
    digest: Digest,
    buffer: Vec<u8>,
    /// The first failure since the last `check`. Nothing is written after it.
    result: io::Result<()>,
}

impl<W: Write> Buffered<W> {
    fn check(&mut self) -> io::Result<()> {
        std::mem::replace(&mut self.result, Ok(()))
    }

    /// Writes the buffer, and then `more`.
    fn drain(&mut self, more: &[u8]) {
        for bytes in [&self.buffer[..], more] {
            self.digest.update(bytes);
            if self.result.is_ok() {
                self.result = self.sink.write_all(bytes);
            }
        }
        self.buffer.clear();
    }
}

impl<W: Write> Output for Buffered<W> {
    fn buffer(&mut self) -> &mut Vec<u8> {
        if self.buffer.len() >= BUFFER_BYTES {
            self.drain(&[]);
        }
        &mut self.buffer
    }

    fn put(&mut self, bytes: &[u8]) {
        if bytes.len() < BUFFER_BYTES {
            self.buffer().extend_from_slice(bytes);
        } else {
            self.drain(bytes);
        }
    }
}
