//! Packed encodings (listpack, ziplist, …). Each decoder passes the elements to a callback, and returns `None` on
//! corruption.
//!
//! Redis 8.8 encodes a listpack string of exactly 16,378, 2,097,146 or 268,435,450 bytes differently from earlier
//! versions and Valkey. Both encodings are read. `DUMP` of a stream has the earlier one, unless the stream has entries
//! that `XNACK` has released.

use sunstar_base::decimal::Decimal;

use crate::output::{ByteSink, push_length};

pub(crate) type ElementVisitor<'a> = &'a mut dyn FnMut(&[u8]) -> Option<()>;
pub(crate) type DecodeFn = fn(&[u8], ElementVisitor<'_>) -> Option<()>;

const END_MARKER: &[u8] = &[0xFF];

/// Indicates that the length is in the next four bytes.
const LONG_LENGTH_TAG: u8 = 0xFE;

/// Passes a plain string (not a listpack or other packed encoding) to `take` as a single element.
pub(crate) fn decode_unpacked(bytes: &[u8], take: ElementVisitor<'_>) -> Option<()> {
    take(bytes)
}

/// Decodes an intset: a width, a count, and integers of that width.
pub(crate) fn decode_intset(mut bytes: &[u8], take: ElementVisitor<'_>) -> Option<()> {
    let (width, count) = (read_u32(&mut bytes)?, read_u32(&mut bytes)?);
    if !matches!(width, 2 | 4 | 8) || bytes.len() != width * count {
        return None;
    }
    (0..count).try_for_each(|_| visit_next_integer(&mut bytes, width, take))
}

/// Decodes a listpack: a size, a count, and entries that each end with their own size (the backlen).
pub(crate) fn decode_listpack(bytes: &[u8], take: ElementVisitor<'_>) -> Option<()> {
    decode_entries(bytes, take, |size, rest| {
        if size < 0x80 {
            return (usize::from(byte(rest)?) == size).then_some(());
        }
        let width = backlen_width(size, rest.first() == Some(&0x7F));
        rest.split_off(..width)?.iter().copied().eq(encode_backlen(size, width)).then_some(())
    })
}

/// Decodes a listpack without validating the entries' trailing sizes, as `RESTORE` does before cluster version 4.
pub(crate) fn decode_listpack_unchecked(bytes: &[u8], take: ElementVisitor<'_>) -> Option<()> {
    decode_entries(bytes, take, |size, rest| rest.split_off(..backlen_width(size, false)).map(drop))
}

/// Decodes a listpack's entries. `end_entry` consumes the trailing size (backlen) after each entry.
fn decode_entries(
    bytes: &[u8],
    take: ElementVisitor<'_>,
    end_entry: impl Fn(usize, &mut &[u8]) -> Option<()>,
) -> Option<()> {
    let bytes = &mut strip_header(bytes, 6)?;
    while *bytes != END_MARKER {
        let before = bytes.len();
        match byte(bytes)? {
            small @ ..0x80 => visit_number(small.into(), take)?,
            first @ 0x80..0xC0 => emit_string(usize::from(first & 0x3F), bytes, take)?,
            // A 13-bit signed integer.
            first @ 0xC0..0xE0 => {
                visit_number((i16::from_be_bytes([first, byte(bytes)?]) << 3 >> 3).into(), take)?;
            }
            first @ 0xE0..0xF0 => {
                emit_string(u16::from_be_bytes([first & 0x0F, byte(bytes)?]).into(), bytes, take)?;
            }
            0xF0 => emit_string(read_u32(bytes)?, bytes, take)?,
            first => {
                visit_next_integer(bytes, *[2, 3, 4, 8].get(usize::from(first - 0xF1))?, take)?;
            }
        }
        end_entry(before - bytes.len(), bytes)?;
    }
    Some(())
}

/// The listpack entry sizes at which the width of the trailing length field (backlen) depends on the Redis version. The
/// size just fits the field, but all versions except 8.8 still prepend a zero byte.
const BACKLEN_BOUNDARIES: [usize; 3] = [16_383, 2_097_151, 268_435_455];

/// Returns whether Redis 8.8 and other versions encode this string's listpack entry differently.
pub(crate) fn differs_by_redis_version(string: &[u8]) -> bool {
    BACKLEN_BOUNDARIES.contains(&(5 + string.len()))
}

/// Returns the width in bytes of a listpack entry's trailing size. `is_narrow` selects Redis 8.8's encoding.
fn backlen_width(size: usize, is_narrow: bool) -> usize {
    let passed = BACKLEN_BOUNDARIES.partition_point(|&it| it + usize::from(is_narrow) <= size);
    1 + usize::from(size >= 128) + passed
}

/// Encodes an entry's trailing size for reading backwards: 7 bits a byte, with a continuation bit in all but the first.
fn encode_backlen(size: usize, width: usize) -> impl Iterator<Item = u8> {
    let more = move |at| if at + 1 == width { 0 } else { 0x80 };
    (0..width).rev().map(move |at: usize| (size >> (7 * at)).to_le_bytes()[0] | more(at))
}

/// The listpack builder borrows strings of at least this length instead of copying them.
const ZERO_COPY_STRING_BYTES: usize = 1 << 10;

/// A listpack builder.
pub(crate) struct Listpack<'a> {
    encoded: Vec<u8>,
    /// The strings that are too long to copy into `encoded`, each with its offset in `encoded`.
    borrowed_long_strings: Vec<(usize, &'a [u8])>,
    /// The number of entries, saturating at `u16::MAX`.
    count: u16,
    is_for_redis_8_8: bool,
}

impl<'a> Listpack<'a> {
    pub(crate) const fn new(is_for_redis_8_8: bool) -> Self {
        Self { encoded: Vec::new(), borrowed_long_strings: Vec::new(), count: 0, is_for_redis_8_8 }
    }

    pub(crate) fn push_numbers(&mut self, numbers: &[u64]) {
        for number in numbers {
            let bytes = number.to_le_bytes();
            match number {
                ..0x80 => self.push(bytes[0], &[], &[]),
                0x80..0x80_0000 => self.push(0xF2, &bytes[..3], &[]),
                _ => self.push(0xF4, &bytes, &[]),
            }
        }
    }

    pub(crate) fn push_strings(&mut self, strings: impl Iterator<Item = &'a [u8]>) {
        for string in strings {
            let length = string.len().to_le_bytes();
            match string.len() {
                ..0x40 => self.push(0x80 | length[0], &[], string),
                _ => self.push(0xF0, &length[..4], string),
            }
        }
    }

    /// Writes the listpack as an RDB string.
    pub(crate) fn write(self, out: &mut impl ByteSink) {
        let long: usize = self.borrowed_long_strings.iter().map(|(_, string)| string.len()).sum();
        let (size, mut written) = (6 + self.encoded.len() + long + END_MARKER.len(), 0);
        push_length(out, size);
        out.put(&size.to_le_bytes()[..4]);
        out.put(&self.count.to_le_bytes());
        for (at, string) in self.borrowed_long_strings {
            out.put(&self.encoded[written..at]);
            out.put(string);
            written = at;
        }
        out.put(&self.encoded[written..]);
        out.put(END_MARKER);
    }

    fn push(&mut self, tag: u8, number: &[u8], string: &'a [u8]) {
        self.count = self.count.saturating_add(1);
        self.encoded.push(tag);
        self.encoded.extend_from_slice(number);
        if string.len() < ZERO_COPY_STRING_BYTES {
            self.encoded.extend_from_slice(string);
        } else {
            self.borrowed_long_strings.push((self.encoded.len(), string));
        }
        let size = 1 + number.len() + string.len();
        self.encoded.extend(encode_backlen(size, backlen_width(size, self.is_for_redis_8_8)));
    }
}

/// Decodes a ziplist: a size, an offset, a count, and entries that each begin with the previous entry's size.
pub(crate) fn decode_ziplist(bytes: &[u8], take: ElementVisitor<'_>) -> Option<()> {
    let bytes = &mut strip_header(bytes, 10)?;
    while *bytes != END_MARKER {
        read_length(bytes)?;
        match byte(bytes)? {
            short @ ..0x40 => emit_string(short.into(), bytes, take)?,
            first @ 0x40..0x80 => {
                emit_string(u16::from_be_bytes([first & 0x3F, byte(bytes)?]).into(), bytes, take)?;
            }
            0x80 => {
                let length = u32::from_be_bytes(bytes.split_off(..4)?.try_into().ok()?);
                emit_string(length as usize, bytes, take)?;
            }
            0xC0 => visit_next_integer(bytes, 2, take)?,
            0xD0 => visit_next_integer(bytes, 4, take)?,
            0xE0 => visit_next_integer(bytes, 8, take)?,
            0xF0 => visit_next_integer(bytes, 3, take)?,
            0xFE => visit_next_integer(bytes, 1, take)?,
            small @ 0xF1..0xFE => visit_number((small - 0xF1).into(), take)?,
            _ => return None,
        }
    }
    Some(())
}

/// Decodes a zipmap: a count, and fields whose values may be followed by unused bytes.
pub(crate) fn decode_zipmap(bytes: &[u8], take: ElementVisitor<'_>) -> Option<()> {
    let bytes = &mut bytes.get(1..)?;
    while *bytes != END_MARKER {
        emit_string(read_length(bytes)?, bytes, take)?;
        let (size, unused) = (read_length(bytes)?, byte(bytes)?);
        emit_string(size, bytes, take)?;
        bytes.split_off(..usize::from(unused))?;
    }
    Some(())
}

/// Returns the bytes after the header, if the total size at the start of the header is correct.
fn strip_header(bytes: &[u8], header: usize) -> Option<&[u8]> {
    bytes.get(header..).filter(|_| read_u32(&mut &*bytes) == Some(bytes.len()))
}

fn byte(bytes: &mut &[u8]) -> Option<u8> {
    bytes.split_off_first().copied()
}

fn read_u32(bytes: &mut &[u8]) -> Option<usize> {
    Some(u32::from_le_bytes(bytes.split_off(..4)?.try_into().ok()?) as usize)
}

fn read_length(bytes: &mut &[u8]) -> Option<usize> {
    match byte(bytes)? {
        LONG_LENGTH_TAG => read_u32(bytes),
        short => Some(short.into()),
    }
}

fn emit_string(length: usize, bytes: &mut &[u8], take: ElementVisitor<'_>) -> Option<()> {
    take(bytes.split_off(..length)?)
}

/// Reads a signed little-endian integer of `width` bytes, and passes it to `take` as decimal text.
fn visit_next_integer(bytes: &mut &[u8], width: usize, take: ElementVisitor<'_>) -> Option<()> {
    let mut wide = [0; 8];
    wide[8 - width..].copy_from_slice(bytes.split_off(..width)?);
    visit_number(i64::from_le_bytes(wide) >> (64 - 8 * width), take)
}

fn visit_number(number: i64, take: ElementVisitor<'_>) -> Option<()> {
    take(Decimal::new(number).as_slice())
}
