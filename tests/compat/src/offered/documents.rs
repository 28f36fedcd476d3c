//! What the documents promise: the manual shows what is kept, and the changelog announces what is not.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

pub(super) const CHANGELOG: &str = include_str!("../../../../CHANGELOG.md");

/// The names in backquotes under "Interfaces that break", in the sections of `changelog` after the release `commit`.
pub(super) fn announced_breaks<'a>(changelog: &'a str, commit: &str) -> Vec<&'a str> {
    let newer = changelog.split_once(&format!("(commit {commit})")).unwrap_or_default().0;
    let sections = newer.split("\n##").filter(|it| it.starts_with("# Interfaces that break\n"));
    sections.flat_map(|it| it.split('`').skip(1).step_by(2)).collect()
}

/// The words of this checkout's manual and its examples, without the pages for contributors.
pub(super) fn words_of_manual() -> io::Result<BTreeSet<String>> {
    let mut paths: Vec<PathBuf> = vec![Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs")];
    let mut words = BTreeSet::new();
    while let Some(path) = paths.pop() {
        if path.is_dir() && !path.ends_with("contributing") {
            for entry in fs::read_dir(path)? {
                paths.push(entry?.path());
            }
        } else if path.extension().is_some_and(|it| it == "md" || it == "rs") {
            let text = fs::read_to_string(path)?;
            words.extend(
                text.split(|it: char| !it.is_alphanumeric() && it != '_').map(str::to_owned),
            );
        }
    }
    Ok(words)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_later_breaks_are_announced() {
        let changelog = "## 2\n### Interfaces that break\n- `a` and `--b`\n### Fixed\n- `c`\n\
                         ## 1 (commit one)\n### Interfaces that break\n- `d`\n";
        assert_eq!(announced_breaks(changelog, "one"), ["a", "--b"]);
        assert_eq!(announced_breaks(changelog, "unknown"), [] as [&str; 0]);
    }

    #[test]
    fn the_manual_shows_the_client_and_no_internals() {
        let words = words_of_manual().unwrap();
        assert!(words.contains("compare_and_set") && !words.contains("SUNSTAR_STORMS"));
    }
}
