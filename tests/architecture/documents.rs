//! The documents stay short, can be reached from the README, and name only what exists.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Bytes of `README.md`, at most: details belong in `docs/`.
const README_BYTES_MAX: usize = 6 << 10;

/// Lines of `ARCHITECTURE.md`, at most: a longer guide is not read.
const GUIDE_LINES_MAX: usize = 300;

/// Bytes of `ARCHITECTURE.md`, at most, so that long lines cannot evade the limit above.
const GUIDE_BYTES_MAX: usize = 19 << 10;

/// The documents outside `docs/`.
const OTHER_PAGES: [&str; 8] = [
    "README.md",
    "ARCHITECTURE.md",
    "CONTRIBUTING.md",
    "CHANGELOG.md",
    "bench/README.md",
    "schema/README.md",
    "tests/compat/README.md",
    "tests/system/clients/README.md",
];

/// What is wrong with the documents of the repository at `root`, one line each.
pub(crate) fn violations(root: &Path) -> Vec<String> {
    let mut found = Vec::new();
    for (name, max) in [("README.md", README_BYTES_MAX), ("ARCHITECTURE.md", GUIDE_BYTES_MAX)] {
        if read(&root.join(name)).len() > max {
            found.push(format!("{name}: more than {max} bytes"));
        }
    }
    if read(&root.join("ARCHITECTURE.md")).lines().count() > GUIDE_LINES_MAX {
        found.push(format!("ARCHITECTURE.md: more than {GUIDE_LINES_MAX} lines"));
    }
    let reachable = reachable_from(root.join("README.md"));
    for name in pages(root) {
        let path = root.join(&name);
        found.extend(missing(root, &name, &read(&path)));
        if !path.canonicalize().is_ok_and(|path| reachable.contains(&path)) {
            found.push(format!("{name}: no links lead here from README.md"));
        }
    }
    found
}

/// The files and headings that `text`, the document called `name`, refers to and that do not exist.
pub(crate) fn missing(root: &Path, name: &str, text: &str) -> Vec<String> {
    let page = root.join(name);
    let bases = [page.with_file_name(""), root.to_owned(), root.join("src")];
    let mut found = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        let files = sources(line).filter(|path| !bases.iter().any(|base| base.join(path).exists()));
        let targets = links(line).filter(|target| !resolves(&page, text, target));
        let gone = files.chain(targets);
        found.extend(gone.map(|path| format!("{name}:{number}: `{path}` is not there")));
    }
    found
}

fn pages(root: &Path) -> BTreeSet<String> {
    let files = |folder: &'static str| {
        let entries = root.join(folder).read_dir().expect(folder);
        entries.map(move |it| format!("{folder}/{}", it.expect("a file").file_name().display()))
    };
    ["docs", "docs/contributing"]
        .into_iter()
        .flat_map(files)
        .filter(|name| has_extension(name, "md"))
        .chain(OTHER_PAGES.map(str::to_owned))
        .collect()
}

/// The canonical paths of all pages that a chain of links leads to.
fn reachable_from(start: PathBuf) -> BTreeSet<PathBuf> {
    let (mut reached, mut pending) = (BTreeSet::new(), vec![start]);
    while let Some(page) = pending.pop() {
        if page.canonicalize().is_ok_and(|page| reached.insert(page)) {
            let text = read(&page);
            let files = links(&text).filter_map(|target| target.split('#').next());
            let pages = files.filter(|file| has_extension(file, "md"));
            pending.extend(pages.map(|file| page.with_file_name(file)));
        }
    }
    reached
}

/// Whether a link to `target` works on `page`, whose content is `text`.
fn resolves(page: &Path, text: &str, target: &str) -> bool {
    match target.split_once('#') {
        None => page.with_file_name(target).exists(),
        Some(("", anchor)) => has_anchor(text, anchor),
        Some((file, anchor)) => std::fs::read_to_string(page.with_file_name(file))
            .is_ok_and(|text| has_anchor(&text, anchor)),
    }
}

/// A heading's anchor is its text in lower case, without punctuation and with hyphens for spaces.
fn has_anchor(text: &str, anchor: &str) -> bool {
    text.lines().filter(|line| line.starts_with('#')).any(|line| {
        let mut heading = line.trim_start_matches(['#', ' ']).to_lowercase().replace(' ', "-");
        heading.retain(|letter| letter.is_alphanumeric() || "-_".contains(letter));
        heading == anchor
    })
}

/// Source files that are named in backquotes, with a folder.
fn sources(line: &str) -> impl Iterator<Item = &str> {
    let quoted = line.split('`').skip(1).step_by(2);
    quoted.filter(|text| has_extension(text, "rs") && text.contains('/'))
}

/// The targets of links within the repository.
fn links(text: &str) -> impl Iterator<Item = &str> {
    let targets = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    targets.filter(|target| !target.contains("://"))
}

fn has_extension(path: &str, extension: &str) -> bool {
    Path::new(path).extension().is_some_and(|found| found == extension)
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}
