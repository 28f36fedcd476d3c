//! Imports point one way inside a directory too: its folders keep an order, and no files import each other in a
//! circle. Tests may import anything.
//!
//! The parts of a folder are its files, its subfolders and its root: `mod.rs`, or a crate's `lib.rs`. An item that
//! the root only re-exports counts as one of the part that defines it.

use std::collections::{BTreeMap, BTreeSet};

use crate::source::{SourceFile, folder_of_crate, named_paths};

/// A directory and its folders, lowest first: each may import only those before it. Single files beside the folders
/// need no place in the order.
pub(crate) const ORDERS: &[(&str, &[&str])] = &[
    (
        "bench/src",
        &["redis", "compare", "cores", "floor", "log", "merged", "raft", "wide", "report", "turns"],
    ),
    ("src/admin", &["replacement"]),
    ("src/cli", &[]),
    ("src/client", &["api", "core", "drivers"]),
    ("src/generator", &[]),
    ("src/kv", &["api", "state", "locks", "calls", "commands", "machine", "snapshot"]),
    (
        "src/kv/commands",
        &[
            "native",
            "keys",
            "strings",
            "bitmaps",
            "hyperloglog",
            "collections",
            "geo",
            "streams",
            "keyspace",
            "blocking",
            "cross",
            "transactions",
            "scripts",
            "rehearsal",
            "entry",
        ],
    ),
    ("src/metrics", &["rules"]),
    (
        "src/placement",
        &["shard_map", "balance", "catalogue", "history", "draft", "master", "planning"],
    ),
    (
        "src/raft",
        &[
            "types",
            "hosting",
            "state",
            "elections",
            "replication",
            "membership",
            "reads",
            "recovery",
            "step",
        ],
    ),
    ("src/raft_server", &["api", "parts", "protocol", "driver", "sessions", "testing", "io"]),
    ("src/raft_server/io", &["tls", "tcp", "disk", "host"]),
    (
        "src/reactor",
        &[
            "messages",
            "convert",
            "peers",
            "pubsub",
            "state",
            "replica",
            "host",
            "recovery",
            "time",
            "leadership",
            "agreement",
            "snapshots",
            "memory",
            "merging",
            "storage",
            "movement",
            "members",
            "admin",
            "users",
            "master",
            "backups",
            "clients",
            "status",
            "turn",
        ],
    ),
    ("src/serial", &[]),
    ("src/txn", &["envelope", "coordinator"]),
    (
        "src/server",
        &["remote", "backup", "config", "keys", "node", "migration", "inspect", "ctl", "dev"],
    ),
    (
        "src/store",
        &[
            "encoding",
            "tree",
            "string",
            "collection",
            "table",
            "indexes",
            "effects",
            "slots",
            "transfer",
        ],
    ),
    (
        "src/resp",
        &[
            "protocol",
            "node",
            "plan",
            "scripts",
            "connection",
            "stats",
            "context",
            "access",
            "node_wide",
            "tracking",
            "blocking",
            "feeds",
            "routing",
            "pubsub",
            "commands",
            "dispatch",
        ],
    ),
];

/// A module's path from the directory that is checked.
type Module = Vec<String>;

/// For each part of one folder, the parts that it imports, and one line where it does.
type Imports = BTreeMap<String, BTreeMap<String, String>>;

/// What is wrong among `files`, which are those below `directory`: one line each.
pub(crate) fn violations(directory: &str, order: &[&str], files: &[SourceFile]) -> Vec<String> {
    let tree = Tree::new(directory, files);
    let rank = |name: &str| order.iter().position(|folder| *folder == name);
    let folders: BTreeSet<&str> = files
        .iter()
        .filter_map(|file| file.path[directory.len() + 1..].split_once('/'))
        .map(|it| it.0)
        .collect();
    let mut found = Vec::new();
    for name in folders.symmetric_difference(&order.iter().copied().collect()) {
        if *name != "tests" && !(rank(name).is_some() && tree.has(&[(*name).to_owned()])) {
            found.push(format!(
                "{directory}/{name}: list exactly the folders in tests/architecture/folders.rs"
            ));
        }
    }
    for (folder, imports) in tree.imports() {
        for (from, targets) in &imports {
            for (to, line) in targets {
                if folder.is_empty() && rank(from).zip(rank(to)).is_some_and(|(from, to)| from < to)
                {
                    found.push(format!("{line}: `{from}` imports `{to}`, which is above it"));
                } else if let Some(back) = route(&imports, to, from, &mut BTreeSet::new()) {
                    found.push(format!("{line}: a circle of imports: {from} → {back}"));
                }
            }
        }
    }
    found
}

/// A chain of imports that leads from one part to another.
fn route<'a>(
    imports: &'a Imports,
    from: &'a str,
    to: &str,
    seen: &mut BTreeSet<&'a str>,
) -> Option<String> {
    if from == to {
        return Some(to.to_owned());
    }
    let mut next = imports.get(from).filter(|_| seen.insert(from))?.keys();
    next.find_map(|next| route(imports, next, to, seen)).map(|rest| format!("{from} → {rest}"))
}

/// Each module of a directory, with the paths into that directory that it names, and where.
struct Tree(BTreeMap<Module, Vec<(Module, String)>>);

