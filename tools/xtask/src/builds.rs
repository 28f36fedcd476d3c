//! The project's own programs. Each function builds one if it is out of date, and returns its path.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use xshell::{Cmd, cmd};

use crate::step::Context;

/// The server that ships, as the README's first command builds it. It has no planted bugs.
pub(crate) fn server(context: &Context) -> Result<PathBuf> {
    cmd!(context.shell, "cargo build --release --bin sunstar").run()?;
    Ok(context.target.join("release/sunstar"))
}

/// A program among the default members, which shares its build with `cargo test`.
pub(crate) fn tool(context: &Context, name: &str) -> Result<PathBuf> {
    // Without `--tests`, or with `--package`, features differ and everything is built again.
    cmd!(context.shell, "cargo build --bin {name} --test architecture").run()?;
    Ok(context.target.join("debug").join(name))
}

/// A program of a package that is no default member and does not link the server.
pub(crate) fn separate_tool(context: &Context, name: &str) -> Result<PathBuf> {
    cmd!(context.shell, "cargo build --package {name}").run()?;
    Ok(context.target.join("debug").join(name))
}

/// The simulator, optimised and with its assertions. It makes a planted bug only when asked to.
pub(crate) fn simulator(context: &Context) -> Result<PathBuf> {
    cmd!(context.shell, "cargo build --profile hunt --package sunstar-sim --features planted-bugs")
        .run()?;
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
}

/// The server of a release, from the history. It carries little load, so it is not optimised.
pub(crate) fn release(context: &Context, commit: &str) -> Result<PathBuf> {
    let (shell, program) = (&context.shell, context.path(&format!("sunstar-{commit}")));
    if !program.exists() {
        let source = shell.create_temp_dir()?;
        let archive = source.path().join("source.tar");
        cmd!(shell, "git archive --output {archive} {commit}")
            .run()
            .context("a shallow clone lacks the releases: run `git fetch --unshallow`")?;
        let _inside = shell.push_dir(source.path());
        cmd!(shell, "tar --extract --file {archive}").run()?;
        cmd!(
            shell,
            "cargo build --quiet --locked --package sunstar --bin sunstar --target-dir target"
        )
        .envs([("CARGO_PROFILE_DEV_OPT_LEVEL", "0"), ("CARGO_PROFILE_DEV_DEBUG", "false")])
        .env("CARGO_INCREMENTAL", "0")
        .run()?;
        shell.copy_file("target/debug/sunstar", &program)?;
    }
    Ok(program)
}
