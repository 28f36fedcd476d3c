//! When two replies agree: byte for byte, except where Redis itself promises no order or chooses at random.

use std::collections::BTreeSet;

use super::rules::Line;

/// A reply taken apart.
#[derive(Default, PartialEq)]
pub(super) struct Parts<'a> {
    /// Its lines without the contents of strings and doubles.
    frame: Vec<&'a [u8]>,
    /// Those contents.
    pub(super) values: Vec<&'a [u8]>,
}

impl<'a> Parts<'a> {
    pub(super) fn of(mut reply: &'a [u8]) -> Self {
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
            // Whether Redis keeps the sign of a zero depends on the encoding.
            parts.values.extend(value.map(|it| if it == b"-0" { &it[1..] } else { it }));
        }
        parts
    }

    /// What `COMMAND INFO` says, with categories sorted and without its notes for people.
    fn description(mut self) -> Self {
        while let Some(at) = self.values.iter().position(|it| it == b"notes") {
            self.values.drain(at..at + 2);
        }
        self.frame.retain(|line| !b"*$".contains(&line[0]));
        self.frame.sort_by_key(|&line| line.strip_prefix(b"+@"));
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
        // Redis 7.2 refuses to sort numbers while `errno` still tells of an earlier command's overflow. This clears it.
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

/// Whether the node's reply agrees with Redis' replies to the [`counterpart`].
pub(super) fn agree(line: &Line, ours: &[u8], replies: &[Vec<u8>]) -> bool {
    let theirs = &replies[replies.len() - 1];
    if ours == theirs {
        return true;
    }
    let (ours, theirs) = (Parts::of(ours), Parts::of(theirs));
    if line[0] == "COMMAND" && line[1] == "INFO" {
        return ours.description() == theirs.description();
    }
    let mut pairs = ours.values.iter().zip(&theirs.values);
    ours.frame == theirs.frame
        && match line[0].as_str() {
            "SORT" | "SORT_RO" => ours.values == theirs.values,
            _ if replies.len() > 1 => is_sample(line, &ours, &Parts::of(&replies[0])),
            "HKEYS" | "HVALS" | "SMEMBERS" | "SINTER" | "SUNION" | "SDIFF" | "SSCAN" | "ACL" => {
                ours.sorted(1) == theirs.sorted(1)
            }
            "HGETALL" | "HSCAN" => ours.sorted(2) == theirs.sorted(2),
            // Redis prints the scores of large sets with 17 digits here.
            "ZSCAN" => (ours.sorted(2).iter().zip(theirs.sorted(2))).all(|(one, other)| {
                *one == other || one[0] == other[0] && are_within(0.0, one[1], other[1])
            }),
            // Stored distances: the last bits of a sine depend on the library.
            "ZRANGE" if line[1] == "{t}far" => {
                pairs.all(|(one, other)| are_within(1e-12, one, other))
            }
            // Redis' PFCOUNT caches its result in bytes 8 to 15.
            "GET" => pairs.all(|(one, other)| {
                one.starts_with(b"HYLL")
                    && (one.get(..8), one.get(16..)) == (other.get(..8), other.get(16..))
            }),
            _ => ours.values == theirs.values,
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

fn number<T: std::str::FromStr>(text: &[u8]) -> Option<T> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn agrees(line: &str, ours: &str, theirs: &[&str]) -> bool {
        let array = |letters: &str| {
            let values: Vec<_> =
                letters.chars().map(|letter| format!("$1\r\n{letter}\r\n")).collect();
            format!("*{}\r\n{}", letters.len(), values.concat()).into_bytes()
        };
        let theirs: Vec<_> = theirs.iter().map(|letters| array(letters)).collect();
        agree(&line.split(' ').map(str::to_owned).collect(), &array(ours), &theirs)
    }

    #[test]
    fn only_order_and_chance_are_forgiven() {
        assert!(agrees("HGETALL h", "a1b2", &["b2a1"]) && !agrees("HGETALL h", "a1b2", &["a2b1"]));
        assert!(!agrees("LRANGE l 0 -1", "ab", &["ba"]));
        assert!(agrees("SPOP s 2", "ab", &["abc", "bc"]));
        assert!(["aa", "ad", "a"].iter().all(|ours| !agrees("SPOP s 2", ours, &["abc", "bc"])));
    }
}