impl Tree {
    fn new(directory: &str, files: &[SourceFile]) -> Self {
        let root: Vec<&str> = directory.trim_start_matches("src/").split('/').collect();
        let is_test = |file: &SourceFile| file.module().iter().any(|name| name == "tests");
        let files = files.iter().filter(|file| !is_test(file) && !file.is_generated());
        let modules: BTreeSet<Module> = files.clone().map(SourceFile::module).collect();
        let entry = |file: &SourceFile| {
            let module = file.module();
            // `crate::` begins below the name of a crate's own folder.
            let outside = file.crate_depth();
            let named = named_paths(&module[outside..], &file.text);
            let paths = named.iter().filter(|it| !it.in_tests).filter_map(|named| {
                let path = match named.segments.as_slice() {
                    // Alone, the word is that of `pub(crate)`.
                    [first, rest @ ..] if first == "crate" && !rest.is_empty() => {
                        [&module[..outside], rest].concat()
                    }
                    [first, rest @ ..] if let Some(folder) = folder_of_crate(first) => {
                        [&folder[..], rest].concat()
                    }
                    [_, _, ..]
                        if modules.contains(&[&module[..], &named.segments[..1]].concat()) =>
                    {
                        [&module[..], &named.segments].concat()
                    }
                    _ => return None,
                };
                let is_inside = path.len() > root.len() && path[..root.len()] == root[..];
                is_inside
                    .then(|| (path[root.len()..].to_vec(), format!("{}:{}", file.path, named.line)))
            });
            (module[root.len()..].to_vec(), paths.collect())
        };
        Self(files.map(entry).collect())
    }

    fn has(&self, module: &[String]) -> bool {
        self.0.contains_key(module)
    }

    /// The module that defines what `path` names.
    fn home(&self, path: &[String]) -> Module {
        let depth = (1..=path.len()).take_while(|&depth| self.has(&path[..depth])).count();
        let (module, item) = (&path[..depth], path.get(depth));
        let mut named = self.0.get(module).into_iter().flatten().map(|(path, _)| path);
        let origin =
            named.find(|it| it.len() > depth + 1 && it.starts_with(module) && it.last() == item);
        match origin {
            Some(origin) if self.has(&origin[..=depth]) => self.home(origin),
            _ => module.to_vec(),
        }
    }

    /// Every import, in the innermost folder that holds both its ends.
    fn imports(&self) -> BTreeMap<Module, Imports> {
        let mut all = BTreeMap::<Module, Imports>::new();
        for (from, paths) in &self.0 {
            for (path, line) in paths {
                let to = self.home(path);
                let shared = from.iter().zip(&to).take_while(|(from, to)| from == to).count();
                let part = |module: &Module| {
                    module.get(shared).map_or("(root)", String::as_str).to_owned()
                };
                if *from != to {
                    let targets = all
                        .entry(to[..shared].to_vec())
                        .or_default()
                        .entry(part(from))
                        .or_default();
                    targets.entry(part(&to)).or_insert_with(|| line.clone());
                }
            }
        }
        all
    }
}

#[test]
fn a_folder_that_is_a_crate_keeps_its_place_in_the_order() {
    let files = [("node/mod.rs", "use sunstar_ctl::run;"), ("ctl/lib.rs", "use crate::node::X;")]
        .map(|(path, text)| SourceFile { path: format!("src/server/{path}"), text: text.into() });
    assert_eq!(violations("src/server", &["ctl", "node"], &files), Vec::<String>::new());
    assert_eq!(
        violations("src/server", &["node", "ctl"], &files),
        ["src/server/node/mod.rs:1: `node` imports `ctl`, which is above it"]
    );
}

#[test]
fn a_planted_circle_or_upward_import_is_caught() {
    // `src/server` is a module of its crate, and the others are crates.
    for (directory, root, root_file) in [
        ("src/server", "crate::server", "mod.rs"),
        ("src/kv", "crate", "lib.rs"),
        ("bench/src", "crate", "main.rs"),
    ] {
        let check = |planted_path: &str, planted: &str| {
            let files = [
                (root_file, "pub use high::High; pub struct Top;"),
                ("single.rs", "use ROOT::low::Low;"),
                ("low/mod.rs", "pub use b::Low;"),
                ("low/a.rs", ""),
                ("low/b.rs", "use super::a::A;"),
                ("low/c.rs", "use super::Low;"),
                ("low/tests.rs", "use ROOT::High;"),
                ("high/mod.rs", "use super::single; mod tests { use ROOT::Top; }"),
                ("other/mod.rs", ""),
                ("new/mod.rs", ""),
            ];
            let files = files.iter().filter(|it| it.0 != "new/mod.rs" || it.0 == planted_path);
            let files = files.map(|&(path, text)| SourceFile {
                path: format!("{directory}/{path}"),
                text: [text, if path == planted_path { planted } else { "" }]
                    .concat()
                    .replace("ROOT", root),
            });
            violations(directory, &["low", "high", "other"], &files.collect::<Vec<_>>()).join("\n")
        };
        assert_eq!(check("", ""), "");
        for (path, text, expected) in [
            ("low/a.rs", "use ROOT::other::Other;", "`low` imports `other`, which is above it"),
            ("low/a.rs", "fn f() { ROOT::High::new() }", "`low` imports `high`"),
            ("low/a.rs", "use super::{c::C};", "a → c → b → a"),
            ("low/a.rs", "use super::Low;", "a → b → a"),
            ("low/a.rs", "use super::super::single::f;", "low → single → low"),
            ("high/mod.rs", "use ROOT::Top;", "high → (root) → high"),
            ("new/mod.rs", "", "new: list exactly the folders"),
        ] {
            let found = check(path, text);
            assert!(found.contains(expected), "{directory}/{path}: {text}: {found}");
        }
    }
}
