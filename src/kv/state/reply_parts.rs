//! Stores a long reply as a list of segments, which avoids reallocating one large buffer and copying long strings.

use std::ops::Range;

use sunstar_meter as meter;
use sunstar_store::encoding::content_hash;
use sunstar_store::string::{LongString, StrRef};

/// A long reply, stored as a sequence of byte segments.
#[derive(Default)]
pub(crate) struct ReplyParts {
    /// The reply's non-empty segments, each with its starting offset.
    parts: Vec<(usize, ReplyPart)>,
    len: usize,
    /// The total size of the segments that reference stored strings instead of copying them.
    shared_bytes: usize,
}

enum ReplyPart {
    Owned(Vec<u8>),
    SharedSlice(LongString, Range<usize>),
}

impl ReplyPart {
    /// Returns the string that backs this reply segment, and the segment's range in it.
    fn string_and_range(&self) -> (StrRef<'_>, Range<usize>) {
        match self {
            Self::Owned(bytes) => (StrRef::Short(bytes), 0..bytes.len()),
            Self::SharedSlice(string, range) => (StrRef::Long(string), range.clone()),
        }
    }
}

impl ReplyParts {
    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    /// Returns the number of bytes that were copied into the reply rather than shared.
    pub(crate) const fn copied_bytes(&self) -> usize {
        self.len - self.shared_bytes
    }

    /// Returns the memory that holds the copied bytes. Buffers grow ahead of their content, so it can be twice as much.
    pub(crate) fn allocated_bytes(&self) -> usize {
        let capacities = self.parts.iter().map(|(_, part)| match part {
            ReplyPart::Owned(bytes) => bytes.capacity(),
            ReplyPart::SharedSlice(..) => 0,
        });
        capacities.sum()
    }

    pub(crate) fn push(&mut self, bytes: Vec<u8>) {
        self.push_part(ReplyPart::Owned(bytes));
    }

    pub(crate) fn push_shared(&mut self, string: &LongString, range: Range<usize>) {
        self.shared_bytes += range.len();
        self.push_part(ReplyPart::SharedSlice(string.clone(), range));
    }

    pub(crate) fn append(&mut self, other: Self) {
        self.shared_bytes += other.shared_bytes;
        other.parts.into_iter().for_each(|(_, part)| self.push_part(part));
    }

    fn push_part(&mut self, part: ReplyPart) {
        let length = part.string_and_range().1.len();
        if length > 0 {
            self.parts.push((self.len, part));
            self.len += length;
        }
    }

    pub(crate) fn truncate(&mut self, length: usize) {
        while self.len > length
            && let Some((start, part)) = self.parts.pop()
        {
            let kept = length.saturating_sub(start);
            self.len = start;
            match part {
                ReplyPart::Owned(mut bytes) => {
                    bytes.truncate(kept);
                    self.push(bytes);
                }
                ReplyPart::SharedSlice(string, range) => {
                    self.shared_bytes -= range.len();
                    self.push_shared(&string, range.start..range.start + kept);
                }
            }
        }
    }

    /// Iterates over the bytes in `range`, clamped to the reply's length.
    pub(crate) fn slices(&self, range: Range<usize>) -> impl Iterator<Item = &[u8]> {
        let first =
            self.parts.partition_point(|(start, _)| *start <= range.start).saturating_sub(1);
        let parts = self.parts[first..].iter().take_while(move |(start, _)| *start < range.end);
        parts.flat_map(move |(start, part)| {
            let (text, part_range) = part.string_and_range();
            let to_offset =
                |at: usize| part_range.start + at.saturating_sub(*start).min(part_range.len());
            text.slices(to_offset(range.start)..to_offset(range.end))
        })
    }

    /// Returns the reply as a sequence of non-empty strings. A whole value of at least `shared_bytes_min` is one of them,
    /// and shares its blocks. All between two of those is copied into one string, and each part is freed once it is copied.
    pub(crate) fn into_strings(self, shared_bytes_min: usize) -> Vec<LongString> {
        let (mut strings, mut copy) = (Vec::new(), LongString::new());
        for (_, part) in self.parts {
            match part.string_and_range() {
                (StrRef::Long(value), range)
                    if range.len() >= value.len().max(shared_bytes_min) =>
                {
                    strings.extend([std::mem::take(&mut copy), value.clone()]);
                }
                (text, range) => text.slices(range).for_each(|block| copy.append(block)),
            }
        }
        strings.push(copy);
        strings.retain(|string| !string.is_empty());
        strings
    }

    /// Returns a hash of the reply. Equal hashes are taken to mean equal bytes.
    pub(crate) fn content_hash(&self) -> [u64; 2] {
        let mut hash = [0, self.len as u64];
        for (_, part) in &self.parts {
            hash[0] = match part {
                ReplyPart::Owned(bytes) => {
                    meter::tick(bytes.len() as u64 / 32);
                    content_hash::of_bytes(hash[0], bytes)
                }
                ReplyPart::SharedSlice(string, Range { start, end }) => {
                    content_hash::of_words(hash[0], &[string.hash(), *start as u64, *end as u64])
                }
            };
        }
        hash
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reply_parts_match_a_plain_vector() {
        let mut rng = fastrand::Rng::with_seed(3);
        let bytes: Vec<u8> = (0..40_000).map(|_| rng.u8(..)).collect();
        let (string, mut parts, mut model) =
            (LongString::from_bytes(&bytes), ReplyParts::default(), Vec::new());
        let range_in = |rng: &mut fastrand::Rng, length: usize| {
            let start = rng.usize(..=length);
            start..rng.usize(start..=length)
        };
        for step in 0..500 {
            let range = range_in(&mut rng, bytes.len());
            match rng.u8(..5) {
                0 => {
                    model.truncate(rng.usize(..=model.len()));
                    parts.truncate(model.len());
                }
                choice => {
                    model.extend_from_slice(&bytes[range.clone()]);
                    if choice < 3 {
                        parts.push(bytes[range].to_vec());
                    } else {
                        parts.push_shared(&string, range);
                    }
                }
            }
            let range = range_in(&mut rng, model.len());
            assert_eq!(parts.len(), model.len(), "step {step}");
            assert!(parts.slices(range.clone()).collect::<Vec<_>>().concat() == model[range]);
        }
        parts.truncate(0);
        assert_eq!((parts.len(), parts.copied_bytes()), (0, 0));
    }
}
