//! Allows for the legitimate differences in stream replies: times, and Redis internals in `XINFO`.

use crate::reply::number;

/// Fields whose values are times, or count the nodes of a radix tree.
const VARYING: [&str; 6] =
    ["idle", "inactive", "seen-time", "active-time", "radix-tree-keys", "radix-tree-nodes"];

/// Fields that Redis added after 7.4, with the values that they have until their features are used.
const UNUSED: [[&str; 2]; 7] = [
    ["idmp-duration", ":100"],
    ["idmp-maxsize", ":100"],
    ["pids-tracked", ":0"],
    ["iids-tracked", ":0"],
    ["iids-added", ":0"],
    ["iids-duplicates", ":0"],
    ["nacked-count", ":0"],
];

/// The maximum delay between the two servers' executions of a command, in milliseconds.
const DELAY_MAX_MS: u64 = 60_000;

pub(super) fn are_alike(ours: &[u8], theirs: &[u8]) -> bool {
    let [ours, theirs] = [ours, theirs].map(lines_of);
    let integer = |line: &String| number::<u64>(line.strip_prefix(':')?.as_bytes());
    let is_near = |at: usize| {
        // In a pending entry, the time is the number before the count.
        let varies = at > 0 && VARYING.contains(&ours[at - 1].as_str())
            || ours.get(at + 1).and_then(integer).is_some();
        let numbers = integer(&ours[at]).zip(integer(&theirs[at]));
        varies && numbers.is_some_and(|(one, other)| one.abs_diff(other) < DELAY_MAX_MS)
    };
    ours.len() == theirs.len() && (0..ours.len()).all(|at| ours[at] == theirs[at] || is_near(at))
}

/// Without the unused fields, and so without the sizes of the maps that may have them.
fn lines_of(reply: &[u8]) -> Vec<String> {
    let mut lines = Vec::<String>::new();
    for line in String::from_utf8_lossy(reply).lines() {
        match &mut lines[..] {
            [.., _, name] if UNUSED.contains(&[name.as_str(), line]) => {
                lines.truncate(lines.len() - 2);
                continue;
            }
            [.., size, _] if matches!(line, "length" | "name") => size.truncate(1),
            _ => {}
        }
        lines.push(line.to_owned());
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_may_differ_a_little_and_a_count_not_at_all() {
        let agrees = |ours: &str| are_alike(ours.as_bytes(), b"*2\r\n:5\r\n:1\r\n");
        assert!(agrees("*2\n:9\n:1"));
        assert!(!["*2\n:5\n:2", "*2\n:-1\n:1", "*2\n:999999\n:1"].into_iter().any(agrees));
    }
}
