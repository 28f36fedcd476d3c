//! `sunstar check`: checks that this machine can run a node, and shows which resources the node would use.

use std::path::Path;
use std::process::ExitCode;

use clap::{ArgMatches, Command};
use serde_json::json;
use sunstar_cli::failure::Failure;
use sunstar_cli::{bool_flag, errln, out, outln, output_flag, table, value_flag, wants_json};

use super::joining;
use crate::base::Micros;
use crate::base::collections::ColdSort;
use crate::io::{CheckStatus, Finding, NodeConfig, Topology, check_machine};
use crate::server::config::machine::MachineResources;
use crate::server::config::membership::Membership;
use crate::server::config::resources::ram_warning;
use crate::server::config::{Config, cpu_list, sources};

const HELP: &str = "\
Run it as the node's user, with the node's settings, while the node is stopped. It changes nothing \
unless --save is given.

Exit codes: 0 the node can run; 1 a check failed; 2 the settings are invalid.";

pub(crate) fn command() -> Command {
    let duration = value_flag("measure-ms", "MS", "How long to measure the disk")
        .value_parser(clap::value_parser!(u64).range(1..=600_000))
        .default_value("3000");
    let save =
        bool_flag("save", "Keep the disk measurements in the data directory, to tune the node");
    let strict = bool_flag("strict", "Exit with 1 on warnings too");
    Command::new("check")
        .about("Check that this machine is fit for a node, and measure its disk")
        .after_help(HELP)
        .args([save, strict, duration, output_flag()])
        .args(sources::setting_flags())
}

pub(crate) fn run(file: Option<&Path>, matches: &ArgMatches) -> Result<ExitCode, Failure> {
    let machine = MachineResources::detect();
    let config = Config::from_layers(&sources::collect_layers(file, matches)?, &machine)?;
    config.load_security().map_err(Failure::usage)?;
    let node = match &config.membership {
        Membership::Initial(_) => config.node_config()?,
        Membership::Joining(joining) => {
            joining::config_for_preflight_checks(&config, joining, None)?
        }
    };
    let duration = Micros::from_millis(*matches.get_one("measure-ms").expect("it has a default"));
    let (system_checks, disk) = check_machine(&node, duration);
    let topology = Finding::ok("topology", Topology::read(&node.cpuset).describe());
    let mut findings = vec![topology, check_cpus(&node, &machine), check_memory(&node, &machine)];
    findings.extend(system_checks);

    let limit = if matches.get_flag("strict") { CheckStatus::Warn } else { CheckStatus::Fail };
    let passed = findings.iter().all(|finding| finding.grade < limit);
    if wants_json(matches) {
        outln!("{}", json!({ "passed": passed, "checks": findings, "disk": disk }));
    } else {
        let rows: Vec<_> = findings.iter().map(finding_row).collect();
        out!("{}", table::render(&rows));
    }
    if matches.get_flag("save") {
        let disk =
            disk.ok_or_else(|| Failure::general("nothing saved: the disk was not measured"))?;
        errln!("Saved {}", disk.save(&node.data_dir).map_err(Failure::general)?.display());
    }
    Ok(if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn check_cpus(config: &NodeConfig, machine: &MachineResources) -> Finding {
    let (cores, cpuset) = (config.smp, &config.cpuset);
    let (placement, crowding) = if config.overprovisioned {
        (format!("sharing CPUs {}", cpu_list::format(cpuset)), None)
    } else {
        let pinned = Topology::read(cpuset).claim(cores);
        let mut taken = pinned.order[..cores].to_vec();
        taken.cold_sort();
        (format!("pinned to CPUs {}", cpu_list::format(&taken)), pinned.warning())
    };
    let quota = machine.cpu_quota.map_or_default(|quota| format!(", cgroup quota {quota}"));
    let available = machine.cpu_quota.map_or(cpuset.len(), |quota| quota.min(cpuset.len()));
    Finding::ok("cpus", format!("--smp {cores}, {placement}{quota}"))
        .warn_if(
            cores > available,
            &format!("Cores will wait for CPU time: set --smp {available}, or allow more CPUs"),
        )
        .warn_if(crowding.is_some(), &crowding.unwrap_or_default())
}

fn check_memory(config: &NodeConfig, machine: &MachineResources) -> Finding {
    let (data, all) = (config.memory_bytes >> 20, machine.memory_bytes >> 20);
    let warning = ram_warning(config, machine);
    Finding::ok("memory", format!("{data} MiB for data, of {all} MiB allowed"))
        .warn_if(warning.is_some(), &warning.unwrap_or_default())
}

fn finding_row(finding: &Finding) -> [String; 3] {
    [finding.grade.label(), finding.name, &finding.message].map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::config::layers::Layers;

    #[test]
    fn only_settings_above_cgroup_limits_cause_warnings() {
        let machine =
            MachineResources { cpus: (0..8).collect(), cpu_quota: Some(2), memory_bytes: 4 << 30 };
        let grades = |file| {
            let mut layers = Layers::new();
            layers.add_file(Path::new("test.toml"), file).unwrap();
            let config = Config::from_layers(&layers, &machine).unwrap().settings.node;
            [check_cpus(&config, &machine).grade, check_memory(&config, &machine).grade]
        };
        assert_eq!(grades(""), [CheckStatus::Ok, CheckStatus::Ok]);
        assert_eq!(grades("reactor.smp = 3"), [CheckStatus::Warn, CheckStatus::Ok]);
        assert_eq!(grades("reactor.memory = '2742MiB'"), [CheckStatus::Ok, CheckStatus::Ok]);
        assert_eq!(grades("reactor.memory = '2743MiB'"), [CheckStatus::Ok, CheckStatus::Warn]);
    }
}
