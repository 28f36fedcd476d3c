//! Reads the manual's pages and tables.

use std::collections::BTreeSet;
use std::path::Path;

use crate::REPOSITORY;

#[track_caller]
pub(crate) fn assert_same<T: Ord + std::fmt::Debug>(
    documented: impl IntoIterator<Item = T>,
    actual: impl IntoIterator<Item = T>,
) {
    let (documented, actual) = (BTreeSet::from_iter(documented), BTreeSet::from_iter(actual));
    assert!(
        documented == actual,
        "missing from the manual: {:#?}\nonly in the manual: {:#?}",
        actual.difference(&documented).collect::<Vec<_>>(),
        documented.difference(&actual).collect::<Vec<_>>(),
    );
}

/// The cells of each row of the table whose first column is headed `title`.
pub(crate) fn rows<'a>(page: &'a str, title: &'a str) -> impl Iterator<Item = Vec<&'a str>> {
    let (_, table) = page.split_once(&format!("\n\n| {title} |")).expect(title);
    let rows = table.lines().skip(2).map_while(|line| line.strip_prefix('|'));
    rows.map(|row| row.split('|').collect())
}

pub(crate) fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// Returns the text between each `start` and the next `end`.
pub(crate) fn between<'a>(text: &'a str, start: &str, end: &str) -> impl Iterator<Item = &'a str> {
    text.split(start).skip(1).filter_map(move |rest| rest.split(end).next())
}

pub(crate) fn read(path: impl AsRef<Path>) -> String {
    let path = Path::new(REPOSITORY).join(path);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}
