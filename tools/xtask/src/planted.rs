//! Plants the bugs of `tests/planted` in a copy of the project, and hunts them there.
//!
//! That folder has a patch for each crate, and in `files` the new files at their paths in the copy.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use xshell::{Cmd, Shell, cmd};

use crate::step::Context;

const PATCHES: &str = "tests/planted";
const NEW_FILES: &str = "tests/planted/files";

/// Every build of the copy selects all of these. Otherwise features would differ, and crates be compiled again.
const PACKAGES: &str = "base raft merge wal store kv txn client reactor test-reactor search sim";

pub(crate) fn check_patches(context: &Context) -> Result<()> {
    let patches = patches(&context.shell)?;
    cmd!(context.shell, "git apply --check {patches...}")
        .quiet()
        .run()
        .context("repair the planted bugs with `cargo xtask planted-edit`")
}

pub(crate) fn hunt_with_suites(context: &Context) -> Result<()> {
    let shell = update_copy(context)?;
    let targets = ["--lib", "--test=raft", "--test=reactor", "--test=planted"];
    let build = cargo(&shell, "test").args(targets).arg("--no-run");
    let messages = build.arg("--message-format=json-render-diagnostics").read()?;
    let programs = messages.lines().filter_map(|line| {
        let message: Value = serde_json::from_str(line).ok()?;
        message["executable"].as_str().map(PathBuf::from)
    });
    let hunts = cargo(&shell, "test").args(["--no-fail-fast", "--test=raft", "--test=planted"]);
    let hunts = hunts.env("SUNSTAR_SUITES", std::env::join_paths(programs)?);
    Ok(hunts.args(["planted", "--", "--nocapture"]).run()?)
}

pub(crate) fn hunt_with_simulator(context: &Context) -> Result<()> {
    hunt_with_program(context, "sunstar-sim")
}

pub(crate) fn hunt_with_search(context: &Context) -> Result<()> {
    hunt_with_program(context, "sunstar-search")
}

fn hunt_with_program(context: &Context, name: &str) -> Result<()> {
    let shell = update_copy(context)?;
    // With a test among the targets, dependencies get the features that they have for the suites.
    cargo(&shell, "build").args(["--bin", name, "--test=planted"]).run()?;
    let program = context.path("planted/target/debug").join(name);
    Ok(cmd!(shell, "{program} --planted-bugs").run()?)
}

/// Makes a copy for a contributor to edit. Its Git index has the project without bugs.
pub(crate) fn edit(context: &Context) -> Result<()> {
    let (shell, copy) = (&context.shell, context.path("planted/edit"));
    ensure!(!copy.exists(), "{} may have edits: save or delete it first", copy.display());
    copy_project(shell, &copy)?;
    cmd!(shell, "git -C {copy} add --all --force").quiet().run()?;
    copy_new_files(shell, &copy)?;
    for patch in patches(shell)? {
        let apply = cmd!(shell, "git -C {copy} apply --reject {patch}").ignore_status().output()?;
        if !apply.status.success() {
            eprint!("{}", String::from_utf8_lossy(&apply.stderr));
        }
    }
    println!("Edit {}, and then run `cargo xtask planted-save`.", copy.display());
    Ok(())
}

