//! Turns a logged command into commands that Sunstar has, and finds their keys.
//!
//! Redis logs a command only if it has changed something, so a condition in the log is known to have held. The
//! exception is a repeated `XADD … IDMP`.

use sunstar_base::decimal;
use sunstar_commands::{Access, Command};

use super::commands::Words;

/// A key that a command names.
#[derive(Clone, Copy)]
pub(super) struct Key<'a> {
    pub(super) name: &'a [u8],
    pub(super) is_written: bool,
    /// Whether the command's effect depends on what the key holds.
    pub(super) is_input: bool,
}

/// Commands of the same effect on a state machine whose clock stands at 0.
pub(super) fn translate(mut words: Words, now_ms: i64) -> Vec<Words> {
    match &words[0][..] {
        // What `XADD … IDMP` remembers of producers is not imported from snapshots either.
        b"PING" | b"PUBLISH" | b"SPUBLISH" | b"SCRIPT" | b"XCFGSET" | b"XIDMPRECORD" => {
            return Vec::new();
        }
        // One by one, so that a key that cannot be held takes no other with it.
        b"DEL" | b"UNLINK" => {
            return words.drain(1..).map(|key| vec![b"DEL".into(), key]).collect();
        }
        b"MSET" if words.len() % 2 == 1 => return sets(words.split_off(1), &[], now_ms),
        b"MSETEX" if let Some(end) = end_of_pairs(&words) => {
            let mut options = words.split_off(end);
            options.retain(|word| !is(word, &["NX", "XX"]));
            return sets(words.split_off(2), &options, now_ms);
        }
        b"SET" if let Some(at) = position(&words, 3, &["IFEQ", "IFNE", "IFDEQ", "IFDNE"]) => {
            words.drain(at..words.len().min(at + 2));
        }
        b"RESTORE-ASKING" => words[0] = b"RESTORE".into(),
        b"XADD" | b"XTRIM" => {
            let is_repeat = drop_stream_options(&mut words);
            if is_repeat {
                return Vec::new();
            }
        }
        _ => {}
    }
    count_lifetime_from(now_ms, &mut words);
    vec![words]
}

/// The row of a command that groups execute.
pub(super) fn row(words: &Words) -> Option<&'static Command> {
    Command::of_call(&words[0])
        .filter(|command| command.id.is_keyed())
        .map(|it| it.narrowed(words.get(1).map(Vec::as_slice)))
}

/// Of a command that Sunstar does not know, the first argument is taken for its key.
pub(super) fn keys(words: &Words) -> Vec<Key<'_>> {
    let Some(command) = row(words).or_else(|| Command::named(&words[0])) else {
        return words
            .get(1)
            .map(|name| Key { name, is_written: true, is_input: true })
            .into_iter()
            .collect();
    };
    let runs = command.keys.iter().flat_map(|keys| {
        keys.find(words.len(), |at| &words[at]).map(|at| Key {
            name: &words[at],
            is_written: !keys.access.contains(Access::RO),
            is_input: !keys.access.contains(Access::OW | Access::UPDATE),
        })
    });
    runs.collect()
}

/// Whether it reads keys that it does not name, as `SORT … BY` does.
pub(super) fn has_patterns(words: &Words) -> bool {
    words[0] == b"SORT" && words.iter().skip(2).any(|word| word.contains(&b'*'))
}

/// Whether it is a `SET` that keeps the key's expiry.
pub(super) fn keeps_expiry(words: &Words) -> bool {
    words[0] == b"SET" && position(words, 3, &["KEEPTTL"]).is_some()
}

/// The other database that `MOVE` or `COPY` writes to, and the key there.
pub(super) fn destination(words: &Words) -> Option<(i64, &[u8])> {
    let (database, key) = match &words[0][..] {
        b"MOVE" => (words.get(2)?, &words[1]),
        b"COPY" => (words.get(position(words, 3, &["DB"])? + 1)?, &words[2]),
        _ => return None,
    };
    Some((decimal::read(database)?, key))
}

fn sets(pairs: Words, options: &[Vec<u8>], now_ms: i64) -> Vec<Words> {
    let mut words = pairs.into_iter();
    let next = || {
        let mut set = vec![b"SET".into(), words.next()?, words.next()?];
        set.extend_from_slice(options);
        count_lifetime_from(now_ms, &mut set);
        Some(set)
    };
    std::iter::from_fn(next).collect()
}

/// Of `MSETEX count key value … option …`.
fn end_of_pairs(words: &Words) -> Option<usize> {
    let count = usize::try_from(decimal::read(words.get(1)?)?).ok()?;
    (count < words.len() / 2).then(|| 2 + 2 * count)
}

/// Redis logs an approximate trim as an exact one, but leaves its `LIMIT`. The options of producers are dropped.
///
/// Returns whether it is a producer's repeat, which has no effect. Redis logs that as it came, with `*` for an ID.
fn drop_stream_options(words: &mut Words) -> bool {
    let (mut at, mut is_approximate, mut has_producer) = (2, false, false);
    while let Some(word) = words.get(at) {
        has_producer |= is(word, &["IDMP", "IDMPAUTO"]);
        let (length, is_kept) = match &word.to_ascii_uppercase()[..] {
            b"MAXLEN" | b"MINID" => {
                let sign = words.get(at + 1).filter(|it| is(it, &["=", "~"]));
                is_approximate = sign.is_some_and(|it| it == b"~");
                (2 + usize::from(sign.is_some()), true)
            }
            b"NOMKSTREAM" | b"KEEPREF" | b"DELREF" | b"ACKED" => (1, true),
            b"LIMIT" => (2, is_approximate),
            b"IDMPAUTO" => (2, false),
            b"IDMP" => (3, false),
            id => return has_producer && id == b"*",
        };
        if is_kept {
            at += length;
        } else {
            words.drain(at..words.len().min(at + length));
        }
    }
    false
}

/// Redis 7 logs dates only. A lifetime in an older log counts from the moment of loading.
fn count_lifetime_from(now_ms: i64, words: &mut Words) {
    let option = |first| {
        let at = position(words, first, &["EX", "PX"])?;
        Some((at + 1, if is(&words[at], &["EX"]) { 1_000 } else { 1 }))
    };
    let place = match &words[0][..] {
        b"EXPIRE" | b"SETEX" => Some((2, 1_000)),
        b"PEXPIRE" | b"PSETEX" => Some((2, 1)),
        b"RESTORE" if position(words, 4, &["ABSTTL"]).is_none() => Some((2, 1)),
        b"SET" => option(3),
        b"GETEX" => option(2),
        _ => None,
    };
    if let Some((at, unit_ms)) = place
        && let Some(word) = words.get_mut(at)
        && let Some(lifetime @ 1..) = decimal::read(word)
    {
        *word = lifetime.saturating_add((now_ms + unit_ms / 2) / unit_ms).to_string().into_bytes();
    }
}

fn position(words: &Words, first: usize, options: &[&str]) -> Option<usize> {
    (first..words.len()).find(|&at| is(&words[at], options))
}

fn is(word: &[u8], options: &[&str]) -> bool {
    options.iter().any(|option| option.as_bytes().eq_ignore_ascii_case(word))
}
