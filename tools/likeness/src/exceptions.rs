//! Answers that differ from Redis' on purpose, each with its reason.

/// Why the answers to a command may differ as these do, if they may.
pub(crate) fn reason(line: &[Vec<u8>], ours: &[u8], theirs: &[u8]) -> Option<&'static str> {
    let name = String::from_utf8_lossy(&line[0]).to_lowercase();
    let word = line.get(1).map(|word| String::from_utf8_lossy(word).to_lowercase());
    let word = word.unwrap_or_default();
    let says = |text: &str| ours.starts_with(text.as_bytes());
    Some(match (name.as_str(), word.as_str()) {
        _ if says("-CROSSSLOT") => "keys of several slots are for commands that say so",
        _ if ours.windows(15).any(|part| part == b"-ERR empty keys") => "a key has a byte at least",
        _ if says("-ERR string exceeds") => "values have 1 MiB at most",
        _ if says("-ERR Command not allowed inside a transaction") => "it goes slot by slot",
        ("acl" | "function" | "module" | "script", "help") => "not all of its commands are served",
        ("pubsub", "help") => "some of its commands cover the cluster",
        ("command", "" | "count") | ("acl", "cat" | "dryrun") => "other commands are served",
        ("command", "list" | "info" | "getkeys" | "getkeysandflags")
            if theirs.len() > ours.len() || says("*1\r\n*-1") || says("-ERR Invalid command") =>
        {
            "other commands are served"
        }
        ("command", "info") if ours.ends_with(b"*-1\r\n") && theirs.ends_with(b"$-1\r\n") => {
            "an unknown command is a null array, as in the first release"
        }
        ("function", "list") if theirs == b"-ERR Unknown argument WITHCODE\r\n" => {
            "an option may be repeated"
        }
        ("hello", _) if !says("-") => "another server",
        ("incrbyfloat", _) if says("-ERR value is not a valid float") || theirs.len() > 25 => {
            "numbers are exact decimals, below 10²¹, and not hexadecimal"
        }
        ("command", "info") if are_same_but_for_order(ours, theirs) => "flags have no order",
        ("scan", cursor) if cursor != "0" && !says("-") => {
            "cursors mean something to their server only"
        }
        ("scan", _)
            if says("*2")
                && theirs.starts_with(b"*2")
                && !(ends_scan(ours) && ends_scan(theirs)) =>
        {
            "where a scan pauses depends on the server's hash table"
        }
        ("scan", _) if says("-ERR value is not") && theirs.starts_with(b"-ERR syntax") => {
            "of two mistakes, the other is named"
        }
        ("bitcount", _) if says("-ERR syntax") && theirs == b":0\r\n" && line.len() == 5 => {
            "the unit is checked even if the range is empty"
        }
        ("slowlog", "get" | "len") => "other commands were slow",
        ("keys" | "scan", _) if are_same_but_for_order(ours, theirs) => "keys have no order",
        ("object", "encoding") => "it follows from the value, not from how it came to be",
        ("object", "idletime") => "nothing is evicted, and no use of a key noted",
        ("object", "refcount") => "values are not shared",
        ("dbsize", _) => "keys that are due are gone at once",
        ("ttl" | "pttl" | "expiretime" | "pexpiretime", _) if are_close(ours, theirs) => {
            "time passes"
        }
        _ => return None,
    })
}

/// Whether the last of these lines is an `EXEC` of some command whose answer may always differ.
pub(crate) fn is_in_transaction(lines: &[Vec<Vec<u8>>], ours: &[Vec<u8>]) -> bool {
    let is = |line: &[Vec<u8>], name: &[u8]| line[0].eq_ignore_ascii_case(name);
    let told = lines.iter().zip(ours).rev();
    let mut queued = told.take_while(|(line, answer)| !is(line, b"multi") || answer[0] == b'-');
    lines.last().is_some_and(|line| is(line, b"exec"))
        && queued.any(|(line, answer)| answer == b"+QUEUED\r\n" && reason(line, b"", b"").is_some())
}

/// Whether keys may hold something else from there on: one server did what the other refused, or wrote another number.
pub(crate) fn part_ways(line: &[Vec<u8>], ours: &[u8]) -> bool {
    let is = |name: &[u8]| line[0].eq_ignore_ascii_case(name);
    ours.starts_with(b"-") || is(b"incrbyfloat") || is(b"eval")
}

fn ends_scan(reply: &[u8]) -> bool {
    reply.starts_with(b"*2\r\n$1\r\n0\r\n")
}

fn are_same_but_for_order(ours: &[u8], theirs: &[u8]) -> bool {
    let lines = |bytes: &[u8]| {
        let text = String::from_utf8_lossy(bytes).into_owned();
        let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
        lines.sort_unstable();
        lines
    };
    lines(ours) == lines(theirs)
}

/// Milliseconds by which times may differ.
const APART_MAX: u64 = 5_000;

fn are_close(ours: &[u8], theirs: &[u8]) -> bool {
    let number = |bytes: &[u8]| {
        let text = std::str::from_utf8(bytes).ok()?;
        text.strip_prefix(':')?.trim_end().parse::<i64>().ok().filter(|&number| number > 0)
    };
    let pair = number(ours).zip(number(theirs));
    pair.is_some_and(|(ours, theirs)| ours.abs_diff(theirs) <= APART_MAX)
}
