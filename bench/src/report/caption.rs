//! The lines under a section's tables: what was measured, and on which machine.

use std::process::Command;

use crate::error::BenchError;
use crate::figures::Spread;
use crate::markdown::range;
use crate::nodes;
use crate::rig::Rig;

/// What the captions of one run have in common.
pub(super) struct Caption {
    /// One sentence that names the server and the machine.
    pub(super) setup: String,
}

impl Caption {
    /// # Errors
    /// If the server does not run, or `/proc` cannot be read.
    pub(super) fn new(rig: &Rig, commit: Option<String>) -> Result<Self, BenchError> {
        // The checkout says nothing about a program that was built at another time.
        let is_built_now = rig.options.sunstar.is_none() && std::env::var_os("CARGO").is_some();
        let commit = commit.or_else(|| is_built_now.then(checked_out).flatten());
        let commit = commit.map_or_default(|commit| format!(" at commit `{commit}`"));
        let version = nodes::version(&rig.sunstar)?;
        Ok(Self { setup: format!("Sunstar {version}{commit}, on {}.", machine()?) })
    }

    pub(super) fn text(&self, peer: Option<String>, probes_us: &[f64]) -> String {
        let Self { setup } = self;
        let peer = peer.map_or_default(|peer| format!("With {peer}. "));
        let disk = range(Spread::of(probes_us.iter().copied()));
        format!("{setup}\n{peer}A raw durable write took {disk} µs.")
    }
}

fn checked_out() -> Option<String> {
    let arguments = ["describe", "--always", "--dirty", "--exclude=*"];
    let output = Command::new("git").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

fn machine() -> Result<String, BenchError> {
    let read = |path| std::fs::read_to_string(path).map_err(BenchError::io(path));
    let (cpuinfo, meminfo) = (read("/proc/cpuinfo")?, read("/proc/meminfo")?);
    let cpus = std::thread::available_parallelism().map_err(BenchError::io("counting CPUs"))?;
    let model = field(&cpuinfo, "model name").unwrap_or(std::env::consts::ARCH);
    let total_kib: u64 = field(&meminfo, "MemTotal")
        .and_then(|total| total.trim_end_matches(" kB").parse().ok())
        .ok_or_else(|| BenchError::Failed("/proc/meminfo has no MemTotal".into()))?;
    let memory_gib = total_kib.div_ceil(1 << 20);
    let release = read("/proc/sys/kernel/osrelease")?;
    let kernel = release.split(['-', '+', '\n']).next().unwrap_or_default();
    Ok(format!("{cpus} CPUs ({model}), {memory_gib} GiB of RAM, Linux {kernel}"))
}

/// The value of the first line of the form `name : value`.
pub(super) fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let mut pairs = text.lines().filter_map(|line| line.split_once(':'));
    pairs.find(|(key, _)| key.trim() == name).map(|(_, value)| value.trim())
}
