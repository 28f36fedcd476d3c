//! Finds or installs third-party programs. An unavailable program is an error.
//!
//! Only [`debian`] needs root. All else is installed below `target/`.

use std::env;
use std::path::PathBuf;

use anyhow::{Context as _, Result, bail, ensure};
use xshell::cmd;

use crate::step::Context;

/// A program that conda-forge has.
pub(crate) struct Conda {
    name: &'static str,
    package: &'static str,
    /// Whether the program on `PATH` will do, by the output of `--version`.
    is_suitable: fn(&str) -> bool,
    /// Instructions for installing the program without micromamba.
    remedy: &'static str,
}

pub(crate) const CARGO_DENY: Conda = Conda {
    name: "cargo-deny",
    package: "cargo-deny=0.19.0",
    is_suitable: |text| version(text) >= (0, 18),
    remedy: "run `cargo install --locked cargo-deny`",
};
pub(crate) const CARGO_MACHETE: Conda = Conda {
    name: "cargo-machete",
    package: "cargo-machete=0.9.1",
    is_suitable: |text| version(text) >= (0, 9),
    remedy: "run `cargo install --locked cargo-machete`",
};
pub(crate) const NODE: Conda = Conda {
    name: "node",
    package: "nodejs=26",
    is_suitable: |text| version(text) >= (26, 0),
    remedy: "install Node.js 26 or later, with npm",
};
pub(crate) const RCLONE: Conda = Conda {
    name: "rclone",
    package: "rclone=1.73",
    is_suitable: |text| version(text) >= (1, 65),
    remedy: "install rclone 1.65 or later",
};
pub(crate) const REDIS: Conda = Conda {
    name: "redis-server",
    package: "redis-server=7.2",
    is_suitable: |text| version(text) == (7, 2),
    remedy: "install Redis 7.2",
};
/// Later servers, to compare replies with and to import from.
pub(crate) const NEWER_SERVERS: [Conda; 3] = [
    Conda {
        package: "redis-server=7.4",
        is_suitable: |text| version(text) == (7, 4),
        remedy: "install Redis 7.4",
        ..REDIS
    },
    Conda {
        package: "redis-server=8.8",
        is_suitable: |text| version(text) == (8, 8),
        remedy: "install Redis 8.8",
        ..REDIS
    },
    Conda {
        name: "valkey-server",
        package: "valkey-server=9.1",
        is_suitable: |text| version(text) == (9, 1),
        remedy: "install Valkey 9.1",
    },
];
pub(crate) const SHELLCHECK: Conda = Conda {
    name: "shellcheck",
    package: "shellcheck=0.11.0",
    is_suitable: |text| version(text) >= (0, 9),
    remedy: "install ShellCheck 0.9 or later",
};

impl Conda {
    /// Returns the program's path. If it had to be installed, its folder goes first on `PATH`.
    pub(crate) fn get(&self, context: &Context) -> Result<PathBuf> {
        let (shell, Self { name, package, remedy, .. }) = (&context.shell, self);
        if let Some(path) = which(context, name)
            && cmd!(shell, "{path} --version").read().is_ok_and(|text| (self.is_suitable)(&text))
        {
            return Ok(path);
        }
        let prefix = context.path(&package.replace('=', "-"));
        let path = prefix.join("bin").join(name);
        if !path.exists() {
            ensure!(
                which(context, "micromamba").is_some(),
                "`{name}` is missing or unsuitable: {remedy}, or install micromamba to fetch it"
            );
            cmd!(
                shell,
                "micromamba create --quiet --yes --prefix {prefix} --channel conda-forge {package}"
            )
            .run()?;
        }
        put_on_path(context, prefix.join("bin"))?;
        Ok(path)
    }
}

/// Makes a virtual environment with these arguments of `pip install`, puts it first on `PATH`, and returns its Python.
pub(crate) fn python(context: &Context, name: &str, requirements: &[&str]) -> Result<PathBuf> {
    let (shell, folder) = (&context.shell, context.path(&format!("python-{name}")));
    if !folder.join("bin/pip").exists() {
        cmd!(shell, "python3 -m venv {folder}")
            .run()
            .context("install Python 3 with venv (in Debian: python3-venv)")?;
    }
    let python = folder.join("bin/python");
    cmd!(shell, "{python} -m pip install --quiet --disable-pip-version-check {requirements...}")
        .run()?;
    put_on_path(context, folder.join("bin"))?;
    Ok(python)
}

/// Installs those of Debian's packages that are missing. `wanted` has a program or file of each, and its package.
pub(crate) fn debian(context: &Context, wanted: &[(&str, &str)]) -> Result<()> {
    let shell = &context.shell;
    shell.set_var("PATH", shell.var("PATH")? + ":/usr/sbin:/sbin");
    let missing = wanted.iter().filter(|(program, _)| which(context, program).is_none());
    let packages: Vec<&str> = missing.map(|&(_, package)| package).collect();
    if packages.is_empty() {
        return Ok(());
    }
    if !is_root() || which(context, "apt-get").is_none() {
        bail!("install these packages, by their names in Debian: {}", packages.join(" "));
    }
    cmd!(shell, "apt-get update -qq").run()?;
    cmd!(shell, "apt-get install -y -qq --no-install-recommends {packages...}")
        .env("DEBIAN_FRONTEND", "noninteractive")
        .ignore_stdout()
        .run()?;
    Ok(())
}

/// Installs a component of the Rust toolchain, unless `cargo {command}` works.
pub(crate) fn component(context: &Context, command: &str, name: &str) -> Result<()> {
    if cmd!(context.shell, "cargo {command} --version").ignore_stderr().read().is_err() {
        cmd!(context.shell, "rustup component add {name}").run()?;
    }
    Ok(())
}

/// Fails before anything is built, if the step cannot run anyway.
pub(crate) fn need_root(purpose: &str) -> Result<()> {
    ensure!(is_root(), "this step needs root, for {purpose}");
    Ok(())
}

pub(crate) fn which(context: &Context, name: &str) -> Option<PathBuf> {
    let folders = context.shell.var_os("PATH")?;
    env::split_paths(&folders).map(|folder| folder.join(name)).find(|path| path.exists())
}

pub(crate) fn put_on_path(context: &Context, folder: PathBuf) -> Result<()> {
    let others = context.shell.var_os("PATH").unwrap_or_default();
    let folders = std::iter::once(folder).chain(env::split_paths(&others));
    context.shell.set_var("PATH", env::join_paths(folders)?);
    Ok(())
}

fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// The first `major.minor` in `text`, or zeros.
fn version(text: &str) -> (u32, u32) {
    let parse = |word: &str| {
        let mut numbers = word.split('.').map(str::parse);
        Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
    };
    text.split(|letter: char| !letter.is_ascii_digit() && letter != '.')
        .find_map(parse)
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_found_in_what_programs_print() {
        assert_eq!(version("v20.20.2"), (20, 20));
        assert_eq!(version("Redis server v=7.2.11 sha=00000000:0 malloc=jemalloc-5.3.0"), (7, 2));
        assert_eq!(version("ShellCheck - shell script analysis tool\nversion: 0.11.0"), (0, 11));
        assert_eq!(version("no such option."), (0, 0));
    }
}
