//! Reads RDB lengths and strings, the primitives of the format.

use std::io::{BufRead, ErrorKind};
use std::ops::{Range, RangeInclusive};

use sunstar_base::ReplayRules;
use sunstar_base::decimal::Decimal;
use sunstar_base::limits::{LONG_VALUE_MAX, VALUE_MAX};
use sunstar_meter::{self as meter, BYTES_BETWEEN_YIELD_CHECKS};

use self::StringEncoding::{Compressed, Integer, Plain};
use crate::output::{push_length, push_length_u64};
use crate::packed::{self, DecodeFn};
use crate::{Crc64Digest, Error, new_digest};

/// A byte source that tracks the count and checksum of the bytes read. It never consumes more than it has read.
pub(crate) struct Input<R> {
    source: R,
    /// The part of the source's buffer that is not read yet. What precedes it is consumed later, all at once, because
    /// the checksum is fast only over long runs.
    unread: Range<usize>,
    /// `None` for a payload, whose checksum is verified beforehand.
    running_crc: Option<Box<Crc64Digest>>,
    pub(crate) position: u64,
    pub(crate) string_bytes_max: usize,
    pub(crate) listpack_decoder: DecodeFn,
    /// The behaviours enabled by the cluster version. Values of a type that this version lacks are skipped.
    pub(crate) rules: ReplayRules,
    /// Whether a small packed collection is read as a [`Value::Dump`](crate::Value::Dump).
    pub(crate) keeps_packed: bool,
}

/// The maximum LZF expansion ratio: three bytes decompress to at most 264.
const LZF_EXPANSION_MAX: usize = 88;

/// The first byte of a compressed string.
const LZF_TAG: u8 = 0xC3;

/// That tag and two lengths.
const ENCODING_BYTES_MAX: usize = 1 + 2 * 9;

/// What the first bytes of a string say about the rest.
#[derive(Clone, Copy)]
pub(crate) enum StringEncoding {
    Plain(u64),
    Integer(i64),
    Compressed { stored_len: u64, original_len: u64 },
}

#[expect(
    clippy::inline_always,
    reason = "most strings are short, and returning each step's result in memory takes longer than reading them"
)]
impl<R: BufRead> Input<R> {
    pub(crate) fn of_file(source: R) -> Self {
        Self { running_crc: Some(Box::new(new_digest())), ..Self::new(source) }
    }

    pub(crate) fn new(source: R) -> Self {
        Self {
            source,
            unread: 0..0,
            running_crc: None,
            position: 0,
            string_bytes_max: LONG_VALUE_MAX,
            listpack_decoder: packed::decode_listpack,
            rules: ReplayRules::NEWEST,
            keeps_packed: false,
        }
    }

    /// Consumes what was read, and returns the checksum of all of it.
    pub(crate) fn checksum(&mut self) -> Result<u64, Error> {
        self.consume()?;
        Ok(self.running_crc.as_ref().map_or(0, |crc| crc.finalize()))
    }

    /// Makes the source go on behind the last byte that was read.
    pub(crate) fn consume(&mut self) -> Result<(), Error> {
        let count = std::mem::take(&mut self.unread).start;
        if count > 0 {
            if let Some(crc) = &mut self.running_crc {
                crc.update(&self.source.fill_buf()?[..count]);
            }
            self.source.consume(count);
        }
        Ok(())
    }

