//! Code asks `Rules` by name what a cluster version does (`src/base/rules.rs`). Only tests compare a version with a number,
//! and only code that applies entries knows the rules of versions that are not served.

use crate::source::{SourceFile, Token, tokens};

/// The files that define the rules.
const EXEMPT: &[&str] = &["src/base/rules.rs", "src/base/replay.rs"];

/// The paths that may ask for `ReplayRules`, and why.
const REPLAYING: &[(&str, &str)] = &[
    ("src/base/", "defines them"),
    ("src/commands/", "checks the permissions of a script in an entry"),
    ("src/kv/", "applies entries"),
    ("src/lua/", "runs the scripts of entries"),
    ("src/placement/catalogue/list.rs", "applies the shard master's entries"),
    ("src/rdb/", "decodes the payloads of entries"),
    ("src/reactor/master/versions.rs", "leads a group out of an old version"),
    ("src/reactor/state/", "applies control entries"),
    ("src/store/", "holds the state of any version"),
];

/// The constants of `ClusterVersion` that stand for one number for ever.
const NUMBERED: &[&str] = &[
    "FIRST", "SECOND", "THIRD", "FOURTH", "FIFTH", "SIXTH", "SEVENTH", "EIGHTH", "NINTH", "TENTH",
];

/// Where `file` compares a cluster version or asks for old rules, one line each.
pub(crate) fn violations(file: &SourceFile) -> Vec<String> {
    if EXEMPT.iter().any(|it| file.path.starts_with(it))
        || file.module().contains(&"tests".to_owned())
    {
        return Vec::new();
    }
    let all = tokens(file.text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default());
    let words: Vec<_> = all.iter().map(|it| it.text.as_str()).collect();
    let replays = REPLAYING.iter().any(|it| file.path.starts_with(it.0));
    let found = all.iter().enumerate().filter_map(|(at, Token { text, line })| {
        let (before, after) = (&words[..at], &words[at + 1..]);
        if !replays && asks_for_old_rules(before, text) {
            return Some(format!(
                "{}:{line}: `{text}` gives rules that only replay may ask for",
                file.path
            ));
        }
        is_numbered_comparison(before, text, after).then(|| {
            format!(
                "{}:{line}: `{text}` is compared: give the difference a rule in src/base/rules.rs",
                file.path
            )
        })
    });
    found.collect()
}

fn asks_for_old_rules(before: &[&str], word: &str) -> bool {
    match (before, word) {
        (_, "ReplayRules" | "replay_rules") => true,
        ([.., owner, "."], "rules") => owner.ends_with("machine"),
        _ => false,
    }
}

fn is_numbered_comparison(before: &[&str], word: &str, after: &[&str]) -> bool {
    let is_number = |word: &str| word.starts_with(|it: char| it.is_ascii_digit());
    match (before, word, after) {
        (
            _,
            "version",
            [".", "0", "<" | ">" | "=" | "!", "=", next, ..] | [".", "0", "<" | ">", next, ..],
        ) => is_number(next),
        (_, "ClusterVersion", ["::", name, rest @ ..]) if NUMBERED.contains(name) => {
            is_operand(before, rest.strip_prefix(&[".", "0"]).unwrap_or(rest))
        }
        (_, "ClusterVersion", ["(", number, ")", rest @ ..]) => {
            is_number(number) && is_operand(before, rest)
        }
        _ => false,
    }
}

/// Whether what stands between these words is compared, or is a pattern.
fn is_operand(mut before: &[&str], after: &[&str]) -> bool {
    while let [rest @ .., _, "::"] = before {
        before = rest;
    }
    let follows_operator = match before {
        [.., "=" | "-", ">"] => false,
        _ => matches!(before, [.., "<" | ">"] | [.., "<" | ">" | "=" | "!", "="]),
    };
    follows_operator || matches!(after, ["<" | ">" | "|", ..] | ["=" | "!", "=" | ">", ..])
}
