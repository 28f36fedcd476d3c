//! Glob patterns, as in Redis' `MATCH`: `*`, `?`, `[a-c]`, `[^x]` and `\` as the escape character.
//!
//! Stars cut a pattern into *segments*, each of which matches a fixed number of bytes. The first segment has to begin
//! the text and the last has to end it. Every other segment uses its leftmost match, which leaves the most text for the
//! remaining ones.
//!
//! The work is linear in the lengths of pattern and text, with one exception: a segment between two stars that has a
//! `?` or a set may cost a pass over the text for every 64 of its tokens.

/// The maximum work, in matching steps, that [`matches_metered`] passes to its cost callback at once.
const STEPS_PER_CALLBACK: usize = 4_096;

/// The step budget per text position for the naive search, on top of `NAIVE_SEARCH_BASE_STEPS`. The naive search needs no
/// setup and is fastest for ordinary patterns.
const NAIVE_SEARCH_STEPS_PER_BYTE: usize = 3;
const NAIVE_SEARCH_BASE_STEPS: usize = 256;

/// The work, in matching steps, counted for adding a character class to the 256-entry lookup table.
const CLASS_TABLE_COST: usize = 256;

/// Whether all of `text` matches `pattern`.
pub fn matches(pattern: &[u8], text: &[u8]) -> bool {
    matches_metered(pattern, text, &mut |_| true) == Some(true)
}

/// As [`matches()`], and reports its work to `charge`, at most 4,096 steps at a time. A step is about one byte compared.
/// Returns `None` as soon as `charge` returns false.
///
/// The steps depend on pattern and text alone. Replicas enforce limits by them, so the counts are part of a log entry's
/// semantics.
pub fn matches_metered(
    pattern: &[u8],
    text: &[u8],
    charge: &mut impl FnMut(u64) -> bool,
) -> Option<bool> {
    let mut matcher = Matcher { step_count_callback: charge, unreported_steps: 1 };
    let fits = matcher.run(pattern, text).ok()?;
    (matcher.step_count_callback)(matcher.unreported_steps as u64).then_some(fits)
}

/// A limit on one request's pattern matching outside the state machine, where matching blocks the core.
#[derive(Debug)]
pub struct Budget {
    remaining_steps: u64,
}

impl Budget {
    /// The initial work limit for glob matching, in steps; equivalent to some tens of milliseconds of CPU time.
    pub const STEPS: u64 = 1 << 25;

    /// The steps deducted from the work budget for every glob match, however short.
    const BASE_MATCH_COST: u64 = 4;

    /// Like [`matches()`], but returns `None` and empties the budget if the match exceeds it.
    pub fn matches(&mut self, pattern: &[u8], text: &[u8]) -> Option<bool> {
        self.remaining_steps = self.remaining_steps.saturating_sub(Self::BASE_MATCH_COST);
        matches_metered(pattern, text, &mut |steps| {
            let remaining = self.remaining_steps.checked_sub(steps);
            self.remaining_steps = remaining.unwrap_or(0);
            remaining.is_some()
        })
    }

    /// Raises the remaining budget to at least `steps`, so that an expensive match does not fail a later cheap one.
    pub fn top_up(&mut self, steps: u64) {
        self.remaining_steps = self.remaining_steps.max(steps);
    }
}

impl Default for Budget {
    fn default() -> Self {
        Self { remaining_steps: Self::STEPS }
    }
}

/// A pattern element that matches exactly one byte of the text.
#[derive(Clone, Copy)]
enum Token {
    Any,
    Byte(u8),
    Set(ByteSet),
}

/// The pattern tokens between two stars.
#[derive(Clone, Copy)]
struct PatternSegment<'a> {
    pattern: &'a [u8],
    /// The number of text bytes that this star-free part of the pattern matches: one per token.
    match_len: usize,
    is_literal: bool,
}

/// The error returned when the callback that counts a glob match's work aborts the match.
struct MatchAborted;

/// The result of part of a glob match; `Err` if the callback that counts the work aborted the match.
type MatchResult<T> = Result<T, MatchAborted>;

struct Matcher<'a, F> {
    step_count_callback: &'a mut F,
    /// The matching work not yet passed to `step_count_callback`; below [`STEPS_PER_CALLBACK`] outside `charge_steps`.
    unreported_steps: usize,
}

