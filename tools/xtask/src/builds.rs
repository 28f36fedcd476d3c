//! The project's own programs. Each function builds one if it is out of date, and returns its path.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use xshell::{Cmd, PushDir, cmd};

use crate::step::Context;

/// The server that ships, as the README's first command builds it.
pub(crate) fn server(context: &Context) -> Result<PathBuf> {
    cmd!(context.shell, "cargo build --release --bin sunstar").run()?;
    Ok(context.target.join("release/sunstar"))
}

/// Selects the packages that share their build with `cargo test`. Fewer or more would change the features of
/// dependencies, and build everything again.
pub(crate) const TESTED: [&str; 2] = ["--workspace", "--exclude=sunstar-bench"];

/// `cargo test` with `arguments`, which choose among the tests of the workspace.
pub(crate) fn tests<'a>(context: &'a Context, arguments: &str) -> Cmd<'a> {
    cmd!(context.shell, "cargo test {TESTED...}").args(arguments.split_whitespace())
}

/// A program of the workspace, from the tests' build.
pub(crate) fn tool(context: &Context, name: &str) -> Result<PathBuf> {
    // Naming a test brings in the features of dev-dependencies.
    cmd!(context.shell, "cargo build {TESTED...} --bin {name} --test architecture").run()?;
    Ok(context.target.join("debug").join(name))
}

/// The simulator, optimised and with its assertions.
pub(crate) fn simulator(context: &Context) -> Result<PathBuf> {
    cmd!(context.shell, "cargo build --profile hunt --package sunstar-sim").run()?;
    Ok(context.target.join("hunt/sunstar-sim"))
}

/// The documentation of all packages; fails on any warning.
pub(crate) fn docs(context: &Context) -> Result<PathBuf> {
    let command = cargo_for_lints(context).args(["doc", "--workspace", "--no-deps"]);
    command.env("RUSTDOCFLAGS", "-D warnings").run()?;
    Ok(context.target.join("lints/doc"))
}

/// Cargo with a directory of its own, so that lints do not hold the lock that builds wait for.
pub(crate) fn cargo_for_lints(context: &Context) -> Cmd<'_> {
    cmd!(context.shell, "cargo")
        .env("CARGO_TARGET_DIR", context.target.join("lints"))
        .env("CARGO_PROFILE_DEV_OPT_LEVEL", "0")
        // Build scripts compile their C even here, where it never runs. These flags follow the profile's and `CFLAGS`.
        .env("HOST_CFLAGS", "-O0 -DZSTD_NO_INLINE")
}

/// The server of a release, from the history. It carries little load, so it is not optimised.
pub(crate) fn release(context: &Context, commit: &str) -> Result<PathBuf> {
    let program = context.path(&format!("sunstar-{commit}"));
    if !program.exists() {
        let source = context.shell.create_temp_dir()?;
        let _inside = enter_release(context, commit, source.path())?;
        cargo_for_release(context, "build").args(["--bin", "sunstar"]).run()?;
        context.shell.copy_file("target/debug/sunstar", &program)?;
    }
    Ok(program)
}

/// Unpacks a release into `directory`, and makes that the current one. Files get the commit's date, so an earlier build
/// there stays fresh.
pub(crate) fn enter_release<'a>(
    context: &'a Context,
    commit: &str,
    directory: &Path,
) -> Result<PushDir<'a>> {
    let shell = &context.shell;
    let archive = shell.create_dir(directory)?.join("source.tar");
    cmd!(shell, "git archive --output {archive} {commit}")
        .run()
        .context("a shallow clone lacks the releases: run `git fetch --unshallow`")?;
    let inside = shell.push_dir(directory);
    cmd!(shell, "tar --extract --file {archive}").run()?;
    Ok(inside)
}

/// Cargo for the release in the current directory, with the settings that build it soonest.
pub(crate) fn cargo_for_release<'a>(context: &'a Context, verb: &str) -> Cmd<'a> {
    cmd!(context.shell, "cargo {verb} --quiet --locked --package sunstar --target-dir target")
        .envs([("CARGO_PROFILE_DEV_OPT_LEVEL", "0"), ("CARGO_PROFILE_DEV_DEBUG", "false")])
        .env("CARGO_INCREMENTAL", "0")
}
