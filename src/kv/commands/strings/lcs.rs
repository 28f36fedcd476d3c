//! The longest common subsequence of two values: `LCS`.

use crate::calls::arguments::parse_int;
use crate::calls::failure::{SYNTAX, static_error, static_limit_error};
use crate::calls::{Args, Keyspace, Outcome, Reply};

/// The limit on byte pairs that `LCS` compares. Reaching it takes about 10 ms and 16 MiB.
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
    let total = lengths.at(first.len(), second.len()) as usize;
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

/// The length of the longest common subsequence of each pair of prefixes.
struct LcsTable {
    cells: Vec<u32>,
    /// The cells of one row: one for each prefix of the second value.
    row_len: usize,
}

impl LcsTable {
    fn compute(first: &[u8], second: &[u8]) -> Self {
        let row_len = second.len() + 1;
        let mut lengths = Self { cells: vec![0; (first.len() + 1) * row_len], row_len };
        for i in 1..=first.len() {
            sunstar_meter::charge(4 + row_len as u64 / 2);
            for j in 1..row_len {
                lengths.cells[i * row_len + j] = if first[i - 1] == second[j - 1] {
                    lengths.at(i - 1, j - 1) + 1
                } else {
                    lengths.at(i - 1, j).max(lengths.at(i, j - 1))
                };
            }
        }
        lengths
    }

    fn at(&self, i: usize, j: usize) -> u32 {
        self.cells[i * self.row_len + j]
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
            } else if self.at(i - 1, j) > self.at(i, j - 1) {
                i -= 1;
            } else {
                j -= 1;
            }
        }
        matches
    }
}
