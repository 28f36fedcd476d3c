//! Code asks `Rules` by name what a cluster version does (`src/base/rules.rs`). Only tests compare a version with a number.

use crate::source::{SourceFile, Token, tokens};

/// The files that may, and why.
const EXEMPT: &[(&str, &str)] = &[
    ("src/base/rules.rs", "defines the rules"),
    (
        "src/reactor/master/arranging.rs",
        "asks whether a new cluster has negotiated any version yet",
    ),
];

/// The constants of `ClusterVersion` that stand for one number for ever.
const NUMBERED: &[&str] = &[
    "FIRST", "SECOND", "THIRD", "FOURTH", "FIFTH", "SIXTH", "SEVENTH", "EIGHTH", "NINTH", "TENTH",
];

/// Where `file` compares a cluster version, one line each.
pub(crate) fn violations(file: &SourceFile) -> Vec<String> {
    let mut exempt = EXEMPT.iter().map(|it| &it.0);
    if exempt.any(|it| file.path.starts_with(it)) || file.module().contains(&"tests".to_owned()) {
        return Vec::new();
    }
    let all = tokens(file.text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default());
    let words: Vec<_> = all.iter().map(|it| it.text.as_str()).collect();
    let found = all.iter().enumerate().filter_map(|(at, Token { text, line })| {
        let (before, after) = (&words[..at], &words[at + 1..]);
        is_numbered_comparison(before, text, after).then(|| {
            format!(
                "{}:{line}: `{text}` is compared: give the difference a rule in src/base/rules.rs",
                file.path
            )
        })
    });
    found.collect()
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
