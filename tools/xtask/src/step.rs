//! Defines a step (a named check) and the context that it runs in.

use std::path::PathBuf;

use anyhow::Result;
use xshell::Shell;

/// One check.
#[derive(Clone, Copy)]
pub(crate) struct Step {
    pub(crate) name: &'static str,
    pub(crate) about: &'static str,
    pub(crate) run: fn(&Context) -> Result<()>,
    /// Whether the step is CPU-bound and runs in the background, while other steps wait.
    pub(crate) is_background: bool,
    /// The step's relative share of a bug hunt's time. With 0, it has no time budget.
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

/// The environment of a step.
pub(crate) struct Context {
    /// A shell whose working directory is the project root.
    pub(crate) shell: Shell,
    /// Cargo's output directory, as an absolute path.
    pub(crate) target: PathBuf,
    pub(crate) budget: Budget,
}

impl Context {
    pub(crate) fn new(shell: Shell, budget: Budget) -> Self {
        let target = shell.var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into());
        let target = shell.current_dir().join(target);
        // This overrides Cargo's other target directory settings, so that steps run the binaries just built.
        shell.set_var("CARGO_TARGET_DIR", &target);
        Self { shell, target, budget }
    }

    /// A path among the logs and installed programs of the checks.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.target.join("xtask").join(name)
    }
}