/// Rewrites `tests/planted` from the edited copy, and deletes that.
pub(crate) fn save(context: &Context) -> Result<()> {
    let (shell, copy) = (&context.shell, context.path("planted/edit"));
    ensure!(copy.exists(), "there is nothing to save: run `cargo xtask planted-edit` first");
    let rejected = cmd!(shell, "git -C {copy} ls-files --others '*.rej'").read()?;
    ensure!(rejected.is_empty(), "apply these by hand, and delete them:\n{rejected}");
    let added = cmd!(shell, "git -C {copy} ls-files --others --exclude-standard").read()?;
    let mut by_crate = BTreeMap::<_, String>::new();
    let changed = cmd!(shell, "git -C {copy} ls-files --modified").read()?;
    for file in changed.lines() {
        // With less context, a hunk that only adds lines could fit in the wrong place.
        let diff = cmd!(shell, "git -C {copy} diff-files --unified=2 -- {file}").output()?;
        let diff = String::from_utf8(diff.stdout)?;
        // The hashes of the files would change with every edit.
        let lines = diff.split_inclusive('\n').filter(|line| !line.starts_with("index "));
        by_crate.entry(file.split('/').nth(1).unwrap_or("root")).or_default().extend(lines);
    }
    shell.remove_path(PATCHES)?;
    for (name, patch) in by_crate {
        shell.write_file(format!("{PATCHES}/{name}.patch"), patch)?;
    }
    for file in added.lines() {
        copy_if_changed(&copy.join(file), &shell.current_dir().join(NEW_FILES).join(file))?;
    }
    Ok(shell.remove_path(copy)?)
}

/// Brings the hunts' copy up to date, and returns a shell in it.
fn update_copy(context: &Context) -> Result<Shell> {
    check_patches(context)?;
    let (shell, patches) = (context.shell.clone(), patches(&context.shell)?);
    let (temporary, copy) =
        (shell.create_temp_dir()?, shell.create_dir(context.path("planted/source"))?);
    let fresh = temporary.path();
    copy_project(&shell, fresh)?;
    copy_new_files(&shell, fresh)?;
    cmd!(shell, "git -C {fresh} apply {patches...}").quiet().run()?;
    shell.remove_path(fresh.join(".git"))?;
    for file in files_in(&copy)?.iter().filter(|file| !fresh.join(file).exists()) {
        shell.remove_path(copy.join(file))?;
    }
    copy_folder(fresh, &copy)?;
    shell.set_var("CARGO_TARGET_DIR", context.path("planted/target"));
    // Otherwise expect-test takes the outermost workspace, which is the original.
    shell.set_var("CARGO_WORKSPACE_DIR", &copy);
    shell.change_dir(copy);
    Ok(shell)
}

fn cargo<'a>(shell: &'a Shell, verb: &str) -> Cmd<'a> {
    let packages = PACKAGES.split(' ').map(|name| format!("--package=sunstar-{name}"));
    cmd!(shell, "cargo {verb} {packages...}")
}

fn patches(shell: &Shell) -> Result<Vec<PathBuf>> {
    let mut paths = shell.read_dir(PATCHES)?;
    paths.retain(|path| path.extension().is_some_and(|it| it == "patch"));
    Ok(paths)
}

/// Copies the working tree into a new repository. In a mere folder of another one, `git apply` would skip every file.
fn copy_project(shell: &Shell, to: &Path) -> Result<()> {
    cmd!(shell, "git init --quiet {to}").quiet().run()?;
    let files = cmd!(shell, "git ls-files -z --cached --others --exclude-standard").read()?;
    let root = shell.current_dir();
    let mut files = files.split('\0').filter(|file| root.join(file).is_file());
    files.try_for_each(|file| copy_if_changed(&root.join(file), &to.join(file)))
}

fn copy_new_files(shell: &Shell, to: &Path) -> Result<()> {
    copy_folder(&shell.current_dir().join(NEW_FILES), to)
}

fn copy_folder(from: &Path, to: &Path) -> Result<()> {
    files_in(from)?.iter().try_for_each(|file| copy_if_changed(&from.join(file), &to.join(file)))
}

/// An unchanged file keeps its date, so that Cargo does not compile it again.
fn copy_if_changed(from: &Path, to: &Path) -> Result<()> {
    if fs::read(to).ok() != Some(fs::read(from)?) {
        fs::create_dir_all(to.parent().context("a file has a folder")?)?;
        fs::copy(from, to)?;
    }
    Ok(())
}

/// Returns the paths of all files below `folder`, relative to it.
fn files_in(folder: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let name = PathBuf::from(entry.file_name());
        if entry.file_type()?.is_dir() {
            files.extend(files_in(&entry.path())?.iter().map(|file| name.join(file)));
        } else {
            files.push(name);
        }
    }
    Ok(files)
}
