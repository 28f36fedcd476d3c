//! The longest common subsequence of two values: `LCS`.

use crate::calls::arguments::parse_int;
use crate::calls::failure::{SYNTAX, static_error, static_limit_error};
use crate::calls::{Args, Keyspace, Outcome, Reply};

/// The limit on byte pairs that `LCS` compares. It is part of an entry's effect.
const TABLE_CELLS_MAX: usize = 4 << 20;

#[derive(Clone, Copy, Debug, Default)]
struct Options {
    length_only: bool,
    wants_ranges: bool,
    match_len_min: usize,
    with_lengths: bool,
}

impl Options {
    fn read(words: &[&[u8]]) -> Outcome<Self> {
        let (mut options, mut words) = (Self::default(), words.iter());
        while let Some(word) = words.next() {
            match &word.to_ascii_uppercase()[..] {
                b"LEN" => options.length_only = true,
                b"IDX" => options.wants_ranges = true,
                b"WITHMATCHLEN" => options.with_lengths = true,
                b"MINMATCHLEN" => {
                    let number = parse_int(words.next().ok_or(SYNTAX)?)?;
                    options.match_len_min = usize::try_from(number).unwrap_or(0);
                }
                _ => return Err(SYNTAX),
            }
        }
        if options.length_only && options.wants_ranges {
            let text = "ERR If you want both the length and indexes, please just use IDX.";
            return Err(static_error(text));
        }
        Ok(options)
    }
}

/// A run of bytes that both values have: where it begins in each, and how long it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Match {
    start_in_first: usize,
    start_in_second: usize,
    length: usize,
}

pub(super) fn lcs(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    if args[1..3].iter().any(|key| space.string_value(key).is_err()) {
        return Err(static_error("ERR The specified keys must contain string values"));
    }
    let options = Options::read(&args[3..])?;
    let value = |key| space.look_up_value(key).map(Option::unwrap_or_default);
    let (first, second) = (value(args[1])?, value(args[2])?);
    if (first.len() + 1) * (second.len() + 1) > TABLE_CELLS_MAX {
        return Err(static_limit_error(
            "ERR Insufficient memory, failed allocating transient memory for LCS",
        ));
    }
    let (first, second) = (&*first.bytes(), &*second.bytes());
    let lengths = LcsTable::compute(first, second);
    let total = lengths.total();
    if options.length_only {
        reply.integer_usize(total);
        return Ok(());
    }
    // The matches are ordered from the last to the first.
    let matches = lengths.matching_runs(first, second);
    if !options.wants_ranges {
        let runs = matches.iter().rev();
        let common: Vec<&[u8]> =
            runs.map(|run| &first[run.start_in_first..][..run.length]).collect();
        reply.bulk(&common.concat());
        return Ok(());
    }
    let long = || matches.iter().filter(|run| run.length >= options.match_len_min);
    reply.map(2);
    reply.bulk(b"matches");
    reply.array(long().count());
    for run in long() {
        reply.array(if options.with_lengths { 3 } else { 2 });
        for start in [run.start_in_first, run.start_in_second] {
            reply.array(2);
            reply.integer_usize(start);
            reply.integer_usize(start + run.length - 1);
        }
        if options.with_lengths {
            reply.integer_usize(run.length);
        }
    }
    reply.bulk(b"len");
    reply.integer_usize(total);
    Ok(())
}

/// The length of the longest common subsequence of each pair of prefixes, as one bit: whether it grows with the last
/// byte of the second prefix.
///
/// Source: Crochemore and others, "A fast and practical bit-vector algorithm for the longest common subsequence problem".
struct LcsTable {
    /// A row for each prefix of the first value. A bit is clear where the length grows.
    words: Vec<u64>,
    row_len: usize,
}

impl LcsTable {
    fn compute(first: &[u8], second: &[u8]) -> Self {
        let row_len = second.len().div_ceil(64);
        // For each byte of the first value, a row of its places in the second. All other bytes share row 0.
        let (mut row_of, mut row_count) = ([0; 256], 1);
        for &byte in first {
            if row_of[usize::from(byte)] == 0 {
                (row_of[usize::from(byte)], row_count) = (row_count, row_count + 1);
            }
        }
        let mut places = vec![0_u64; row_count * row_len];
        for (at, &byte) in second.iter().enumerate() {
            places[row_of[usize::from(byte)] * row_len + at / 64] |= 1 << (at % 64);
        }
        let mut words = vec![u64::MAX; (first.len() + 1) * row_len];
        for (i, &byte) in first.iter().enumerate() {
            sunstar_meter::charge(4 + (second.len() as u64).div_ceil(2));
            let (above, row) = words[i * row_len..][..2 * row_len].split_at_mut(row_len);
            let (places, mut carry) = (&places[row_of[usize::from(byte)] * row_len..], false);
            for ((word, &above), &places) in row.iter_mut().zip(&*above).zip(places) {
                (*word, carry) = above.carrying_add(above & places, carry);
                *word |= above & !places;
            }
        }
        Self { words, row_len }
    }

    /// Returns the length for the whole values.
    fn total(&self) -> usize {
        let last_row = &self.words[self.words.len() - self.row_len..];
        last_row.iter().map(|word| word.count_zeros() as usize).sum()
    }

    /// Whether the prefixes of `i` and `j` bytes have more in common than those of `i` and `j - 1`.
    fn grows(&self, i: usize, j: usize) -> bool {
        self.words[i * self.row_len + (j - 1) / 64] >> ((j - 1) % 64) & 1 == 0
    }

    /// Returns the runs of the same longest common subsequence that Redis finds, in reverse order.
    fn matching_runs(&self, first: &[u8], second: &[u8]) -> Vec<Match> {
        let (mut i, mut j) = (first.len(), second.len());
        let mut matches: Vec<Match> = Vec::new();
        while i > 0 && j > 0 {
            if first[i - 1] == second[j - 1] {
                (i, j) = (i - 1, j - 1);
                match matches.last_mut() {
                    Some(run) if (run.start_in_first, run.start_in_second) == (i + 1, j + 1) => {
                        *run =
                            Match { start_in_first: i, start_in_second: j, length: run.length + 1 };
                    }
                    _ => matches.push(Match { start_in_first: i, start_in_second: j, length: 1 }),
                }
            } else if self.grows(i, j) {
                i -= 1;
            } else {
                j -= 1;
            }
        }
        matches
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bits_agree_with_a_table_of_lengths() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..300 {
            let letters = random.u8(1..6);
            let [first, second] = [(); 2].map(|()| {
                (0..random.usize(..200)).map(|_| random.u8(..letters)).collect::<Vec<_>>()
            });
            let bits = LcsTable::compute(&first, &second);
            let mut lengths = vec![vec![0; second.len() + 1]; first.len() + 1];
            for i in 1..=first.len() {
                for j in 1..=second.len() {
                    let diagonal =
                        lengths[i - 1][j - 1] + usize::from(first[i - 1] == second[j - 1]);
                    lengths[i][j] = diagonal.max(lengths[i - 1][j]).max(lengths[i][j - 1]);
                    assert_eq!(bits.grows(i, j), lengths[i][j] > lengths[i][j - 1]);
                }
            }
            assert_eq!(bits.total(), lengths[first.len()][second.len()]);
        }
    }
}
