//! The registers of a `HyperLogLog`, in the string format of Redis.
//!
//! ```text
//! header  "HYLL" │ 0 dense, 1 sparse │ 3 unused │ cached count, 8 bytes little-endian; top bit: it is stale
//! dense   16,384 registers of 6 bits, least significant bit first
//! sparse  runs: 00llllll zeros │ 01llllll llllllll zeros │ 1vvvvvll of one value; each field is one less
//! ```
//!
//! The estimator is Ertl's improved raw estimator. It needs only operations that IEEE 754 rounds exactly.

use std::borrow::Cow;

use super::dense::{self, get_register, set_register};
use crate::calls::Outcome;
use crate::calls::failure::{Failure, static_error};

const INDEX_BITS: u32 = 14;
pub(super) const REGISTER_COUNT: u16 = 1 << INDEX_BITS;
/// The bits of an element's hash that are left after the register index, in which the run of zeros is counted.
const RANK_BITS: usize = 64 - INDEX_BITS as usize;

const HEADER_BYTES: usize = 16;
const DENSE_BYTES: usize = REGISTER_COUNT as usize * 6 / 8;
const STALE_COUNT_BIT: u64 = 1 << 63;

/// Redis' default for `hll-sparse-max-bytes`.
const SPARSE_BYTES_MAX: usize = 3_000;
const SPARSE_VALUE_MAX: u8 = 32;

const BAD_HEADER_ERROR: Failure =
    static_error("WRONGTYPE Key is not a valid HyperLogLog string value.");
/// The error for a sparse string whose run lengths do not add up to the register count.
const CORRUPT_ERROR: Failure = static_error("INVALIDOBJ Corrupted HLL object detected");

/// The registers of a `HyperLogLog`, in sparse or dense form.
#[derive(Debug)]
pub(super) enum Sketch<'a> {
    /// The index and value of each register above zero, by index.
    Sparse(Vec<(u16, u8)>),
    /// The whole string, so that a changed one need not be copied again.
    Dense(Cow<'a, [u8]>),
}

impl<'a> Sketch<'a> {
    pub(super) const EMPTY: Self = Self::Sparse(Vec::new());

    pub(super) fn decode(bytes: &'a [u8]) -> Outcome<Self> {
        match bytes.split_first_chunk::<HEADER_BYTES>() {
            Some(([b'H', b'Y', b'L', b'L', 0, ..], body)) if body.len() == DENSE_BYTES => {
                Ok(Self::Dense(Cow::Borrowed(bytes)))
            }
            Some(([b'H', b'Y', b'L', b'L', 1, ..], body)) => {
                decode_sparse(body).map(Self::Sparse).ok_or(CORRUPT_ERROR)
            }
            _ => Err(BAD_HEADER_ERROR),
        }
    }

    /// Encodes the sketch without a cached count. Uses the dense form if the sparse form would be too long.
    pub(super) fn encode(mut self) -> Vec<u8> {
        let mut bytes = [*b"HYLL\0\0\0\0", STALE_COUNT_BIT.to_le_bytes()].concat();
        if let Self::Sparse(registers) = &self {
            encode_sparse(registers, &mut bytes);
            if bytes.len() <= SPARSE_BYTES_MAX {
                bytes[4] = 1;
                return bytes;
            }
        }
        let mut dense = std::mem::take(self.make_dense()).into_owned();
        dense[..HEADER_BYTES].copy_from_slice(&bytes[..HEADER_BYTES]);
        dense
    }

    pub(super) const fn is_dense(&self) -> bool {
        matches!(self, Self::Dense(_))
    }