    #[inline(always)]
    pub(crate) fn read_array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        let mut bytes = [0; N];
        self.read_exact(&mut bytes)?;
        Ok(bytes)
    }

    #[inline(always)]
    pub(crate) fn read_byte(&mut self) -> Result<u8, Error> {
        self.read_array().map(|[byte]| byte)
    }

    #[inline(always)]
    pub(crate) fn read_len(&mut self) -> Result<u64, Error> {
        let first = self.read_byte()?;
        self.decode_length(first)
    }

    /// Reads a string. Skips it and returns `None` if it exceeds `string_bytes_max` bytes.
    #[inline(always)]
    pub(crate) fn read_string(&mut self) -> Result<Option<Vec<u8>>, Error> {
        self.read_string_up_to(self.string_bytes_max)
    }

    /// Returns the size limit of a packed encoding: `default` bytes, or more if the longest element needs it.
    pub(crate) fn packed_bytes_max(&self, default: usize) -> usize {
        default.max(self.string_bytes_max + VALUE_MAX)
    }

    /// Reads a score stored as text, as in the oldest sorted set encoding.
    pub(crate) fn read_score_text(&mut self) -> Result<Vec<u8>, Error> {
        match self.read_byte()? {
            253 => Ok(b"nan".into()),
            254 => Ok(b"inf".into()),
            255 => Ok(b"-inf".into()),
            digits => {
                let mut text = Vec::new();
                self.read_bytes(digits.into(), &mut text).map(|()| text)
            }
        }
    }

    #[inline(always)]
    pub(crate) fn read_string_up_to(&mut self, limit: usize) -> Result<Option<Vec<u8>>, Error> {
        let mut string = Vec::new();
        let encoding = self.read_encoding()?;
        Ok(self.read_body_into(encoding, limit, &mut string)?.then_some(string))
    }

    /// Replaces the content of `string` with the string whose `encoding` was just read. Skips that and returns false if it
    /// exceeds `limit` bytes.
    #[inline(always)]
    pub(crate) fn read_body_into(
        &mut self,
        encoding: StringEncoding,
        limit: usize,
        string: &mut Vec<u8>,
    ) -> Result<bool, Error> {
        match encoding {
            Integer(number) => Decimal::new(number).as_slice().clone_into(string),
            Plain(length) => match checked_length(length, limit) {
                Some(length) => self.read_bytes(length, string)?,
                None => return self.skip(length).map(|()| false),
            },
            Compressed { stored_len, original_len: length } => {
                match checked_length(length, limit) {
                    Some(length) => *string = self.decompress(stored_len, length, string)?,
                    None => return self.skip(stored_len).map(|()| false),
                }
            }
        }
        Ok(true)
    }

    pub(crate) fn skip(&mut self, mut count: u64) -> Result<(), Error> {
        let mut buffer = [0; 512];
        while count > 0 {
            let step = checked_length(count, buffer.len()).unwrap_or(buffer.len());
            self.read_exact(&mut buffer[..step])?;
            count -= step as u64;
        }
        Ok(())
    }

    pub(crate) fn skip_string(&mut self) -> Result<(), Error> {
        let encoding = self.read_encoding()?;
        self.skip_body(encoding)
    }

    pub(crate) fn skip_body(&mut self, encoding: StringEncoding) -> Result<(), Error> {
        match encoding {
            Integer(_) => Ok(()),
            Plain(stored_len) | Compressed { stored_len, .. } => self.skip(stored_len),
        }
    }

    /// Returns `head` and then the string whose `encoding` was just read, as it is stored, with room for `spare` bytes more.
    /// Reads nothing and returns `None` unless it has one of the `lengths` both stored and decoded.
    pub(crate) fn copy_stored(
        &mut self,
        head: &[u8],
        encoding: StringEncoding,
        lengths: RangeInclusive<usize>,
        spare: usize,
    ) -> Result<Option<Vec<u8>>, Error> {
        let fitting = |length| usize::try_from(length).ok().filter(|it| lengths.contains(it));
        let (stored, original) = match encoding {
            Plain(length) => (fitting(length), None),
            Compressed { stored_len, original_len } => {
                (fitting(original_len).and(fitting(stored_len)), Some(original_len))
            }
            Integer(_) => (None, None),
        };
        let Some(stored) = stored else { return Ok(None) };
        let mut copy = Vec::with_capacity(head.len() + ENCODING_BYTES_MAX + stored + spare);
        copy.extend_from_slice(head);
        copy.extend(original.map(|_| LZF_TAG));
        push_length(&mut copy, stored);
        if let Some(original) = original {
            push_length_u64(&mut copy, original);
        }
        let start = copy.len();
        copy.resize(start + stored, 0);
        self.read_exact(&mut copy[start..]).map(|()| Some(copy))
    }

    #[inline(always)]
    pub(crate) fn read_encoding(&mut self) -> Result<StringEncoding, Error> {
        Ok(match self.read_byte()? {
            0xC0 => Integer(i8::from_le_bytes(self.read_array()?).into()),
            0xC1 => Integer(i16::from_le_bytes(self.read_array()?).into()),
            0xC2 => Integer(i32::from_le_bytes(self.read_array()?).into()),
            LZF_TAG => Compressed { stored_len: self.read_len()?, original_len: self.read_len()? },
            first => Plain(self.decode_length(first)?),
        })
    }

    #[inline(always)]
    fn decode_length(&mut self, first: u8) -> Result<u64, Error> {
        match first {
            0..0x40 => Ok(first.into()),
            0x40..0x80 => Ok(u16::from_be_bytes([first & 0x3F, self.read_byte()?]).into()),
            0x80 => Ok(u32::from_be_bytes(self.read_array()?).into()),
            0x81 => Ok(u64::from_be_bytes(self.read_array()?)),
            _ => Err(Error::Invalid("length")),
        }
    }

    fn decompress(
        &mut self,
        stored_len: u64,
        length: usize,
        stored: &mut Vec<u8>,
    ) -> Result<Vec<u8>, Error> {
        const INVALID_LZF: Error = Error::Invalid("compressed string");
        // Limit the input to twice the output, because at worst LZF adds one control byte per literal byte.
        self.read_bytes(checked_length(stored_len, 2 * length).ok_or(INVALID_LZF)?, stored)?;
        if length > stored.len().saturating_mul(LZF_EXPANSION_MAX) {
            return Err(INVALID_LZF);
        }
        meter::charge(length.min(VALUE_MAX + length / 4) as u64);
        lzf_rust::decompress_into_vec(stored, length).map_err(|_| INVALID_LZF)
    }

    fn read_bytes(&mut self, count: usize, bytes: &mut Vec<u8>) -> Result<(), Error> {
        bytes.resize(count.min(VALUE_MAX), 0);
        self.read_exact(bytes)?;
        // Grow gradually, so that a corrupt length allocates at most twice the bytes that the input really has.
        while let (start, left @ 1..) = (bytes.len(), count - bytes.len()) {
            if start == bytes.capacity() {
                bytes.reserve_exact(left.min(start));
            }
            bytes.resize(start + left.min(BYTES_BETWEEN_YIELD_CHECKS), 0);
            self.read_metered(&mut bytes[start..], 8)?;
        }
        Ok(())
    }

    /// Reads exactly `bytes.len()` bytes, and charges the command's CPU budget for reading and parsing short strings.
    #[inline(always)]
    fn read_exact(&mut self, bytes: &mut [u8]) -> Result<(), Error> {
        self.read_metered(bytes, 2)
    }

    #[inline(always)]
    fn read_metered(&mut self, bytes: &mut [u8], bytes_per_instruction: u64) -> Result<(), Error> {
        let end = self.unread.start + bytes.len();
        if end < self.unread.end {
            bytes.copy_from_slice(&self.source.fill_buf()?[self.unread.start..end]);
            self.unread.start = end;
        } else {
            self.read_from_next_buffer(bytes)?;
        }
        meter::charge(4 + bytes.len() as u64 / bytes_per_instruction);
        self.position += bytes.len() as u64;
        Ok(())
    }

    #[inline(never)]
    fn read_from_next_buffer(&mut self, bytes: &mut [u8]) -> Result<(), Error> {
        self.consume()?;
        let buffer = match self.source.fill_buf() {
            Err(error) if error.kind() == ErrorKind::Interrupted => &[],
            buffer => buffer?,
        };
        if let Some(first) = buffer.get(..bytes.len()) {
            bytes.copy_from_slice(first);
            self.unread = bytes.len()..buffer.len();
            return Ok(());
        }
        self.source.read_exact(bytes)?;
        if let Some(crc) = &mut self.running_crc {
            crc.update(bytes);
        }
        Ok(())
    }
}

fn checked_length(length: u64, limit: usize) -> Option<usize> {
    usize::try_from(length).ok().filter(|&length| length <= limit)
}
