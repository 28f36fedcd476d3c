//! A call's arguments and a command's options, held on the stack.

use std::ops::Deref;

use sunstar_txn::encoding::take_argument;

/// How many arguments fit on the stack, which is enough for most calls.
const FEW: usize = 12;

/// The length of the longest name of an option.
const KEYWORD_MAX: usize = 15;

/// The arguments of a call, the name first.
pub(crate) struct Arguments<'a> {
    few: [&'a [u8]; FEW],
    /// All arguments, if they are more than `FEW`.
    many: Vec<&'a [u8]>,
}

/// An argument in upper case; empty if it is too long to name an option.
pub(crate) struct Keyword([u8; KEYWORD_MAX], usize);

impl<'a> Arguments<'a> {
    pub(crate) const fn new() -> Self {
        Self { few: [&[]; FEW], many: Vec::new() }
    }

    /// Splits a call into its arguments like [`sunstar_base::call::arguments_of`], but without an allocation for most calls.
    #[inline]
    pub(crate) fn read(&mut self, call: &'a [u8]) -> Option<&[&'a [u8]]> {
        let mut rest = call;
        for at in 0..FEW {
            let (length, tail) = rest.split_first_chunk()?;
            (self.few[at], rest) = tail.split_at_checked(u32::from_le_bytes(*length) as usize)?;
            if rest.is_empty() {
                return Some(&self.few[..=at]);
            }
        }
        self.read_many(rest)
    }

    /// Goes on behind the first `FEW` arguments.
    #[inline(never)]
    fn read_many(&mut self, mut rest: &'a [u8]) -> Option<&[&'a [u8]]> {
        self.many.clear();
        self.many.reserve(4 * FEW);
        self.many.extend(self.few);
        while !rest.is_empty() {
            self.many.push(take_argument(&mut rest)?);
        }
        Some(&self.many)
    }
}

impl Keyword {
    #[inline]
    pub(crate) fn of(word: &[u8]) -> Self {
        let mut upper = [0; KEYWORD_MAX];
        upper.iter_mut().zip(word).for_each(|(upper, byte)| *upper = byte.to_ascii_uppercase());
        Self(upper, if word.len() <= KEYWORD_MAX { word.len() } else { 0 })
    }
}

impl Deref for Keyword {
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
    fn arguments_are_those_of_the_call_however_many_they_are_and_wherever_it_ends() {
        let call = call_of((0..2 * FEW).map(|at| "x".repeat(at % 3)));
        for end in 0..=call.len() {
            let read = Arguments::new().read(&call[..end]).map(<[_]>::to_vec);
            assert_eq!(read, arguments_of(&call[..end]), "{end} bytes");
        }
    }

    #[test]
    fn a_long_word_is_no_keyword() {
        assert_eq!(&*Keyword::of(b"keepTtl"), b"KEEPTTL");
        assert_eq!(&*Keyword::of(&[b'x'; KEYWORD_MAX + 1]), b"");
    }
}
