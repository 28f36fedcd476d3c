//! What users and programs met in the last release: it must still be there, unless the changelog announces the break.
//! New things and other words are welcome.

mod documents;
mod names;
mod program;
mod rust;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::{fs, io};

use sunstar_testbed::Testbed;

use crate::release::{self, Release, SURFACE};

/// The lines of each file, by its name without `.txt`.
type Surface = BTreeMap<&'static str, Vec<String>>;

const RUST: &str = "rust";

/// Examples of the bytes that Raft hosts exchange. The libraries' tests write and read exactly these.
const EXAMPLES: [(&str, &str); 3] = [
    ("raft-connection", include_str!("../../../schema/raft-connection.hex")),
    ("raft-frames", include_str!("../../../schema/raft-frames.hex")),
    ("raft-messages", include_str!("../../../schema/raft-messages.hex")),
];

/// Returns what is gone, one line each.
pub(crate) fn check(
    testbed: &Testbed,
    docs: Option<&Path>,
    releases: &[Release],
) -> io::Result<Vec<String>> {
    let today = surface(testbed, docs)?;
    let (mut faults, mut compared) = (Vec::new(), 0);
    for release in releases {
        let Some(folder) = release.part(SURFACE) else { continue };
        let announced = documents::announced_breaks(documents::CHANGELOG, &release.name);
        for file in release::entries(&folder)? {
            let (name, kind) = (&release.name, file.trim_end_matches(".txt"));
            let recorded = release::read_lines(&folder.join(&file))?;
            match today.get(kind) {
                Some(lines) => {
                    let lost = losses(kind, &recorded, lines, &announced);
                    let count = names::names(kind, &recorded).len();
                    println!("{name} {kind}: {} of {count} kept", count - lost.len());
                    faults.extend(lost.iter().map(|loss| format!("{name} {kind}: {loss}")));
                    compared += 1;
                }
                None if kind == RUST => println!("{name} {kind}: not compared without --docs"),
                None => faults.push(format!("{name} {kind}: no check knows this file")),
            }
        }
    }
    if compared == 0 {
        faults.push("no release has a surface".to_owned());
    }
    Ok(faults)
}

/// Writes what the program offers into the folder of a new release.
pub(crate) fn record(testbed: &Testbed, docs: &Path, release: &Path) -> io::Result<()> {
    let folder = release.join(SURFACE);
    fs::create_dir(&folder)?;
    let (mut surface, words) = (surface(testbed, Some(docs))?, documents::words_of_manual()?);
    let is_shown = |item: &String| rust::names(item).iter().all(|&it| words.contains(it));
    surface.entry(RUST).or_default().retain(is_shown);
    let write = |(kind, lines)| release::write_lines(&folder.join(format!("{kind}.txt")), lines);
    surface.into_iter().try_for_each(write)
}

fn surface(testbed: &Testbed, docs: Option<&Path>) -> io::Result<Surface> {
    let items = docs.map(rust::items).transpose()?;
    let mut surface = program::surface(testbed);
    surface.extend(items.map(|items| (RUST, items.into_iter().collect())));
    surface.extend(EXAMPLES.map(|(kind, text)| (kind, text.lines().map(str::to_owned).collect())));
    Ok(surface)
}

fn losses(kind: &str, recorded: &[String], today: &[String], announced: &[&str]) -> Vec<String> {
    let [mut recorded, today]: [BTreeSet<_>; 2] =
        [recorded, today].map(|it| names::names(kind, it));
    recorded.retain(|line| {
        let name = if kind == RUST { Some(rust::names(line)[1]) } else { line.rsplit(' ').next() };
        name.is_none_or(|it| !announced.contains(&it))
    });
    if kind == RUST {
        // No program can name this trait. The compiler derives it, with bounds that differ between its releases.
        recorded.retain(|line| !line.contains(" StructuralPartialEq for "));
        return recorded.iter().filter_map(|item| rust::breakage(item, &today)).collect();
    }
    recorded.difference(&today).map(|name| format!("gone: {name}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What is lost when a program offers what the last release did, with `new` in place of `old`.
    fn planted(kind: &str, old: &str, new: &str) -> Vec<String> {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("releases/f2d885789/surface");
        let recorded = release::read_lines(&folder.join(format!("{kind}.txt"))).unwrap();
        let today: Vec<_> = recorded.iter().map(|line| line.replace(old, new)).collect();
        assert!(today != recorded, "{old}");
        losses(kind, &recorded, &today, &["--cluster-name", "Doubt"])
    }

    #[test]
    fn an_announced_break_passes() {
        for (kind, old, new) in [
            ("help", "--cluster-name <", "--other <"),
            (RUST, "enum Doubt {", "enum Doubt { More,"),
        ] {
            assert_eq!(planted(kind, old, new), Vec::<String>::new());
        }
    }

    #[test]
    fn a_removed_name_is_reported() {
        for (kind, old, new, gone) in [
            ("help", "--join-as <", "--join-at <", "sunstar start --join-as"),
            ("help", "=== sunstar ctl forget", "=== sunstar ctl drop", "sunstar ctl forget"),
            ("help", "SUNSTAR_RESP_FORWARD", "SUNSTAR_RESP_FORWARDS", "SUNSTAR_RESP_FORWARD"),
            ("help", "-h, --help", "    --help", "sunstar ctl -h"),
            ("config", "forward = ", "forwards = ", "[resp] forward"),
            ("config", "# join_as:", "# join_at:", "[cluster] join_as"),
            ("resp-commands", "bitpos arity", "bitposition arity", "bitpos"),
            (
                "metrics",
                "process_max_fds gauge",
                "process_max_fds counter",
                "process_max_fds gauge",
            ),
            ("http-json", "/status: version", "/status: release", "/status: version"),
        ] {
            let lost = planted(kind, old, new);
            assert!(lost.contains(&format!("gone: {gone}")), "{old}: {lost:?}");
        }
    }

    #[test]
    fn a_new_variant_or_field_is_reported() {
        for (old, new) in [
            ("enum End { Front,", "enum End { Middle, Front,"),
            (
                "raft::struct.Lease: pub struct Lease {",
                "raft::struct.Lease: pub struct Lease { pub middle: u8,",
            ),
        ] {
            let lost = planted(RUST, old, new);
            assert!(lost.len() == 1 && lost[0].contains("iddle"), "{old}: {lost:?}");
        }
    }

    #[test]
    fn other_words_defaults_and_flags_of_redis_commands_pass() {
        for (kind, old, new) in [
            ("help", "Listen address", "Address"),
            ("config", "= 200 ", "= 300 "),
            ("resp-commands", " denyoom", ""),
            (RUST, "struct Raft {", "struct Raft { pub more: u8,"),
        ] {
            assert_eq!(planted(kind, old, new), Vec::<String>::new());
        }
    }
}
