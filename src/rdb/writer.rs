//! Writes a snapshot, key by key.

use std::io::{self, Read, Seek, Write};

use sunstar_base::decimal;

use crate::groups::{WITH_ACTIVITY, WITH_RELEASES};
use crate::{CRC, Collection, Digest, code, fields};

/// Writes version 9, which Redis 5 and later and every Valkey load. It buffers its output.
pub struct Writer<W> {
    sink: W,
    /// Of the bytes that have left `buffer`.
    digest: Digest,
    buffer: Vec<u8>,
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
            sink,
            digest: CRC.digest(),
            buffer,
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
            writer.buffer = [&b"REDIS0010"[..], &start, &[code::DATABASE, 0]].concat();
        }
        writer
    }

    /// Chooses who can read [disputed](Collection::is_disputed) streams: Redis 8.8 or, by default, all others.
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
            self.buffer.push(code::DATABASE);
            push_length(&mut self.buffer, database.into());
        }
    }

    /// Adds a string, with its expiry in milliseconds since the Unix epoch. Redis refuses a file that repeats a key.
    ///
    /// # Errors
    /// If the sink fails.
    pub fn string(&mut self, key: &[u8], value: &[u8], expiry_ms: Option<i64>) -> io::Result<()> {
        self.record((code::STRING, key), expiry_ms, |out| push_string(out, value))
    }

    /// Adds a collection in the same way. If it has consumer groups or deadlines, end with [`Self::finish_file`].
    ///
    /// # Errors
    /// If the sink fails.
    pub fn collection(
        &mut self,
        key: &[u8],
        value: &Collection,
        expiry_ms: Option<i64>,
    ) -> io::Result<()> {
        let is_for_redis_8_8 = self.is_for_redis_8_8;
        let (code, header) = match value.code() {
            fields::OF_REDIS if self.is_for_valkey => (fields::OF_VALKEY, Some(b"VALKEY080")),
            fields::OF_REDIS => (fields::OF_REDIS, Some(b"REDIS0012")),
            // A stream's counters alone are not worth a file that older servers refuse.
            _ if value.stream_state().groups.is_empty() => (value.kind() as u8, None),
            WITH_RELEASES if is_for_redis_8_8 => (WITH_RELEASES, Some(b"REDIS0014")),
            _ => (WITH_ACTIVITY, Some(b"REDIS0011")),
        };
        self.later_header = self.later_header.max(header);
        self.record((code, key), expiry_ms, |out| value.write(code, out, is_for_redis_8_8))
    }

    fn record(
        &mut self,
        (kind, key): (u8, &[u8]),
        expiry_ms: Option<i64>,
        write_value: impl FnOnce(&mut Vec<u8>),
    ) -> io::Result<()> {
        if let Some(expiry_ms) = expiry_ms {
            self.buffer.push(code::EXPIRY_MS);
            self.buffer.extend(expiry_ms.to_le_bytes());
        }
        self.buffer.push(kind);
        push_string(&mut self.buffer, key);
        write_value(&mut self.buffer);
        if self.buffer.len() < BUFFER_BYTES { Ok(()) } else { self.drain() }
    }

    /// Ends the snapshot and returns the sink.
    ///
    /// # Errors
    /// If the sink fails.
    pub fn finish(mut self) -> io::Result<W> {
        self.buffer.push(code::END);
        self.drain()?;
        self.sink.write_all(&self.digest.finalize().to_le_bytes())?;
        Ok(self.sink)
    }

    fn drain(&mut self) -> io::Result<()> {
        self.digest.update(&self.buffer);
        self.sink.write_all(&self.buffer)?;
        self.buffer.clear();
        Ok(())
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
            self.drain()?;
            self.sink.rewind()?;
            self.sink.write_all(header)?;
            self.digest = CRC.digest();
            self.digest.update(header);
            while (&mut self.sink).take(BUFFER_BYTES as u64).read_to_end(&mut self.buffer)? > 0 {
                self.digest.update(&self.buffer);
                self.buffer.clear();
            }
        }
        self.finish()
    }
}

/// Encodes as Redis does with `rdbcompression no`. Sessions remember the replies to `DUMP`, so these bytes are
/// replicated state and must not depend on a compressor's version.
pub(crate) fn push_string(out: &mut Vec<u8>, text: &[u8]) {
    if let Some(number) = decimal::read(text).and_then(|number| i32::try_from(number).ok()) {
        let (tag, width) = match number {
            -0x80..0x80 => (0xC0, 1),
            _ if i16::try_from(number).is_ok() => (0xC1, 2),
            _ => (0xC2, 4),
        };
        out.push(tag);
        out.extend(&number.to_le_bytes()[..width]);
        return;
    }
    push_length(out, text.len());
    sunstar_meter::extend(out, text);
}

pub(crate) fn push_length(out: &mut Vec<u8>, length: usize) {
    push_number(out, length as u64);
}

pub(crate) fn push_number(out: &mut Vec<u8>, number: u64) {
    let Ok(length) = u32::try_from(number) else {
        return out.extend([0x81].into_iter().chain(number.to_be_bytes()));
    };
    match length.to_be_bytes() {
        [0, 0, 0, low @ ..0x40] => out.push(low),
        [0, 0, high @ ..0x40, low] => out.extend([0x40 | high, low]),
        bytes => out.extend([0x80].into_iter().chain(bytes)),
    }
}