impl<F: FnMut(u64) -> bool> Matcher<'_, F> {
    fn run(&mut self, mut pattern: &[u8], mut text: &[u8]) -> MatchResult<bool> {
        // Most patterns begin with plain bytes, and most texts differ there. Tokens would take several times as long.
        while let Some(byte) =
            pattern.first().filter(|it| !matches!(it, b'*' | b'?' | b'[' | b'\\'))
        {
            self.charge_steps(1)?;
            pattern = &pattern[1..];
            if text.split_off_first() != Some(byte) {
                return Ok(false);
            }
        }
        while let Some(token) = self.next_token(&mut pattern)? {
            match text.split_off_first() {
                Some(&byte) if token.matches(byte) => {}
                _ => return Ok(false),
            }
        }
        if pattern.is_empty() {
            return Ok(text.is_empty());
        }
        loop {
            while let [b'*', rest @ ..] = pattern {
                self.charge_steps(1)?;
                pattern = rest;
            }
            let Some(segment) = self.next_segment(&mut pattern, text.len())? else {
                return Ok(false);
            };
            if pattern.is_empty() {
                return Ok(self.match_prefix(segment, &text[text.len() - segment.match_len..])?.0);
            }
            let Some(offset) = self.find(segment, text)? else { return Ok(false) };
            text = &text[offset + segment.match_len..];
        }
    }

    /// Consumes the pattern up to its next `*`. Returns `None` if that part has more than `width_max` tokens.
    fn next_segment<'p>(
        &mut self,
        pattern: &mut &'p [u8],
        width_max: usize,
    ) -> MatchResult<Option<PatternSegment<'p>>> {
        let mut segment = PatternSegment { pattern, match_len: 0, is_literal: true };
        while let Some(token) = self.next_token(pattern)? {
            if segment.match_len == width_max {
                return Ok(None);
            }
            segment.match_len += 1;
            segment.is_literal &= matches!(token, Token::Byte(_));
        }
        segment.pattern = &segment.pattern[..segment.pattern.len() - pattern.len()];
        Ok(Some(segment))
    }

    /// Consumes the pattern's next token. Returns `None` at a star or at the end.
    #[inline]
    fn next_token(&mut self, pattern: &mut &[u8]) -> MatchResult<Option<Token>> {
        let (token, rest) = match *pattern {
            [] | [b'*', ..] => return Ok(None),
            [b'?', rest @ ..] => (Token::Any, rest),
            [b'[', rest @ ..] => self.parse_class(rest)?,
            [b'\\', byte, rest @ ..] | [byte, rest @ ..] => (Token::Byte(*byte), rest),
        };
        *pattern = rest;
        self.charge_steps(1)?;
        Ok(Some(token))
    }

    /// Parses a character class after its `[`, and also returns the rest of the pattern. An unterminated class extends
    /// to the end.
    fn parse_class<'p>(&mut self, source: &'p [u8]) -> MatchResult<(Token, &'p [u8])> {
        let negated = source.strip_prefix(b"^");
        let (mut members, mut set) = (negated.unwrap_or(source), ByteSet::default());
        let rest = loop {
            self.charge_steps(2)?;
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
        Ok((Token::Set(if negated.is_some() { ByteSet(set.0.map(|it| !it)) } else { set }), rest))
    }

    /// Returns whether `segment` matches a prefix of `text`, and how many pattern bytes were read. `text` must be long
    /// enough.
    fn match_prefix(
        &mut self,
        segment: PatternSegment<'_>,
        text: &[u8],
    ) -> MatchResult<(bool, usize)> {
        let mut source = segment.pattern;
        for &byte in &text[..segment.match_len] {
            if self.next_token(&mut source)?.is_some_and(|token| !token.matches(byte)) {
                return Ok((false, segment.pattern.len() - source.len()));
            }
        }
        Ok((true, segment.pattern.len()))
    }

    /// Finds the leftmost match of a non-empty, star-free part of the pattern. `text` must be at least as long.
    fn find(&mut self, segment: PatternSegment<'_>, text: &[u8]) -> MatchResult<Option<usize>> {
        let mut steps = 0;
        for offset in 0..=text.len() - segment.match_len {
            let rest = &text[offset..];
            if steps > NAIVE_SEARCH_BASE_STEPS + NAIVE_SEARCH_STEPS_PER_BYTE * offset {
                let found = if segment.is_literal {
                    self.find_literal(segment, rest)?
                } else {
                    self.find_bit_parallel(segment, rest)?
                };
                return Ok(found.map(|it| offset + it));
            }
            match self.match_prefix(segment, rest)? {
                (true, _) => return Ok(Some(offset)),
                (false, read) => steps += read,
            }
        }
        Ok(None)
    }

    /// Finds a literal segment. Source: Knuth, Morris and Pratt, "Fast pattern matching in strings".
    fn find_literal(
        &mut self,
        segment: PatternSegment<'_>,
        text: &[u8],
    ) -> MatchResult<Option<usize>> {
        let (mut source, mut wanted) = (segment.pattern, Vec::with_capacity(segment.match_len));
        // For each prefix of `wanted`, the length of its longest proper prefix that is also a suffix.
        let mut borders = Vec::with_capacity(segment.match_len);
        while let Some(Token::Byte(byte)) = self.next_token(&mut source)? {
            let border = match borders.last() {
                Some(&last) => self.kmp_step(&wanted, &borders, last, byte)?,
                None => 0,
            };
            wanted.push(byte);
            borders.push(border);
        }
        let mut length = 0;
        for (at, &byte) in text.iter().enumerate() {
            length = self.kmp_step(&wanted, &borders, length, byte)?;
            if length == wanted.len() {
                return Ok(Some(at + 1 - length));
            }
        }
        Ok(None)
    }

    /// Performs one KMP step: returns the matched prefix length after `byte`, given `length` before it.
    fn kmp_step(
        &mut self,
        wanted: &[u8],
        borders: &[usize],
        mut length: usize,
        byte: u8,
    ) -> MatchResult<usize> {
        loop {
            self.charge_steps(1)?;
            if wanted[length] == byte {
                return Ok(length + 1);
            }
            let Some(shorter) = length.checked_sub(1) else { return Ok(0) };
            length = borders[shorter];
        }
    }

    /// Searches `text` for a part of the pattern that has no `*`. It takes a window of possible start positions and
    /// rules them out against 64 pattern tokens at a time. Each window doubles, so an early match is cheap.
    fn find_bit_parallel(
        &mut self,
        segment: PatternSegment<'_>,
        text: &[u8],
    ) -> MatchResult<Option<usize>> {
        let (places, mut first) = (text.len() - segment.match_len + 1, 0);
        while first < places {
            let mut window = vec![true; (first + CLASS_TABLE_COST).min(places - first)];
            let (mut source, mut offset) = (segment.pattern, first);
            while !source.is_empty() && window.contains(&true) {
                offset +=
                    self.clear_mismatched_positions(&mut source, &text[offset..], &mut window)?;
            }
            if let Some(position) = window.iter().position(|&fits| fits) {
                return Ok(Some(first + position));
            }
            first += window.len();
        }
        Ok(None)
    }

    /// Consumes up to 64 tokens of `source`, and clears the positions in `window` where they do not match. Returns the
    /// token count.
    ///
    /// Source: the shift-and algorithm of Baeza-Yates and Gonnet, "A new approach to text searching".
    fn clear_mismatched_positions(
        &mut self,
        source: &mut &[u8],
        text: &[u8],
        window: &mut [bool],
    ) -> MatchResult<usize> {
        // Bit `n` of `masks[byte]` is set if token `n` matches that byte; in `any`, if it matches every byte.
        let (mut masks, mut any, mut width) = ([0_u64; 256], 0, 0);
        while width < 64
            && let Some(token) = self.next_token(source)?
        {
            match token {
                Token::Any => any |= 1 << width,
                Token::Byte(byte) => masks[usize::from(byte)] |= 1 << width,
                Token::Set(set) => {
                    self.charge_steps(CLASS_TABLE_COST)?;
                    for (byte, mask) in (0..=u8::MAX).zip(&mut masks) {
                        *mask |= u64::from(set.contains(byte)) << width;
                    }
                }
            }
            width += 1;
        }
        // Shift-and matching: bit `n` is set if tokens 0 to `n` match from a start that `window` allows up to this byte.
        let mut state = 0_u64;
        for (at, &byte) in text[..window.len() + width - 1].iter().enumerate() {
            self.charge_steps(1)?;
            let begins = window.get(at) == Some(&true);
            state = (state << 1 | u64::from(begins)) & (masks[usize::from(byte)] | any);
            if let Some(offset) = (at + 1).checked_sub(width) {
                window[offset] = state >> (width - 1) & 1 == 1;
            }
        }
        Ok(width)
    }

    #[inline]
    fn charge_steps(&mut self, steps: usize) -> MatchResult<()> {
        self.unreported_steps += steps;
        if self.unreported_steps >= STEPS_PER_CALLBACK {
            self.unreported_steps -= STEPS_PER_CALLBACK;
            if !(self.step_count_callback)(STEPS_PER_CALLBACK as u64) {
                return Err(MatchAborted);
            }
        }
        Ok(())
    }
}

impl Token {
    fn matches(self, byte: u8) -> bool {
        match self {
            Self::Any => true,
            Self::Byte(literal) => literal == byte,
            Self::Set(set) => set.contains(byte),
        }
    }
}

#[derive(Clone, Copy, Default)]
struct ByteSet([u64; 4]);

impl ByteSet {
    /// Adds the byte values `first..=last` to the set.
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
