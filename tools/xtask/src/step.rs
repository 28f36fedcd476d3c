//! A named check, and what it is given.

use std::path::PathBuf;

use anyhow::Result;
use xshell::Shell;

/// One check.
#[derive(Clone, Copy)]
pub(crate) struct Step {
    pub(crate) name: &'static str,
    pub(crate) about: &'static str,
    pub(crate) run: fn(&Context) -> Result<()>,
    /// It needs only CPU time, and takes what the other steps leave while they wait.
    pub(crate) is_background: bool,
    /// Its part of a hunt's time, relative to the other steps. With 0 it takes as long as it takes.
    pub(crate) weight: u64,
}

impl Step {
    pub(crate) const fn new(
        name: &'static str,
        about: &'static str,
        run: fn(&Context) -> Result<()>,
    ) -> Self {
        Self { name, about, run, is_background: false, weight: 0 }
    }

    pub(crate) const fn in_background(self) -> Self {
        Self { is_background: true, ..self }
    }

    pub(crate) const fn in_foreground(self) -> Self {
        Self { is_background: false, ..self }
    }

    pub(crate) const fn with_weight(self, weight: u64) -> Self {
        Self { weight, ..self }
    }
}

/// How long to hunt, and from which seed. Other steps ignore it.
#[derive(Clone, Copy)]
pub(crate) struct Budget {
    pub(crate) minutes: u64,
    pub(crate) seed: u64,
}

impl Budget {
    pub(crate) const NONE: Self = Self { minutes: 0, seed: 0 };
}

/// What a step works with.
pub(crate) struct Context {
    /// Its directory is the project's root.
    pub(crate) shell: Shell,
    /// Cargo's output directory, as an absolute path.
    pub(crate) target: PathBuf,
    pub(crate) budget: Budget,
}

impl Context {
    pub(crate) fn new(shell: Shell, budget: Budget) -> Self {
        let target = shell.var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into());
        let target = shell.current_dir().join(target);
        // It overrides Cargo's other ways to name one, so what is run is what was just built.
        shell.set_var("CARGO_TARGET_DIR", &target);
        Self { shell, target, budget }
    }

    /// A path among the logs and installed programs of the checks.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.target.join("xtask").join(name)
    }
}
