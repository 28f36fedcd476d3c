//! A call's arguments and a command's options, held on the stack.

use std::ops::Deref;

use sunstar_txn::encoding::take_argument;

/// How many arguments fit on the stack, which is enough for most calls.
const INLINE_ARGS: usize = 12;

/// The length of the longest name of an option.
const KEYWORD_BYTES_MAX: usize = 15;

/// The arguments of a call, the name first.
pub(crate) struct Arguments<'a> {
    inline: [&'a [u8]; INLINE_ARGS],
    /// All arguments, if there are more than `INLINE_ARGS`.
    spilled: Vec<&'a [u8]>,
}

/// An argument in upper case; empty if it is too long to name an option.
pub(crate) struct UppercaseArg([u8; KEYWORD_BYTES_MAX], usize);

impl<'a> Arguments<'a> {
    pub(crate) const fn new() -> Self {
        Self { inline: [&[]; INLINE_ARGS], spilled: Vec::new() }
    }

    /// Splits a call into its arguments like [`sunstar_base::call::arguments_of`], but without an allocation for most calls.
    #[inline]
    pub(crate) fn parse(&mut self, call: &'a [u8]) -> Option<&[&'a [u8]]> {
        let mut rest = call;
        for at in 0..INLINE_ARGS {
            let (length, tail) = rest.split_first_chunk()?;
            (self.inline[at], rest) = tail.split_at_checked(u32::from_le_bytes(*length) as usize)?;
            if rest.is_empty() {
                return Some(&self.inline[..=at]);
            }
        }
        self.parse_rest_on_heap(rest)
    }

    /// Parses the arguments after the first `INLINE_ARGS`, moving all of them to the heap.
    #[inline(never)]
    fn parse_rest_on_heap(&mut self, mut rest: &'a [u8]) -> Option<&[&'a [u8]]> {
        self.spilled.clear();
        self.spilled.reserve(4 * INLINE_ARGS);
        self.spilled.extend(self.inline);
        while !rest.is_empty() {
            self.spilled.push(take_argument(&mut rest)?);
        }
        Some(&self.spilled)
    }
}

impl UppercaseArg {
    #[inline]
    pub(crate) fn new(word: &[u8]) -> Self {
        let mut upper = [0; KEYWORD_BYTES_MAX];
        upper.iter_mut().zip(word).for_each(|(upper, byte)| *upper = byte.to_ascii_uppercase());
        Self(upper, if word.len() <= KEYWORD_BYTES_MAX { word.len() } else { 0 })
    }
}

impl Deref for UppercaseArg {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.0[..self.1]
    }
}

#[cfg(test)]
mod tests {
    use sunstar_base::call::{arguments_of, call_of};

    use super::*;

    #[test]
    fn inline_parser_agrees_with_the_general_parser_on_any_truncated_call() {
        let call = call_of((0..2 * INLINE_ARGS).map(|at| "x".repeat(at % 3)));
        for end in 0..=call.len() {
            let read = Arguments::new().parse(&call[..end]).map(<[_]>::to_vec);
            assert_eq!(read, arguments_of(&call[..end]), "{end} bytes");
        }
    }

    #[test]
    fn an_argument_over_the_keyword_length_limit_matches_no_keyword() {
        assert_eq!(&*UppercaseArg::new(b"keepTtl"), b"KEEPTTL");
        assert_eq!(&*UppercaseArg::new(&[b'x'; KEYWORD_BYTES_MAX + 1]), b"");
    }
}
