//! Glob patterns, as in Redis' `MATCH`: `*`, `?`, `[a-c]`, `[^x]` and `\` before what stands for itself.
//!
//! Stars cut a pattern into *segments*, each of which fits a fixed number of bytes. The first segment has to begin
//! the text and the last has to end it. Every other takes the leftmost place that it fits, since no later place leaves
//! more for the rest.
//!
//! The work is linear in the lengths of pattern and text, with one exception: a segment between two stars that has a `?`
//! or a set may cost a pass over the text for every 64 of its parts.

/// [`matches_metered`] reports at most so many steps at a time.
const STEPS_PER_CHARGE: usize = 4_096;

/// Trying each place in turn needs no preparation, and is best for ordinary patterns. It goes on while it has cost no
/// more than this for each place, plus [`PLAIN_STEPS_FREE`].
const PLAIN_STEPS_PER_PLACE: usize = 3;
const PLAIN_STEPS_FREE: usize = 256;

/// What it costs to enter a set in a table of all bytes.
const TABLE_STEPS: usize = 256;

/// Whether all of `text` fits the pattern.
pub fn matches(pattern: &[u8], text: &[u8]) -> bool {
    matches_metered(pattern, text, &mut |_| true) == Some(true)
}

/// The same, whatever the case of ASCII letters.
pub fn matches_ignoring_case(pattern: &[u8], text: &[u8]) -> bool {
    matches(&pattern.to_ascii_lowercase(), &text.to_ascii_lowercase())
}

/// As [`matches()`], and reports its work to `charge`, at most 4,096 steps at a time. A step is about one byte compared.
/// Returns `None` as soon as `charge` returns false.
///
/// The steps depend on pattern and text alone. Replicas decide by them, so they are part of what an entry does.
pub fn matches_metered(
    pattern: &[u8],
    text: &[u8],
    charge: &mut impl FnMut(u64) -> bool,
) -> Option<bool> {
    let mut matcher = Matcher { charge, unreported: 1 };
    let fits = matcher.run(pattern, text).ok()?;
    (matcher.charge)(matcher.unreported as u64).then_some(fits)
}

/// What one request may spend on patterns outside the state machine, where nothing yields to the rest of its core.
#[derive(Debug)]
pub struct Budget {
    steps: u64,
}

impl Budget {
    /// What a new one has: some tens of milliseconds.
    pub const STEPS: u64 = 1 << 25;

    /// What a comparison costs before its first byte.
    const CALL_STEPS: u64 = 4;

    /// As [`matches()`]. Returns `None`, and leaves nothing, if that takes more than is left.
    pub fn matches(&mut self, pattern: &[u8], text: &[u8]) -> Option<bool> {
        self.steps = self.steps.saturating_sub(Self::CALL_STEPS);
        matches_metered(pattern, text, &mut |steps| {
            let left = self.steps.checked_sub(steps);
            self.steps = left.unwrap_or(0);
            left.is_some()
        })
    }

    /// Raises what is left to `steps`, so that a cheap comparison does not fail for a dear one before it.
    pub fn top_up(&mut self, steps: u64) {
        self.steps = self.steps.max(steps);
    }
}

impl Default for Budget {
    fn default() -> Self {
        Self { steps: Self::STEPS }
    }
}

/// What stands for one byte of the text.
#[derive(Clone, Copy)]
enum Part {
    Any,
    Byte(u8),
    Set(ByteSet),
}

/// The parts between two stars.
#[derive(Clone, Copy)]
struct Segment<'a> {
    source: &'a [u8],
    /// How many parts it has.
    width: usize,
    is_literal: bool,
}

/// The caller wants no more work done.
struct Stopped;

struct Matcher<'a, F> {
    charge: &'a mut F,
    /// Below [`STEPS_PER_CHARGE`] between two calls of `spend`.
    unreported: usize,
}

