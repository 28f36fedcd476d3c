//! Computes defaults for the CPU and memory settings, and rejects values that exceed the machine's resources.

use sunstar_cli::byte_size;

use super::layers::{ConfigError, Layers};
use super::machine::MachineResources;
use crate::base::limits::CORES_MAX;
use crate::io::NodeConfig;

/// The manual's rule for RAM: so many tenths of `--memory`, and a fixed part for each core.
const RAM_TENTHS_OF_MEMORY: u64 = 14;
const RAM_BYTES_PER_CORE: u64 = 128 << 20;

pub(super) fn fit_config_to_machine(
    node: &mut NodeConfig,
    layers: &Layers,
    machine: &MachineResources,
) -> Result<(), ConfigError> {
    if node.cpuset.is_empty() {
        node.cpuset.clone_from(&machine.cpus);
    }
    let allowed = machine.check_cpus_allowed(&node.cpuset);
    allowed.map_err(|cause| layers.value_error("reactor.cpuset", &cause))?;
    node.cpu_quota = machine.cpu_quota;
    resolve_overprovisioned(node, layers, machine)?;
    let (cpus, smp) = (node.cpuset.len(), node.smp);
    if smp == 0 {
        node.smp = cpus.min(machine.cpu_quota.unwrap_or(cpus)).min(CORES_MAX);
    } else if smp > cpus && !node.overprovisioned {
        let cause = format!(
            "{cpus} CPUs cannot carry {smp} pinned cores: lower it, widen --cpuset, or give \
             --overprovisioned"
        );
        return Err(layers.value_error("reactor.smp", &cause));
    }
    if node.memory_bytes == 0 {
        node.memory_bytes = default_memory(machine);
    } else if node.memory_bytes > machine.memory_bytes {
        // Round down to whole MiB, so that the size shown in the error is itself a valid `--memory` value.
        let available = byte_size::format(machine.memory_bytes >> 20 << 20);
        let advised = advised_memory_max(node, machine) >> 20;
        let cause = format!(
            "this process may have {available} in all: give {advised}MiB or less, since state is not \
             all that takes memory"
        );
        return Err(layers.value_error("reactor.memory", &cause));
    }
    Ok(())
}

/// Returns a warning if `--memory` leaves too little of the RAM for everything else.
pub(crate) fn ram_warning(node: &NodeConfig, machine: &MachineResources) -> Option<String> {
    let advised = advised_memory_max(node, machine) >> 20;
    (node.memory_bytes >> 20 > advised).then(|| {
        format!(
            "Writes may be refused before --memory is used: allow {} MiB of RAM, or set --memory {advised}MiB or less",
            planned_ram_bytes(node).div_ceil(1 << 20)
        )
    })
}

const fn planned_ram_bytes(node: &NodeConfig) -> u64 {
    (node.memory_bytes * RAM_TENTHS_OF_MEMORY).div_ceil(10) + node.smp as u64 * RAM_BYTES_PER_CORE
}

/// Returns the largest `--memory` that the rule for RAM allows, or the default if that is more.
fn advised_memory_max(node: &NodeConfig, machine: &MachineResources) -> u64 {
    let shared = machine.memory_bytes.saturating_sub(node.smp as u64 * RAM_BYTES_PER_CORE);
    (shared * 10 / RAM_TENTHS_OF_MEMORY).max(default_memory(machine))
}

const fn default_memory(machine: &MachineResources) -> u64 {
    machine.memory_bytes / 2
}

/// Enables `overprovisioned` if only a CPU quota limits the process. Its CPUs are then shared: pinning would crowd all
/// containers onto the same few, and polling would use up the quota.
fn resolve_overprovisioned(
    node: &mut NodeConfig,
    layers: &Layers,
    machine: &MachineResources,
) -> Result<(), ConfigError> {
    let polling = "reactor.idle_poll_time_us";
    let is_open = !["reactor.overprovisioned", "reactor.cpuset", polling]
        .iter()
        .any(|it| layers.is_explicitly_set(it));
    node.overprovisioned |= is_open && machine.cpu_quota.is_some();
    if node.overprovisioned {
        if layers.is_explicitly_set(polling) && node.idle_poll_time_us > 0 {
            let cause = "polling and --overprovisioned exclude each other: drop one";
            return Err(layers.value_error(polling, cause));
        }
        node.idle_poll_time_us = 0;
    }
    Ok(())
}
