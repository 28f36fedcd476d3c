//! The encodings that hold many strings in one. Each function passes them on, and returns `None` at any damage.

use sunstar_base::decimal::Decimal;

use crate::output::{Output, push_length};

pub(crate) type Take<'a> = &'a mut dyn FnMut(&[u8]) -> Option<()>;
pub(crate) type Unpack = fn(&[u8], Take<'_>) -> Option<()>;

const END: &[u8] = &[0xFF];

/// Stands for a length in the next four bytes.
const LONG: u8 = 0xFE;

/// A string that stands for itself.
pub(crate) fn plain(bytes: &[u8], take: Take<'_>) -> Option<()> {
    take(bytes)
}

/// A width, a count, and integers of that width.
pub(crate) fn intset(mut bytes: &[u8], take: Take<'_>) -> Option<()> {
    let (width, count) = (word(&mut bytes)?, word(&mut bytes)?);
    if !matches!(width, 2 | 4 | 8) || bytes.len() != width * count {
        return None;
    }
    (0..count).try_for_each(|_| integer(&mut bytes, width, take))
}

/// A size, a count, and entries that each end with their own size.
pub(crate) fn listpack(bytes: &[u8], take: Take<'_>) -> Option<()> {
    entries(bytes, take, |size, rest| {
        let width = width_of(size, rest.first() == Some(&0x7F));
        rest.split_off(..width)?.iter().copied().eq(repeated(size, width)).then_some(())
    })
}

/// The same as `RESTORE` reads it before cluster version 4: the repeated sizes are skipped unread.
pub(crate) fn unchecked_listpack(bytes: &[u8], take: Take<'_>) -> Option<()> {
    entries(bytes, take, |size, rest| rest.split_off(..width_of(size, false)).map(drop))
}

/// `end_entry` takes the repeated size of an entry from the bytes after it.
fn entries(
    bytes: &[u8],
    take: Take<'_>,
    end_entry: impl Fn(usize, &mut &[u8]) -> Option<()>,
) -> Option<()> {
    let bytes = &mut after_header(bytes, 6)?;
    while *bytes != END {
        let before = bytes.len();
        match byte(bytes)? {
            small @ ..0x80 => number(small.into(), take)?,
            first @ 0x80..0xC0 => string(usize::from(first & 0x3F), bytes, take)?,
            // Thirteen bits with a sign.
            first @ 0xC0..0xE0 => {
                number((i16::from_be_bytes([first, byte(bytes)?]) << 3 >> 3).into(), take)?;
            }
            first @ 0xE0..0xF0 => {
                string(u16::from_be_bytes([first & 0x0F, byte(bytes)?]).into(), bytes, take)?;
            }
            0xF0 => string(word(bytes)?, bytes, take)?,
            first => integer(bytes, *[2, 3, 4, 8].get(usize::from(first - 0xF1))?, take)?,
        }
        end_entry(before - bytes.len(), bytes)?;
    }
    Some(())
}

/// Sizes that fill their bytes exactly. Redis 8.8 repeats them in those; other versions put a zero in front.
const BOUNDARIES: [usize; 3] = [16_383, 2_097_151, 268_435_455];

/// Whether Redis 8.8 and other versions differ on the listpack entry of this string.
pub(crate) fn is_disputed(string: &[u8]) -> bool {
    BOUNDARIES.contains(&(5 + string.len()))
}

/// Bytes in which a listpack's entry repeats its size. `is_narrow`: as Redis 8.8 does.
fn width_of(size: usize, is_narrow: bool) -> usize {
    let passed = BOUNDARIES.partition_point(|&it| it + usize::from(is_narrow) <= size);
    1 + usize::from(size >= 128) + passed
}

/// Seven bits a byte, to be read backwards: all bytes but the first say that more come.
fn repeated(size: usize, width: usize) -> impl Iterator<Item = u8> {
    let more = move |at| if at + 1 == width { 0 } else { 0x80 };
    (0..width).rev().map(move |at: usize| (size >> (7 * at)).to_le_bytes()[0] | more(at))
}

/// A listpack that is being written borrows strings from this length on.
const COPIED_MAX: usize = 1 << 10;

/// A listpack that is being written.
pub(crate) struct Listpack<'a> {
    entries: Vec<u8>,
    /// The strings that are too long to be copied there, each with its place in `entries`.
    long: Vec<(usize, &'a [u8])>,
    /// The highest count stands for any higher one.
    count: u16,
    is_for_redis_8_8: bool,
}

impl<'a> Listpack<'a> {
    pub(crate) const fn new(is_for_redis_8_8: bool) -> Self {
        Self { entries: Vec::new(), long: Vec::new(), count: 0, is_for_redis_8_8 }
    }

    pub(crate) fn numbers(&mut self, numbers: &[u64]) {
        for number in numbers {
            let bytes = number.to_le_bytes();
            match number {
                ..0x80 => self.push(bytes[0], &[], &[]),
                0x80..0x80_0000 => self.push(0xF2, &bytes[..3], &[]),
                _ => self.push(0xF4, &bytes, &[]),
            }
        }
    }

    pub(crate) fn strings(&mut self, strings: impl Iterator<Item = &'a [u8]>) {
        for string in strings {
            let length = string.len().to_le_bytes();
            match string.len() {
                ..0x40 => self.push(0x80 | length[0], &[], string),
                _ => self.push(0xF0, &length[..4], string),
            }
        }
    }

    /// Writes it as a string.
    pub(crate) fn write(self, out: &mut impl Output) {
        let long: usize = self.long.iter().map(|(_, string)| string.len()).sum();
        let (size, mut written) = (6 + self.entries.len() + long + END.len(), 0);
        push_length(out, size);
        out.put(&size.to_le_bytes()[..4]);
        out.put(&self.count.to_le_bytes());
        for (at, string) in self.long {
            out.put(&self.entries[written..at]);
            out.put(string);
            written = at;
        }
        out.put(&self.entries[written..]);
        out.put(END);
    }

    fn push(&mut self, tag: u8, number: &[u8], string: &'a [u8]) {
        self.count = self.count.saturating_add(1);
        self.entries.push(tag);
        self.entries.extend_from_slice(number);
        if string.len() < COPIED_MAX {
            self.entries.extend_from_slice(string);
        } else {
            self.long.push((self.entries.len(), string));
        }
        let size = 1 + number.len() + string.len();
        self.entries.extend(repeated(size, width_of(size, self.is_for_redis_8_8)));
    }
}

/// A size, an offset, a count, and entries that each begin with the size of the one before.
pub(crate) fn ziplist(bytes: &[u8], take: Take<'_>) -> Option<()> {
    let bytes = &mut after_header(bytes, 10)?;
    while *bytes != END {
        length(bytes)?;
        match byte(bytes)? {
            short @ ..0x40 => string(short.into(), bytes, take)?,
            first @ 0x40..0x80 => {
                string(u16::from_be_bytes([first & 0x3F, byte(bytes)?]).into(), bytes, take)?;
            }
            0x80 => string(
                u32::from_be_bytes(bytes.split_off(..4)?.try_into().ok()?) as usize,
                bytes,
                take,
            )?,
            0xC0 => integer(bytes, 2, take)?,
            0xD0 => integer(bytes, 4, take)?,
            0xE0 => integer(bytes, 8, take)?,
            0xF0 => integer(bytes, 3, take)?,
            0xFE => integer(bytes, 1, take)?,
            small @ 0xF1..0xFE => number((small - 0xF1).into(), take)?,
            _ => return None,
        }
    }
    Some(())
}

/// A count, and fields whose values may be followed by unused bytes.
pub(crate) fn zipmap(bytes: &[u8], take: Take<'_>) -> Option<()> {
    let bytes = &mut bytes.get(1..)?;
    while *bytes != END {
        string(length(bytes)?, bytes, take)?;
        let (size, unused) = (length(bytes)?, byte(bytes)?);
        string(size, bytes, take)?;
        bytes.split_off(..usize::from(unused))?;
    }
    Some(())
}

/// The header begins with the size of the whole.
fn after_header(bytes: &[u8], header: usize) -> Option<&[u8]> {
    bytes.get(header..).filter(|_| word(&mut &*bytes) == Some(bytes.len()))
}

fn byte(bytes: &mut &[u8]) -> Option<u8> {
    bytes.split_off_first().copied()
}

fn word(bytes: &mut &[u8]) -> Option<usize> {
    Some(u32::from_le_bytes(bytes.split_off(..4)?.try_into().ok()?) as usize)
}

fn length(bytes: &mut &[u8]) -> Option<usize> {
    match byte(bytes)? {
        LONG => word(bytes),
        short => Some(short.into()),
    }
}

fn string(length: usize, bytes: &mut &[u8], take: Take<'_>) -> Option<()> {
    take(bytes.split_off(..length)?)
}

/// A signed little-endian integer of `width` bytes.
fn integer(bytes: &mut &[u8], width: usize, take: Take<'_>) -> Option<()> {
    let mut wide = [0; 8];
    wide[8 - width..].copy_from_slice(bytes.split_off(..width)?);
    number(i64::from_le_bytes(wide) >> (64 - 8 * width), take)
}

fn number(number: i64, take: Take<'_>) -> Option<()> {
    take(Decimal::new(number).as_slice())
}
