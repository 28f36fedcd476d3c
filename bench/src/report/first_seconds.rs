//! The load that `sunstar dev` puts on its new cluster, beside the same load later.

use std::ffi::OsStr;
use std::time::Duration;

use crate::child::{Server, directory_in};
use crate::compare::{Printed, run_bench};
use crate::error::BenchError;
use crate::figures::{Spread, to_f64};
use crate::markdown::{range, table};
use crate::rig::Rig;

/// Returns the section's table.
pub(super) fn measure(rig: &Rig) -> Result<String, BenchError> {
    let round = |round| {
        eprintln!("round {round} | dev");
        first_and_later(rig)
    };
    let rounds: Vec<_> = (1..=rig.options.rounds.get()).map(round).collect::<Result<_, _>>()?;
    let row = |name: &str, figure: fn(&Printed) -> f64| {
        let figures = rounds.iter().map(|runs| runs.each_ref().map(figure));
        let spreads = [
            Spread::of(figures.clone().map(|[first, _]| first)),
            Spread::of(figures.clone().map(|[_, later]| later)),
            Spread::of(figures.map(|[first, later]| first / later)),
        ];
        format!("{name} | {}", spreads.map(range).join(" | "))
    };
    let rows = [
        row("Thousands of commands per second", |run| to_f64(run.ops) / run.duration_s / 1e3),
        row("p50, ms", |run| run.p50_us / 1e3),
        row("p99, ms", |run| run.p99_us / 1e3),
    ];
    Ok(table("Figure | First five seconds | Later | First ÷ later", rows))
}

fn first_and_later(rig: &Rig) -> Result<[Printed; 2], BenchError> {
    let directory = directory_in(&rig.options.dir)?;
    let (data, log) = (directory.path().join("data"), directory.path().join("dev.log"));
    let flags = ["dev", "--output=json", "--resp-port=0", "--dir"].map(OsStr::new);
    let arguments = flags.into_iter().chain([data.as_os_str()]);
    let mut dev = Server::start("sunstar dev", &rig.sunstar, arguments, &log)?;
    let mut said = String::new();
    rig.interrupt.wait_until("`sunstar dev` ends its load", TIMEOUT, || {
        dev.check_alive()?;
        said = std::fs::read_to_string(&log).map_err(BenchError::io(log.display().to_string()))?;
        // It says this when it has also deleted the load's keys.
        Ok(said.contains("The nodes run until Ctrl-C"))
    })?;
    let (first, targets) = read(&said)
        .ok_or_else(|| BenchError::Failed(format!("`sunstar dev` gave no result: {said}")))?;
    // In all else, `dev` and `bench` have the same defaults.
    let line = format!("--target={targets} --workload=mixed --warmup=5s --duration=5s");
    let later = run_bench(&rig.sunstar, line.split(' '), &rig.interrupt)?;
    dev.terminate();
    Ok([first.without_errors()?, later.without_errors()?])
}

/// Finds the load's result and the nodes' client addresses in the output of `sunstar dev`.
fn read(said: &str) -> Option<(Printed, String)> {
    let result = said.lines().find_map(|line| serde_json::from_str(line).ok())?;
    let targets: Vec<_> =
        said.split("  clients ").skip(1).filter_map(|rest| rest.split(' ').next()).collect();
    (!targets.is_empty()).then(|| (result, targets.join(",")))
}

const TIMEOUT: Duration = Duration::from_mins(2);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn result_and_addresses_are_found_among_other_lines() {
        let nodes = "  n1  clients 127.0.0.1:7400  plain redis 127.0.0.1:7379\n  \
                     n2  clients 127.0.0.1:7403  plain redis 127.0.0.1:7380\n";
        let result = r#"{"ops":9,"duration_s":5,"p50_us":1,"p99_us":2,"p999_us":3,"errors":0,"unknown":0,"cpu_s":1}"#;
        let (first, targets) = read(&format!("{nodes}{result}\nTry:")).unwrap();
        assert_eq!((first.ops, targets.as_str()), (9, "127.0.0.1:7400,127.0.0.1:7403"));
        assert!(read(nodes).is_none() && read(result).is_none());
    }
}
