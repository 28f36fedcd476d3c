//! The finished parts of a long reply. It is never one buffer, which would be copied whenever it grows, and it holds long
//! strings by reference.

use std::ops::Range;

use sunstar_meter as meter;
use sunstar_store::encoding::content_hash;
use sunstar_store::string::{LongString, Text};

/// The parts of a reply, in order.
#[derive(Default)]
pub(crate) struct ReplyParts {
    /// The parts, each with the offset at which it begins. None is empty.
    all: Vec<(usize, Part)>,
    len: usize,
    /// The bytes of the parts that refer to long strings.
    shared: usize,
}

enum Part {
    Own(Vec<u8>),
    Shared(LongString, Range<usize>),
}

impl Part {
    /// The string that has the part's bytes, and their range in it.
    fn text(&self) -> (Text<'_>, Range<usize>) {
        match self {
            Self::Own(bytes) => (Text::Short(bytes), 0..bytes.len()),
            Self::Shared(string, range) => (Text::Long(string), range.clone()),
        }
    }
}

impl ReplyParts {
    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    /// Bytes that take memory of their own.
    pub(crate) const fn copied(&self) -> usize {
        self.len - self.shared
    }

    pub(crate) fn push(&mut self, bytes: Vec<u8>) {
        self.add(Part::Own(bytes));
    }

    pub(crate) fn share(&mut self, string: &LongString, range: Range<usize>) {
        self.shared += range.len();
        self.add(Part::Shared(string.clone(), range));
    }

    pub(crate) fn append(&mut self, other: Self) {
        self.shared += other.shared;
        other.all.into_iter().for_each(|(_, part)| self.add(part));
    }

    fn add(&mut self, part: Part) {
        let length = part.text().1.len();
        if length > 0 {
            self.all.push((self.len, part));
            self.len += length;
        }
    }

    /// Forgets what comes after the first `length` bytes.
    pub(crate) fn truncate(&mut self, length: usize) {
        while self.len > length
            && let Some((start, part)) = self.all.pop()
        {
            let kept = length.saturating_sub(start);
            self.len = start;
            match part {
                Part::Own(mut bytes) => {
                    bytes.truncate(kept);
                    self.push(bytes);
                }
                Part::Shared(string, range) => {
                    self.shared -= range.len();
                    self.share(&string, range.start..range.start + kept);
                }
            }
        }
    }

    /// The bytes of a range, as far as they are here.
    pub(crate) fn blocks(&self, range: Range<usize>) -> impl Iterator<Item = &[u8]> {
        let first = self.all.partition_point(|(start, _)| *start <= range.start).saturating_sub(1);
        let parts = self.all[first..].iter().take_while(move |(start, _)| *start < range.end);
        parts.flat_map(move |(start, part)| {
            let (text, own) = part.text();
            let place = |at: usize| own.start + at.saturating_sub(*start).min(own.len());
            text.blocks(place(range.start)..place(range.end))
        })
    }

    /// The whole reply as one string. Each part is freed once it is copied.
    pub(crate) fn into_string(self) -> LongString {
        let mut string = LongString::new();
        for (_, part) in self.all {
            let (text, range) = part.text();
            text.blocks(range).for_each(|block| string.append(block));
        }
        string
    }

    /// A hash of the reply. Equal hashes are taken to mean equal bytes.
    pub(crate) fn hash(&self) -> [u64; 2] {
        let mut hash = [0, self.len as u64];
        for (_, part) in &self.all {
            hash[0] = match part {
                Part::Own(bytes) => {
                    meter::pace(bytes.len() as u64 / 32);
                    content_hash::of_bytes(hash[0], bytes)
                }
                Part::Shared(string, Range { start, end }) => {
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
    fn holds_what_a_vector_would() {
        let mut rng = fastrand::Rng::with_seed(3);
        let bytes: Vec<u8> = (0..40_000).map(|_| rng.u8(..)).collect();
        let (string, mut parts, mut model) =
            (LongString::of(&bytes), ReplyParts::default(), Vec::new());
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
                        parts.share(&string, range);
                    }
                }
            }
            let range = range_in(&mut rng, model.len());
            assert_eq!(parts.len(), model.len(), "step {step}");
            assert!(parts.blocks(range.clone()).collect::<Vec<_>>().concat() == model[range]);
        }
        parts.truncate(0);
        assert_eq!((parts.len(), parts.copied()), (0, 0));
    }
}
