//! Decides whether two replies agree: byte for byte, unless Redis leaves the order open or chooses at random.

use std::collections::BTreeSet;

use super::rules::Line;
use super::streams;
use crate::exceptions::{Exception, Verdict};
use crate::reply::number;

/// A reply taken apart.
#[derive(Default, PartialEq)]
struct Parts<'a> {
    /// The reply's lines, without the contents of strings and doubles.
    frame: Vec<&'a [u8]>,
    /// The contents of the reply's strings and doubles.
    values: Vec<&'a [u8]>,
}

impl<'a> Parts<'a> {
    fn of(mut reply: &'a [u8]) -> Self {
        let mut parts = Self::default();
        while let Some(end) = reply.iter().position(|&byte| byte == b'\r') {
            let (line, rest) = (&reply[..end], &reply[end + 2..]);
            let value;
            (value, reply) = match (line[0], number::<usize>(&line[1..])) {
                (b'$', Some(length)) => (Some(&rest[..length]), &rest[length + 2..]),
                (b',', _) => (Some(&line[1..]), rest),
                _ => (None, rest),
            };
            parts.frame.push(if value.is_some() { &line[..1] } else { line });
            parts.values.extend(value);
        }
        parts
    }

    /// Makes every `-0` a `0`. Whether Redis keeps the sign of a score depends on the encoding.
    fn without_negative_zero(mut self) -> Self {
        for value in self.values.iter_mut().filter(|value| **value == b"-0") {
            *value = b"0";
        }
        self
    }

    /// Its values in sorted groups of `width`, counted from the end to leave a cursor by itself.
    fn sorted(&self, width: usize) -> Vec<&[&'a [u8]]> {
        let mut groups: Vec<_> = self.values.rchunks(width).collect();
        groups.sort_unstable();
        groups
    }
}

/// What Redis is sent for `line`, to which the node replied `ours`. The last reply is the one to compare. Before a
/// random choice Redis lists the candidates, and it pops from a copy and removes what the node chose.
pub(super) fn counterpart(line: &Line, ours: &[u8]) -> Vec<Line> {
    let words =
        |text: &str| -> Line { text.split(' ').map(|it| it.replace("key", &line[1])).collect() };
    let chosen = || Parts::of(ours).values;
    let candidates = match (line[0].as_str(), line.len()) {
        ("SPOP" | "SRANDMEMBER", 2..) => "SMEMBERS key",
        ("HRANDFIELD", 4) => "HGETALL key",
        ("HRANDFIELD", 2..) => "HKEYS key",
        ("ZRANDMEMBER", 4) => "ZRANGE key 0 -1 WITHSCORES",
        ("ZRANDMEMBER", 2..) => "ZRANGE key 0 -1",
        // Redis refuses to sort numbers while `errno` still tells of an earlier command's overflow. This clears it.
        ("SORT" | "SORT_RO", 2..) => return vec![words("ZADD none XX 0.5 x"), line.clone()],
        _ => return vec![line.clone()],
    };
    if line[0] != "SPOP" || chosen().is_empty() {
        return vec![words(candidates), line.clone()];
    }
    let mut removal = words("SREM key");
    removal.extend(chosen().iter().map(|it| String::from_utf8_lossy(it).into_owned()));
    let pop = [&words("SPOP copy"), &line[2..]].concat();
    vec![words(candidates), words("COPY key copy REPLACE"), removal, pop]
}

