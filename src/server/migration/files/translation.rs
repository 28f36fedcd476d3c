//! Turns a logged command into commands that Sunstar has, and finds their keys.
//!
//! Redis logs a command only if it has changed something, so a condition in the log is known to have held. The
//! exception is a repeated `XADD … IDMP`.

use sunstar_base::decimal;
use sunstar_commands::{Access, Command};

use super::commands::Argv;

/// A key that a command names.
#[derive(Clone, Copy)]
pub(super) struct KeyAccess<'a> {
    pub(super) name: &'a [u8],
    pub(super) is_written: bool,
    /// Whether the command's effect depends on what the key holds.
    pub(super) is_read: bool,
}

/// Translates an AOF command into commands that Sunstar supports. They are replayed with the clock stopped at 0.
pub(super) fn translate_command(mut words: Argv, now_ms: i64) -> Vec<Argv> {
    match &words[0][..] {
        // Drop commands that change no key data. The producer state of `XADD … IDMP` is not imported from snapshots either.
        b"PING" | b"PUBLISH" | b"SPUBLISH" | b"SCRIPT" | b"XCFGSET" | b"XIDMPRECORD" => {
            return Vec::new();
        }
        // Split into one command per key, so that an unsupported key does not make the other keys fail.
        b"DEL" | b"UNLINK" => {
            return words.drain(1..).map(|key| vec![b"DEL".into(), key]).collect();
        }
        b"MSET" if words.len() % 2 == 1 => {
            return split_into_set_commands(words.split_off(1), &[], now_ms);
        }
        b"MSETEX" if let Some(end) = msetex_options_start(&words) => {
            let mut options = words.split_off(end);
            options.retain(|word| !matches_any(word, &["NX", "XX"]));
            return split_into_set_commands(words.split_off(2), &options, now_ms);
        }
        b"SET" if let Some(at) = find_option(&words, 3, &["IFEQ", "IFNE", "IFDEQ", "IFDNE"]) => {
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
    make_ttl_absolute(now_ms, &mut words);
    vec![words]
}

/// Returns the command table entry for the command `words`, if the group that owns its keys executes it unchanged.
pub(super) fn command_spec(words: &Argv) -> Option<&'static Command> {
    Command::by_call_name(&words[0])
        .filter(|command| command.id.is_keyed())
        .map(|it| it.resolve_subcommand(words.get(1).map(Vec::as_slice)))
}

/// Returns a command's keys. For a command unknown to Sunstar, assumes that the first argument is the key.
pub(super) fn command_keys(words: &Argv) -> Vec<KeyAccess<'_>> {
    let Some(command) = command_spec(words).or_else(|| Command::for_client(&words[0])) else {
        let key = words.get(1).map(|name| KeyAccess { name, is_written: true, is_read: true });
        return key.into_iter().collect();
    };
    let runs = command.keys.iter().flat_map(|keys| {
        keys.positions(words.len(), |at| &words[at]).map(|at| KeyAccess {
            name: &words[at],
            is_written: !keys.access.contains(Access::RO),
            is_read: !keys.access.contains(Access::OW | Access::UPDATE),
        })
    });
    runs.collect()
}

/// Returns whether a command reads keys that it does not name, as `SORT … BY` does.
pub(super) fn has_sort_patterns(words: &Argv) -> bool {
    words[0] == b"SORT" && words.iter().skip(2).any(|word| word.contains(&b'*'))
}

/// Returns whether the command is a `SET` with `KEEPTTL`.
pub(super) fn keeps_expiry(words: &Argv) -> bool {
    words[0] == b"SET" && find_option(words, 3, &["KEEPTTL"]).is_some()
}

/// Returns the destination database and key of a `MOVE` or a `COPY … DB` command.
pub(super) fn move_or_copy_target(words: &Argv) -> Option<(i64, &[u8])> {
    let (database, key) = match &words[0][..] {
        b"MOVE" => (words.get(2)?, &words[1]),
        b"COPY" => (words.get(find_option(words, 3, &["DB"])? + 1)?, &words[2]),
        _ => return None,
    };
    Some((decimal::read(database)?, key))
}

fn split_into_set_commands(pairs: Argv, options: &[Vec<u8>], now_ms: i64) -> Vec<Argv> {
    let mut words = pairs.into_iter();
    let next = || {
        let mut set = vec![b"SET".into(), words.next()?, words.next()?];
        set.extend_from_slice(options);
        make_ttl_absolute(now_ms, &mut set);
        Some(set)
    };
    std::iter::from_fn(next).collect()
}

/// Returns the index of the first option in `MSETEX count key value … option …`.
fn msetex_options_start(words: &Argv) -> Option<usize> {
    let count = usize::try_from(decimal::read(words.get(1)?)?).ok()?;
    (count < words.len() / 2).then(|| 2 + 2 * count)
}

/// Strips options from a logged stream command: `IDMP`, `IDMPAUTO`, and a `LIMIT` left over when Redis logged `~` as an
/// exact trim.
///
/// Returns whether it is an `XADD … IDMP` that Redis ignored as a duplicate, and so logged with the ID `*`.
fn drop_stream_options(words: &mut Argv) -> bool {
    let (mut at, mut is_approximate, mut has_producer) = (2, false, false);
    while let Some(word) = words.get(at) {
        has_producer |= matches_any(word, &["IDMP", "IDMPAUTO"]);
        let (length, is_kept) = match &word.to_ascii_uppercase()[..] {
            b"MAXLEN" | b"MINID" => {
                let operator = words.get(at + 1).filter(|it| matches_any(it, &["=", "~"]));
                is_approximate = operator.is_some_and(|it| it == b"~");
                (2 + usize::from(operator.is_some()), true)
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

/// Adds `now_ms` to a relative TTL. Only logs from before Redis 7 have these, and they count from load time.
fn make_ttl_absolute(now_ms: i64, words: &mut Argv) {
    let option = |first| {
        let at = find_option(words, first, &["EX", "PX"])?;
        Some((at + 1, if matches_any(&words[at], &["EX"]) { 1_000 } else { 1 }))
    };
    let position = match &words[0][..] {
        b"EXPIRE" | b"SETEX" => Some((2, 1_000)),
        b"PEXPIRE" | b"PSETEX" => Some((2, 1)),
        b"RESTORE" if find_option(words, 4, &["ABSTTL"]).is_none() => Some((2, 1)),
        b"SET" => option(3),
        b"GETEX" => option(2),
        _ => None,
    };
    if let Some((at, unit_ms)) = position
        && let Some(word) = words.get_mut(at)
        && let Some(ttl @ 1..) = decimal::read(word)
    {
        *word = ttl.saturating_add((now_ms + unit_ms / 2) / unit_ms).to_string().into_bytes();
    }
}

fn find_option(words: &Argv, first: usize, options: &[&str]) -> Option<usize> {
    (first..words.len()).find(|&at| matches_any(&words[at], options))
}

fn matches_any(word: &[u8], options: &[&str]) -> bool {
    options.iter().any(|option| option.as_bytes().eq_ignore_ascii_case(word))
}