    /// Converts the sketch to the dense form, and returns its string.
    pub(super) fn make_dense(&mut self) -> &mut Cow<'a, [u8]> {
        if !self.is_dense() {
            let mut string = vec![0; HEADER_BYTES + DENSE_BYTES];
            let packed = &mut string[HEADER_BYTES..];
            self.for_each_register(|index, value| set_register(packed, index, value));
            *self = Self::Dense(Cow::Owned(string));
        }
        let Self::Dense(string) = self else { unreachable!("converted above") };
        string
    }

    /// Counts an element, and returns whether a register changed.
    #[expect(clippy::cast_possible_truncation, reason = "the low bits, and a count of bits")]
    pub(super) fn add(&mut self, element: &[u8]) -> bool {
        let hash = murmur(element);
        let zeros = (hash >> INDEX_BITS | 1 << RANK_BITS).trailing_zeros();
        self.raise_register(hash as u16 % REGISTER_COUNT, zeros as u8 + 1)
    }

    pub(super) fn merge(&mut self, other: &Sketch<'_>) {
        match (&mut *self, other) {
            (Self::Sparse(own), Sketch::Sparse(other))
                if own.len() + other.len() < SPARSE_BYTES_MAX =>
            {
                own.extend(other);
                // Of two values for one index, the larger comes last.
                #[expect(clippy::stable_sort_primitive, reason = "it only merges the two runs")]
                own.sort();
                own.dedup_by(|later, kept| {
                    later.0 == kept.0 && {
                        kept.1 = later.1;
                        true
                    }
                });
            }
            (_, Sketch::Sparse(_)) => {
                other.for_each_register(|index, value| _ = self.raise_register(index, value));
            }
            (_, Sketch::Dense(other)) => {
                dense::merge(
                    &mut self.make_dense().to_mut()[HEADER_BYTES..],
                    &other[HEADER_BYTES..],
                );
            }
        }
    }

    /// Visits index and value of each register above zero, by index.
    pub(super) fn for_each_register(&self, mut visit: impl FnMut(u16, u8)) {
        let visit = |(index, value)| visit(index, value);
        match self {
            Self::Sparse(registers) => registers.iter().copied().for_each(visit),
            Self::Dense(string) => {
                let packed = &string[HEADER_BYTES..];
                let all = (0..REGISTER_COUNT).map(|index| (index, get_register(packed, index)));
                all.filter(|&(_, value)| value > 0).for_each(visit);
            }
        }
    }

    #[expect(clippy::cast_possible_truncation, reason = "saturates for forged registers")]
    pub(super) fn estimate(&self) -> i64 {
        const ALPHA: f64 = std::f64::consts::LOG2_E / 2.0;
        let mut histogram = [0u16; 64];
        match self {
            Self::Sparse(_) => {
                self.for_each_register(|_, value| histogram[usize::from(value)] += 1);
            }
            Self::Dense(string) => histogram = dense::histogram(&string[HEADER_BYTES..]),
        }
        let all = f64::from(REGISTER_COUNT);
        let zeros = all - f64::from(histogram[1..].iter().sum::<u16>());
        let saturated = all * tau(1.0 - f64::from(histogram[RANK_BITS + 1]) / all);
        let between = histogram[1..=RANK_BITS].iter().rev();
        #[expect(clippy::manual_midpoint, reason = "every release must round this alike")]
        let sum = between.fold(saturated, |sum, &count| (sum + f64::from(count)) * 0.5);
        libm::round(ALPHA * all * all / (sum + all * sigma(zeros / all))) as i64
    }

    fn raise_register(&mut self, index: u16, value: u8) -> bool {
        if let Self::Sparse(registers) = self
            && value <= SPARSE_VALUE_MAX
            && registers.len() < SPARSE_BYTES_MAX
        {
            match registers.binary_search_by_key(&index, |register| register.0) {
                Ok(at) if registers[at].1 >= value => return false,
                Ok(at) => registers[at].1 = value,
                Err(at) => registers.insert(at, (index, value)),
            }
            return true;
        }
        let string = self.make_dense();
        let rises = get_register(&string[HEADER_BYTES..], index) < value;
        if rises {
            set_register(&mut string.to_mut()[HEADER_BYTES..], index, value);
        }
        rises
    }
}

/// Returns the runs of a valid sparse string, as `PFDEBUG DECODE` shows them.
pub(super) fn describe_sparse(bytes: &[u8]) -> String {
    let mut body = &bytes[HEADER_BYTES..];
    let runs = std::iter::from_fn(|| decode_sparse_run(&mut body)).map(|run| match run {
        (0, length @ ..=64) => format!("z:{length}"),
        (0, length) => format!("Z:{length}"),
        (value, length) => format!("v:{value},{length}"),
    });
    runs.collect::<Vec<_>>().join(" ")
}

/// Decodes the next run of a sparse string, and returns its value and length.
fn decode_sparse_run(body: &mut &[u8]) -> Option<(u8, u16)> {
    let first = *body.split_off_first()?;
    Some(match first >> 6 {
        0 => (0, u16::from(first) + 1),
        1 => (0, u16::from_be_bytes([first & 63, *body.split_off_first()?]) + 1),
        _ => ((first >> 2 & 31) + 1, u16::from(first & 3) + 1),
    })
}