/// Judges the node's reply by Redis' replies to the [`counterpart`].
pub(super) fn judge(line: &Line, ours: &[u8], replies: &[Vec<u8>]) -> Verdict {
    let theirs = &replies[replies.len() - 1];
    if ours == theirs {
        return Verdict::Same;
    }
    let name = line[0].as_str();
    if matches!(name, "XINFO" | "XPENDING" | "XREADGROUP") && streams::are_alike(ours, theirs) {
        return Verdict::Excused(Exception::StreamInfo);
    }
    let has_scores = name.starts_with('Z') || name.starts_with("BZ") || name == "EXEC";
    let parts = |reply| match Parts::of(reply) {
        parts if has_scores => parts.without_negative_zero(),
        parts => parts,
    };
    let (ours, theirs) = (Parts::of(ours), parts(theirs));
    let mut pairs = ours.values.iter().zip(&theirs.values);
    let (applies, exception) = match name {
        _ if ours.values == theirs.values => (has_scores, Exception::NegativeZero),
        "SPOP" | "SRANDMEMBER" | "HRANDFIELD" | "ZRANDMEMBER" => {
            (is_sample(line, &ours, &parts(&replies[0])), Exception::RandomChoice)
        }
        "HKEYS" | "HVALS" | "SMEMBERS" | "SINTER" | "SUNION" | "SDIFF" | "SSCAN" => {
            (ours.sorted(1) == theirs.sorted(1), Exception::Order)
        }
        "HSCAN" | "ZSCAN" if line.iter().any(|word| word == "NOVALUES" || word == "NOSCORES") => {
            (ours.sorted(1) == theirs.sorted(1), Exception::Order)
        }
        "HGETALL" | "HSCAN" => (ours.sorted(2) == theirs.sorted(2), Exception::Order),
        "ZSCAN" if ours.sorted(2) == theirs.sorted(2) => (true, Exception::Order),
        // Redis prints the scores of large sets with 17 digits here.
        "ZSCAN" => {
            let are_equal = (ours.sorted(2).iter().zip(theirs.sorted(2))).all(|pair| match pair {
                ([one, our_score], [other, score]) => {
                    one == other && are_within(0.0, our_score, score)
                }
                (cursor, other) => *cursor == other,
            });
            (are_equal, Exception::ScoreDigits)
        }
        // The last bits of a sine depend on the library. Each member is followed by its distance.
        "ZRANGE" if line[1] == "{t}far" && line[line.len() - 1] == "WITHSCORES" => {
            let is_alike = |(at, (one, other)): (usize, (&&[u8], &&[u8]))| {
                one == other || at % 2 == 1 && are_within(1e-12, one, other)
            };
            (pairs.enumerate().all(is_alike), Exception::StoredDistance)
        }
        // Redis' PFCOUNT caches its result in bytes 8 to 15.
        "GET" => {
            let is_alike = pairs.all(|(one, other)| {
                one.starts_with(b"HYLL")
                    && (one.get(..8), one.get(16..)) == (other.get(..8), other.get(16..))
            });
            (is_alike, Exception::CachedCardinality)
        }
        _ => return Verdict::Different,
    };
    if applies && ours.frame == theirs.frame {
        Verdict::Excused(exception)
    } else {
        Verdict::Different
    }
}

/// Whether all that was chosen is a candidate, and distinct unless the count is negative.
fn is_sample(line: &Line, chosen: &Parts<'_>, candidates: &Parts<'_>) -> bool {
    let width = if line.len() == 4 { 2 } else { 1 };
    let distinct: BTreeSet<_> = chosen.values.chunks(width).collect();
    let may_repeat = line.get(2).is_some_and(|count| count.starts_with('-'));
    distinct.is_subset(&candidates.values.chunks(width).collect())
        && (may_repeat || distinct.len() * width == chosen.values.len())
}

fn are_within(share: f64, one: &[u8], other: &[u8]) -> bool {
    let numbers = number::<f64>(one).zip(number::<f64>(other));
    one == other || numbers.is_some_and(|(one, other)| (one - other).abs() <= share * other.abs())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reply;

    fn agrees(line: &str, ours: &str, theirs: &[&str]) -> bool {
        let array = |values: &str| {
            let values: Vec<_> = values.split(' ').map(|value| format!("\"{value}\"")).collect();
            reply::of(&format!("*{} {}", values.len(), values.join(" ")))
        };
        let theirs: Vec<_> = theirs.iter().map(|values| array(values)).collect();
        judge(&line.split(' ').map(str::to_owned).collect(), &array(ours), &theirs)
            != Verdict::Different
    }

    #[test]
    fn only_order_and_chance_are_forgiven() {
        assert!(
            agrees("HGETALL h", "a 1 b 2", &["b 2 a 1"])
                && !agrees("HGETALL h", "a 1 b 2", &["a 2 b 1"])
        );
        assert!(!agrees("LRANGE l 0 -1", "a b", &["b a"]));
        assert!(agrees("SPOP s 2", "a b", &["a b c", "b c"]));
        assert!(["a a", "a d", "a"].iter().all(|ours| !agrees(
            "SPOP s 2",
            ours,
            &["a b c", "b c"]
        )));
    }

    #[test]
    fn only_a_score_loses_its_sign_and_only_on_the_node() {
        assert!(agrees("ZMSCORE z a", "0", &["-0"]) && !agrees("ZMSCORE z a", "-0", &["0"]));
        assert!(!agrees("HMGET h a", "0", &["-0"]));
    }

    #[test]
    fn digits_differ_only_in_scanned_scores_and_stored_distances() {
        let scanned = |ours| agrees("ZSCAN z 0", ours, &["0 a 0.10000000000000001"]);
        assert!(scanned("0 a 0.1") && !scanned("0 a 0.1000000000000001") && !scanned("1 a 0.1"));
        let far = |ours| agrees("ZRANGE {t}far 0 -1 WITHSCORES", ours, &["1 2.5"]);
        assert!(far("1 2.500000000000001") && !far("1 2.5000001") && !far("1.0 2.5"));
        assert!(!agrees("ZRANGE z 0 -1 WITHSCORES", "1 2.500000000000001", &["1 2.5"]));
    }

    #[test]
    fn only_the_cache_of_a_hyperloglog_differs() {
        let got = |ours| agrees("GET p", ours, &["HYLL0000ccccccccrest"]);
        assert!(
            got("HYLL0000xxxxxxxxrest")
                && !got("HYLL0000ccccccccrust")
                && !got("HYLL1000ccccccccrest")
        );
    }
}
