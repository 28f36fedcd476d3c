//! Lints for Python, JavaScript and shell files, and types for Python that is not a test.
//!
//! Each linter first gets a file with a planted fault. A configuration that lets everything pass is thereby noticed,
//! also while the project has no new file in that language.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::path::Path;

use anyhow::{Result, ensure};
use xshell::{Cmd, cmd};

use crate::programs;
use crate::step::Context;

const EXEMPT: &str = include_str!("../exempt.txt");

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Language {
    Python,
    JavaScript,
    Shell,
}

/// A file with one fault, and the name under which its linter reports it.
struct Planted {
    name: &'static str,
    text: &'static str,
    rule: &'static str,
}

pub(crate) fn lint(context: &Context) -> Result<()> {
    let shell = &context.shell;
    let listed = cmd!(shell, "git ls-files -z --cached --others --exclude-standard").read()?;
    let paths = listed.split_terminator('\0').filter(|path| !exempt().any(|old| old == *path));
    let files: Vec<(&str, Language)> = paths
        .filter_map(|path| Some((path, language(path, &shell.read_binary_file(path).ok()?)?)))
        .collect();
    let written_in = |wanted| -> Vec<&str> {
        files.iter().filter(|(_, language)| *language == wanted).map(|&(path, _)| path).collect()
    };
    for path in exempt() {
        ensure!(shell.path_exists(path), "{path} is gone: remove it from tools/xtask/exempt.txt");
    }
    python(context, &written_in(Language::Python))?;
    javascript(context, &written_in(Language::JavaScript))?;

    let shellcheck = programs::SHELLCHECK.get(context)?;
    let planted = Planted { name: "planted.sh", text: "#!/bin/sh\nrm $1\n", rule: "SC2086" };
    check(context, || cmd!(shell, "{shellcheck}"), &planted, &[written_in(Language::Shell)])
}

fn python(context: &Context, files: &[&str]) -> Result<()> {
    let shell = &context.shell;
    let python = programs::python(context, "lints", &["ruff==0.17.9", "mypy==2.5.0"])?;
    let planted = Planted { name: "planted.py", text: "import os\n", rule: "F401" };
    let ruff = || cmd!(shell, "{python} -m ruff check --no-cache --config .ruff.toml");
    check(context, ruff, &planted, &[files.to_vec()])?;

    // Scripts in different folders may have the same name, which mypy takes for one module.
    let mut by_folder: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for path in files.iter().filter(|path| !is_test(path)) {
        by_folder.entry(Path::new(path).parent()).or_default().push(path);
    }
    let planted = Planted { name: "planted.py", text: "def f(x): ...\n", rule: "no-untyped-def" };
    let cache = context.path("mypy");
    let mypy = || cmd!(shell, "{python} -m mypy --config-file .mypy.ini --cache-dir {cache}");
    check(context, mypy, &planted, &by_folder.into_values().collect::<Vec<_>>())
}

fn javascript(context: &Context, files: &[&str]) -> Result<()> {
    let shell = &context.shell;
    let node = programs::NODE.get(context)?;
    let folder = shell.create_dir(context.path("eslint"))?;
    for file in shell.read_dir("tools/xtask/eslint")? {
        shell.copy_file(file, &folder)?;
    }
    cmd!(shell, "npm ci --silent --no-audit --no-fund --prefer-offline --prefix {folder}").run()?;
    let script = folder.join("node_modules/eslint/bin/eslint.js");
    let config = folder.join("eslint.config.js");
    let planted = Planted { name: "planted.js", text: "unknown();\n", rule: "no-undef" };
    let eslint = || cmd!(shell, "{node} {script} --max-warnings 0 --config {config}");
    check(context, eslint, &planted, &[files.to_vec()])
}

/// Expects `linter` to report the planted fault, and nothing in any of `batches`.
fn check<'a>(
    context: &Context,
    linter: impl Fn() -> Cmd<'a>,
    planted: &Planted,
    batches: &[Vec<&str>],
) -> Result<()> {
    // Within the project, wherever Cargo's output goes: ESLint looks at nothing else.
    let path = Path::new("target/xtask/planted").join(planted.name);
    context.shell.write_file(&path, planted.text)?;
    let output = linter().arg(&path).ignore_status().output()?;
    let report = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(
        !output.status.success() && report.contains(planted.rule),
        "`{}` did not report a planted {}:\n{report}",
        linter(),
        planted.rule
    );
    for files in batches.iter().filter(|files| !files.is_empty()) {
        linter().args(files).run()?;
    }
    Ok(())
}

fn exempt() -> impl Iterator<Item = &'static str> {
    EXEMPT.lines().filter(|line| !line.starts_with('#'))
}

/// Detects a script's language by its extension, or else by its shebang line.
fn language(path: &str, content: &[u8]) -> Option<Language> {
    let of_word = |word: &str| match word {
        "py" | "python" | "python3" => Some(Language::Python),
        "js" | "cjs" | "mjs" | "node" => Some(Language::JavaScript),
        "sh" | "bash" | "dash" => Some(Language::Shell),
        _ => None,
    };
    Path::new(path).extension().and_then(OsStr::to_str).and_then(of_word).or_else(|| {
        let line = content.strip_prefix(b"#!")?.split(|&byte| byte == b'\n').next()?;
        str::from_utf8(line).ok()?.split([' ', '/']).find_map(of_word)
    })
}

/// Judges by the file's name alone, so that the drivers and helpers under `tests` are type-checked too.
fn is_test(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or(path);
    name.starts_with("test_") || name.ends_with("_check.py")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_is_known_by_its_extension_or_its_first_line() {
        assert_eq!(language("tools/a.py", b""), Some(Language::Python));
        assert_eq!(language("src/page.mjs", b""), Some(Language::JavaScript));
        assert_eq!(language(".ci/run", b"#!/usr/bin/env bash\n"), Some(Language::Shell));
        assert_eq!(language("tools/run.v2", b"#!/usr/bin/python3 -u\n"), Some(Language::Python));
        assert_eq!(language("src/lib.rs", b"#![doc = \"a\"]\n// sh\n"), None);
    }

    #[test]
    fn only_tests_go_without_types() {
        assert!(is_test("tests/system/test_pods.py"));
        assert!(is_test("tests/system/clients/frameworks/rq_check.py"));
        assert!(!is_test("tests/system/limits/memory.py"));
        assert!(!is_test("tools/contests/tests.py"));
    }
}
