//! Computes defaults for the CPU and memory settings, and rejects values that exceed the machine's resources.

use sunstar_cli::byte_size;

use super::layers::{ConfigError, Layers};
use super::machine::MachineResources;
use crate::base::limits::CORES_MAX;
use crate::io::NodeConfig;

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
        node.memory_bytes = machine.memory_bytes / 2;
    } else if node.memory_bytes > machine.memory_bytes {
        // Round down to whole MiB, so that the size shown in the error is itself a valid `--memory` value.
        let available = byte_size::format(machine.memory_bytes >> 20 << 20);
        let cause = format!(
            "this process may have {available} in all: give less, best half of it, since state is not \
             all that takes memory"
        );
        return Err(layers.value_error("reactor.memory", &cause));
    }
    Ok(())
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