fn decode_sparse(mut body: &[u8]) -> Option<Vec<(u16, u8)>> {
    let (mut registers, mut next) = (Vec::with_capacity(body.len().min(SPARSE_BYTES_MAX)), 0);
    while next < REGISTER_COUNT {
        let (value, length) = decode_sparse_run(&mut body)?;
        if value > 0 {
            registers.extend((next..next + length).map(|index| (index, value)));
        }
        next += length;
    }
    (next == REGISTER_COUNT && body.is_empty()).then_some(registers)
}

fn encode_sparse(registers: &[(u16, u8)], out: &mut Vec<u8>) {
    let zeros = |count: u16, out: &mut Vec<u8>| match count.checked_sub(1).map(u16::to_be_bytes) {
        None => {}
        Some([0, low @ ..64]) => out.push(low),
        Some([high, low]) => out.extend([0x40 | high, low]),
    };
    let mut next = 0;
    let runs = registers.chunk_by(|one, other| (one.0 + 1, one.1) == *other);
    for run in runs.flat_map(|run| run.chunks(4)) {
        let ((index, value), length) = (run[0], u8::try_from(run.len()).expect("at most 4"));
        zeros(index - next, out);
        out.push(0x80 | (value - 1) << 2 | (length - 1));
        next = index + u16::from(length);
    }
    zeros(REGISTER_COUNT - next, out);
}

/// Returns the cardinality estimator's correction term σ, given the fraction of registers that are zero.
fn sigma(share: f64) -> f64 {
    if share >= 1.0 {
        return f64::INFINITY;
    }
    let (mut power, mut weight) = (share, 0.5);
    sum_until_converged(share, || {
        (power, weight) = (power * power, weight * 2.0);
        power * weight
    })
}

/// Returns the cardinality estimator's correction term τ, given the fraction of registers below the maximum.
fn tau(share: f64) -> f64 {
    let (mut root, mut weight) = (share, 1.0);
    sum_until_converged(1.0 - share, || {
        (root, weight) = (libm::sqrt(root), weight * 0.5);
        -(1.0 - root) * (1.0 - root) * weight
    }) / 3.0
}

/// Adds terms until one is too small to change the sum.
fn sum_until_converged(mut sum: f64, mut term: impl FnMut() -> f64) -> f64 {
    loop {
        let next = sum + term();
        if next.to_bits() == sum.to_bits() {
            return sum;
        }
        sum = next;
    }
}

/// `MurmurHash64A` with the seed that the format prescribes.
fn murmur(bytes: &[u8]) -> u64 {
    let multiply = |word: u64| word.wrapping_mul(0xc6a4_a793_5bd1_e995);
    let fold = |word: u64| word ^ word >> 47;
    let (words, tail) = bytes.as_chunks();
    let mut hash = 0xadc8_3b19 ^ multiply(bytes.len() as u64);
    for &word in words {
        hash = multiply(hash ^ multiply(fold(multiply(u64::from_le_bytes(word)))));
    }
    if !tail.is_empty() {
        hash = multiply(hash ^ tail.iter().rfold(0, |word, &byte| word << 8 | u64::from(byte)));
    }
    fold(multiply(fold(hash)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn estimates_are_those_of_redis_in_both_encodings() {
        for (count, estimate, length) in [
            (0, 0, 18),
            (10, 10, 48),
            (1_500, 1_500, 2_722),
            (2_000, 2_004, 12_304),
            (100_000, 100_039, 12_304),
        ] {
            let mut sketch = Sketch::EMPTY;
            (0..count).for_each(|number| _ = sketch.add(format!("element:{number}").as_bytes()));
            let bytes = sketch.encode();
            let decoded = Sketch::decode(&bytes).expect("as encoded");
            assert_eq!((decoded.estimate(), bytes.len()), (estimate, length), "{count}");
        }
    }

    #[test]
    fn damaged_strings_cause_no_panic() {
        let mut sketch = Sketch::EMPTY;
        (0..20).for_each(|number| _ = sketch.add(&[number]));
        let bytes = sketch.encode();
        assert!((0..bytes.len()).all(|cut| Sketch::decode(&bytes[..cut]).is_err()));
        let overlong = [&bytes[..HEADER_BYTES], &b"\x7f\xfe".repeat(9)].concat();
        assert_eq!(Sketch::decode(&overlong).unwrap_err().message(), CORRUPT_ERROR.message());
        for value in [33, 51, 63] {
            let mut sketch = Sketch::EMPTY;
            (0..REGISTER_COUNT).for_each(|index| _ = sketch.raise_register(index, value));
            assert!(sketch.is_dense() && sketch.estimate() > 1 << 40);
        }
    }
}