impl<F: FnMut(u64) -> bool> Matcher<'_, F> {
    fn run(&mut self, mut pattern: &[u8], mut text: &[u8]) -> Result<bool, Stopped> {
        while let Some(part) = self.next_part(&mut pattern)? {
            match text.split_off_first() {
                Some(&byte) if part.fits(byte) => {}
                _ => return Ok(false),
            }
        }
        if pattern.is_empty() {
            return Ok(text.is_empty());
        }
        loop {
            while let [b'*', rest @ ..] = pattern {
                self.spend(1)?;
                pattern = rest;
            }
            let Some(segment) = self.next_segment(&mut pattern, text.len())? else {
                return Ok(false);
            };
            if pattern.is_empty() {
                return Ok(self.compare(segment, &text[text.len() - segment.width..])?.0);
            }
            let Some(place) = self.find(segment, text)? else { return Ok(false) };
            text = &text[place + segment.width..];
        }
    }

    /// Takes a segment off the pattern, unless it has more than `width_max` parts.
    fn next_segment<'p>(
        &mut self,
        pattern: &mut &'p [u8],
        width_max: usize,
    ) -> Result<Option<Segment<'p>>, Stopped> {
        let mut segment = Segment { source: pattern, width: 0, is_literal: true };
        while let Some(part) = self.next_part(pattern)? {
            if segment.width == width_max {
                return Ok(None);
            }
            segment.width += 1;
            segment.is_literal &= matches!(part, Part::Byte(_));
        }
        segment.source = &segment.source[..segment.source.len() - pattern.len()];
        Ok(Some(segment))
    }

    /// Takes a part off the pattern. There is none at a star and at the end.
    #[inline]
    fn next_part(&mut self, pattern: &mut &[u8]) -> Result<Option<Part>, Stopped> {
        let (part, rest) = match *pattern {
            [] | [b'*', ..] => return Ok(None),
            [b'?', rest @ ..] => (Part::Any, rest),
            [b'[', rest @ ..] => self.set(rest)?,
            [b'\\', byte, rest @ ..] | [byte, rest @ ..] => (Part::Byte(*byte), rest),
        };
        *pattern = rest;
        self.spend(1)?;
        Ok(Some(part))
    }

    /// Reads a set from behind its `[`, and returns what follows it. One without an end goes on to the pattern's.
    fn set<'p>(&mut self, source: &'p [u8]) -> Result<(Part, &'p [u8]), Stopped> {
        let negated = source.strip_prefix(b"^");
        let (mut members, mut set) = (negated.unwrap_or(source), ByteSet::default());
        let rest = loop {
            self.spend(2)?;
            let (first, last, rest) = match members {
                [] => break members,
                [b']', rest @ ..] => break rest,
                [b'\\', byte, rest @ ..] => (byte, byte, rest),
                [first, b'-', last, rest @ ..] => (first.min(last), first.max(last), rest),
                [byte, rest @ ..] => (byte, byte, rest),
            };
            set.insert(*first, *last);
            members = rest;
        };
        Ok((Part::Set(if negated.is_some() { ByteSet(set.0.map(|it| !it)) } else { set }), rest))
    }

    /// Whether the segment fits the beginning of `text`, which is long enough, and how much of its source was read.
    fn compare(&mut self, segment: Segment<'_>, text: &[u8]) -> Result<(bool, usize), Stopped> {
        let mut source = segment.source;
        for &byte in &text[..segment.width] {
            if self.next_part(&mut source)?.is_some_and(|part| !part.fits(byte)) {
                return Ok((false, segment.source.len() - source.len()));
            }
        }
        Ok((true, segment.source.len()))
    }

    /// The leftmost place of a segment that is not empty, in a text that is at least as long.
    fn find(&mut self, segment: Segment<'_>, text: &[u8]) -> Result<Option<usize>, Stopped> {
        let mut spent = 0;
        for place in 0..=text.len() - segment.width {
            let rest = &text[place..];
            if spent > PLAIN_STEPS_FREE + PLAIN_STEPS_PER_PLACE * place {
                let found = if segment.is_literal {
                    self.find_literal(segment, rest)?
                } else {
                    self.find_in_parallel(segment, rest)?
                };
                return Ok(found.map(|it| place + it));
            }
            match self.compare(segment, rest)? {
                (true, _) => return Ok(Some(place)),
                (false, read) => spent += read,
            }
        }
        Ok(None)
    }

    /// Source: Knuth, Morris and Pratt, "Fast pattern matching in strings".
    fn find_literal(
        &mut self,
        segment: Segment<'_>,
        text: &[u8],
    ) -> Result<Option<usize>, Stopped> {
        let (mut source, mut wanted) = (segment.source, Vec::with_capacity(segment.width));
        // For each prefix of `wanted`, the length of the longest shorter prefix that ends it.
        let mut borders = Vec::with_capacity(segment.width);
        while let Some(Part::Byte(byte)) = self.next_part(&mut source)? {
            let border = match borders.last() {
                Some(&last) => self.extend(&wanted, &borders, last, byte)?,
                None => 0,
            };
            wanted.push(byte);
            borders.push(border);
        }
        let mut length = 0;
        for (at, &byte) in text.iter().enumerate() {
            length = self.extend(&wanted, &borders, length, byte)?;
            if length == wanted.len() {
                return Ok(Some(at + 1 - length));
            }
        }
        Ok(None)
    }

    /// The longest prefix of `wanted` that ends with `byte`, if one of `length` ended before it.
    fn extend(
        &mut self,
        wanted: &[u8],
        borders: &[usize],
        mut length: usize,
        byte: u8,
    ) -> Result<usize, Stopped> {
        loop {
            self.spend(1)?;
            if wanted[length] == byte {
                return Ok(length + 1);
            }
            let Some(shorter) = length.checked_sub(1) else { return Ok(0) };
            length = borders[shorter];
        }
    }

    /// Sifts a window of places by 64 parts at a time. Windows double, so an early place is found early.
    fn find_in_parallel(
        &mut self,
        segment: Segment<'_>,
        text: &[u8],
    ) -> Result<Option<usize>, Stopped> {
        let (places, mut first) = (text.len() - segment.width + 1, 0);
        while first < places {
            let mut window = vec![true; (first + TABLE_STEPS).min(places - first)];
            let (mut source, mut offset) = (segment.source, first);
            while !source.is_empty() && window.contains(&true) {
                offset += self.sift(&mut source, &text[offset..], &mut window)?;
            }
            if let Some(place) = window.iter().position(|&fits| fits) {
                return Ok(Some(first + place));
            }
            first += window.len();
        }
        Ok(None)
    }

    /// Takes up to 64 parts off `source`, strikes the places of `text` that they do not fit, and returns their number.
    ///
    /// Source: the shift-and algorithm of Baeza-Yates and Gonnet, "A new approach to text searching".
    fn sift(
        &mut self,
        source: &mut &[u8],
        text: &[u8],
        window: &mut [bool],
    ) -> Result<usize, Stopped> {
        // Bit `n` says that part `n` fits this byte, or any.
        let (mut fitting, mut any, mut width) = ([0_u64; 256], 0, 0);
        while width < 64
            && let Some(part) = self.next_part(source)?
        {
            match part {
                Part::Any => any |= 1 << width,
                Part::Byte(byte) => fitting[usize::from(byte)] |= 1 << width,
                Part::Set(set) => {
                    self.spend(TABLE_STEPS)?;
                    for (byte, parts) in (0..=u8::MAX).zip(&mut fitting) {
                        *parts |= u64::from(set.contains(byte)) << width;
                    }
                }
            }
            width += 1;
        }
        // Bit `n` says that parts 0 to `n` fit up to here, from a place that was not struck.
        let mut state = 0_u64;
        for (at, &byte) in text[..window.len() + width - 1].iter().enumerate() {
            self.spend(1)?;
            let begins = window.get(at) == Some(&true);
            state = (state << 1 | u64::from(begins)) & (fitting[usize::from(byte)] | any);
            if let Some(place) = (at + 1).checked_sub(width) {
                window[place] = state >> (width - 1) & 1 == 1;
            }
        }
        Ok(width)
    }

    #[inline]
    fn spend(&mut self, steps: usize) -> Result<(), Stopped> {
        self.unreported += steps;
        if self.unreported >= STEPS_PER_CHARGE {
            self.unreported -= STEPS_PER_CHARGE;
            if !(self.charge)(STEPS_PER_CHARGE as u64) {
                return Err(Stopped);
            }
        }
        Ok(())
    }
}

impl Part {
    fn fits(self, byte: u8) -> bool {
        match self {
            Self::Any => true,
            Self::Byte(own) => own == byte,
            Self::Set(set) => set.contains(byte),
        }
    }
}

#[derive(Clone, Copy, Default)]
struct ByteSet([u64; 4]);

impl ByteSet {
    /// Adds `first..=last`.
    fn insert(&mut self, first: u8, last: u8) {
        for word in first / 64..=last / 64 {
            let (low, high) = (first.saturating_sub(word * 64), (last - word * 64).min(63));
            self.0[usize::from(word)] |= u64::MAX << low & u64::MAX >> (63 - high);
        }
    }

    fn contains(self, byte: u8) -> bool {
        self.0[usize::from(byte / 64)] >> (byte % 64) & 1 == 1
    }
}

#[cfg(test)]
mod tests;
