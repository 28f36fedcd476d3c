//! Code asks `Rules` by name what a cluster version does (`src/base/rules.rs`). It compares no version with a number, and
//! asks no rule of a `ClusterVersion`. Tests may do both.

use std::collections::BTreeSet;

use crate::source::{SourceFile, Token, tokens};

/// The files that may, and why.
const EXEMPT: &[(&str, &str)] = &[
    ("src/base/rules.rs", "defines the rules"),
    ("src/lua/", "asks its host, whose methods have the names of the rules that they pass on"),
    (
        "src/reactor/master/arranging.rs",
        "asks whether a new cluster has negotiated any version yet",
    ),
];

/// The constants of `ClusterVersion` that stand for one number for ever.
const NUMBERED: &[&str] = &[
    "FIRST", "SECOND", "THIRD", "FOURTH", "FIFTH", "SIXTH", "SEVENTH", "EIGHTH", "NINTH", "TENTH",
];

/// The names of the rules that `ClusterVersion` answers too. The compiler keeps the others to `Rules`.
pub(crate) fn released_rules() -> BTreeSet<String> {
    let all = tokens(include_str!("../../src/base/rules.rs"));
    let last = |word| all.iter().rposition(|it| it.text == word).expect("the table has this part");
    let rows = all[last("released")..last("internal")].windows(2);
    rows.filter(|pair| pair[1].text == ",").map(|pair| pair[0].text.clone()).collect()
}

/// Where `file` looks at a cluster version in another way, one line each.
pub(crate) fn violations(file: &SourceFile, rules: &BTreeSet<String>) -> Vec<String> {
    let mut exempt = EXEMPT.iter().map(|it| &it.0);
    if exempt.any(|it| file.path.starts_with(it)) || file.module().contains(&"tests".to_owned()) {
        return Vec::new();
    }
    let all = tokens(file.text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default());
    let words: Vec<_> = all.iter().map(|it| it.text.as_str()).collect();
    let found = all.iter().enumerate().filter_map(|(at, Token { text, line })| {
        let (before, after) = (&words[..at], &words[at + 1..]);
        let cause = if rules.contains(text) && is_asked_of_version(before, after) {
            "is asked of a version: ask `.rules()`"
        } else if is_numbered_comparison(before, text, after) {
            "is compared: give the difference a rule in src/base/rules.rs"
        } else {
            return None;
        };
        Some(format!("{}:{line}: `{text}` {cause}", file.path))
    });
    found.collect()
}

/// The receiver's type is not known here, so a `Rules` must be called `rules`.
fn is_asked_of_version(before: &[&str], after: &[&str]) -> bool {
    match before {
        [.., "rules", "."] | [.., "rules", "(", ")", "."] => false,
        [.., "."] => after.first() == Some(&"("),
        _ => before.ends_with(&["ClusterVersion", "::"]),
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
