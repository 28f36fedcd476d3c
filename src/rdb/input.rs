//! Lengths and strings, of which everything else is made.

use std::io::Read;

use sunstar_base::Rules;
use sunstar_base::decimal::Decimal;
use sunstar_base::limits::{LONG_VALUE_MAX, VALUE_MAX};
use sunstar_meter::{self as meter, STEP_BYTES};

use crate::packed::{self, Unpack};
use crate::{CRC, Digest, Error};

/// A source of bytes, with the count and checksum of those read. It never reads ahead.
pub(crate) struct Input<R> {
    source: R,
    digest: Digest,
    pub(crate) position: u64,
    /// Bytes of a string or an element, at most.
    pub(crate) text_max: usize,
    /// How its listpacks are read.
    pub(crate) listpack: Unpack,
    /// A type that this cluster version lacks is skipped.
    pub(crate) rules: Rules,
}

/// LZF turns three bytes into 264 at best.
const EXPANSION_MAX: usize = 88;

/// How a string is stored.
enum Encoding {
    Plain(u64),
    Integer(i64),
    Compressed { stored: u64, length: u64 },
}

impl<R: Read> Input<R> {
    pub(crate) fn new(source: R) -> Self {
        Self {
            source,
            digest: CRC.digest(),
            position: 0,
            text_max: LONG_VALUE_MAX,
            listpack: packed::listpack,
            rules: Rules::NEWEST,
        }
    }

    pub(crate) fn checksum(&self) -> u64 {
        self.digest.clone().finalize()
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        let mut bytes = [0; N];
        self.fill(&mut bytes)?;
        Ok(bytes)
    }

    pub(crate) fn byte(&mut self) -> Result<u8, Error> {
        self.array().map(|[byte]| byte)
    }

    pub(crate) fn length(&mut self) -> Result<u64, Error> {
        let first = self.byte()?;
        self.length_from(first)
    }

    /// Reads a string. One of more than `text_max` bytes is skipped, and is `None`.
    pub(crate) fn string(&mut self) -> Result<Option<Vec<u8>>, Error> {
        self.string_within(self.text_max)
    }

    /// Bytes of a packed encoding, at most: `usual`, or room for the longest element.
    pub(crate) fn packed_max(&self, usual: usize) -> usize {
        usual.max(self.text_max + VALUE_MAX)
    }

    /// The text of a score in the oldest encoding of sorted sets.
    pub(crate) fn decimal(&mut self) -> Result<Vec<u8>, Error> {
        match self.byte()? {
            253 => Ok(b"nan".into()),
            254 => Ok(b"inf".into()),
            255 => Ok(b"-inf".into()),
            digits => self.bytes(digits.into()),
        }
    }

    pub(crate) fn string_within(&mut self, limit: usize) -> Result<Option<Vec<u8>>, Error> {
        match self.encoding()? {
            Encoding::Integer(number) => Ok(Some(Decimal::new(number).as_slice().to_vec())),
            Encoding::Plain(length) => match within(length, limit) {
                Some(length) => self.bytes(length).map(Some),
                None => self.skip(length).map(|()| None),
            },
            Encoding::Compressed { stored, length } => match within(length, limit) {
                Some(length) => self.decompress(stored, length).map(Some),
                None => self.skip(stored).map(|()| None),
            },
        }
    }

    pub(crate) fn skip(&mut self, mut count: u64) -> Result<(), Error> {
        let mut buffer = [0; 512];
        while count > 0 {
            let step = within(count, buffer.len()).unwrap_or(buffer.len());
            self.fill(&mut buffer[..step])?;
            count -= step as u64;
        }
        Ok(())
    }

    pub(crate) fn skip_string(&mut self) -> Result<(), Error> {
        match self.encoding()? {
            Encoding::Integer(_) => Ok(()),
            Encoding::Plain(stored) | Encoding::Compressed { stored, .. } => self.skip(stored),
        }
    }

    fn encoding(&mut self) -> Result<Encoding, Error> {
        Ok(match self.byte()? {
            0xC0 => Encoding::Integer(i8::from_le_bytes(self.array()?).into()),
            0xC1 => Encoding::Integer(i16::from_le_bytes(self.array()?).into()),
            0xC2 => Encoding::Integer(i32::from_le_bytes(self.array()?).into()),
            0xC3 => Encoding::Compressed { stored: self.length()?, length: self.length()? },
            first => Encoding::Plain(self.length_from(first)?),
        })
    }

    fn length_from(&mut self, first: u8) -> Result<u64, Error> {
        match first {
            0..0x40 => Ok(first.into()),
            0x40..0x80 => Ok(u16::from_be_bytes([first & 0x3F, self.byte()?]).into()),
            0x80 => Ok(u32::from_be_bytes(self.array()?).into()),
            0x81 => Ok(u64::from_be_bytes(self.array()?)),
            _ => Err(Error::Invalid("length")),
        }
    }

    fn decompress(&mut self, stored: u64, length: usize) -> Result<Vec<u8>, Error> {
        const INVALID: Error = Error::Invalid("compressed string");
        // At worst, LZF spends a control byte on each literal.
        let stored = self.bytes(within(stored, 2 * length).ok_or(INVALID)?)?;
        if length > stored.len().saturating_mul(EXPANSION_MAX) {
            return Err(INVALID);
        }
        meter::charge(length.min(VALUE_MAX + length / 4) as u64);
        lzf_rust::decompress_into_vec(&stored, length).map_err(|_| INVALID)
    }

    fn bytes(&mut self, count: usize) -> Result<Vec<u8>, Error> {
        let mut bytes = vec![0; count.min(VALUE_MAX)];
        self.fill(&mut bytes)?;
        // A damaged length takes no more memory than the bytes that are there, or twice that.
        while let (start, left @ 1..) = (bytes.len(), count - bytes.len()) {
            if start == bytes.capacity() {
                bytes.reserve_exact(left.min(start));
            }
            bytes.resize(bytes.capacity().min(start + left.min(STEP_BYTES)), 0);
            self.read(&mut bytes[start..], 8)?;
        }
        Ok(bytes)
    }

    /// The price covers taking short strings apart, too.
    fn fill(&mut self, bytes: &mut [u8]) -> Result<(), Error> {
        self.read(bytes, 2)
    }

    fn read(&mut self, bytes: &mut [u8], bytes_per_instruction: u64) -> Result<(), Error> {
        self.source.read_exact(bytes)?;
        meter::charge(4 + bytes.len() as u64 / bytes_per_instruction);
        self.digest.update(bytes);
        self.position += bytes.len() as u64;
        Ok(())
    }
}

fn within(length: u64, limit: usize) -> Option<usize> {
    usize::try_from(length).ok().filter(|&length| length <= limit)
}
