//! What programs and people rely on in the recorded lines: names, not the words around them.

use std::collections::BTreeSet;

/// The names in `lines`, the content of the file for `kind`.
pub(super) fn names(kind: &str, lines: &[String]) -> BTreeSet<String> {
    let lines = lines.iter().map(String::as_str).filter(|line| !line.trim().is_empty());
    match kind {
        "help" => of_help(lines),
        "config" => of_config(lines),
        "resp-commands" => lines.map(of_redis_command).collect(),
        _ => lines.map(str::to_owned).collect(),
    }
}

/// Commands, their flags, and environment variables.
fn of_help<'a>(lines: impl Iterator<Item = &'a str>) -> BTreeSet<String> {
    let (mut names, mut command, mut is_in_options) = (BTreeSet::new(), "", false);
    for line in lines {
        if !line.starts_with(' ') {
            is_in_options = line.ends_with("ptions:");
        }
        if let Some(heading) = line.strip_prefix("=== ") {
            command = heading;
            names.insert(command.to_owned());
        } else if is_in_options && line.trim_start().starts_with('-') {
            let syntax = line.trim_start().split("  ").next().unwrap_or_default();
            let words = syntax.split(|sign: char| !sign.is_alphanumeric() && sign != '-');
            names.extend(words.filter(|it| is_flag(it)).map(|flag| format!("{command} {flag}")));
        }
        let words = line.split(|sign: char| !sign.is_ascii_uppercase() && sign != '_');
        names.extend(words.filter(|word| word.starts_with("SUNSTAR_")).map(str::to_owned));
    }
    names
}

fn is_flag(word: &str) -> bool {
    matches!(word.as_bytes(), [b'-', b'-', b'a'..=b'z', ..] | [b'-', b'a'..=b'z' | b'A'..=b'Z'])
}

/// Settings, also those that are printed as `# name: not set`.
fn of_config<'a>(lines: impl Iterator<Item = &'a str>) -> BTreeSet<String> {
    let (mut names, mut section) = (BTreeSet::new(), "");
    for line in lines {
        if line.starts_with('[') {
            section = line;
        } else if let Some((name, _)) = line.split_once(" = ").or(line.split_once(": not set")) {
            names.insert(format!("{section} {}", name.trim_matches(['#', ' '])));
        }
    }
    names
}

/// A command's arity, keys and flags are recorded for readers only.
fn of_redis_command(line: &str) -> String {
    let is_subcommand = line.starts_with("word ");
    if is_subcommand { line } else { line.split(' ').next().unwrap_or(line) }.to_owned()
}
