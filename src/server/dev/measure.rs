//! The load of `sunstar dev` and its figures.

use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

use sunstar_cli::failure::Failure;

use super::interrupt::Interrupt;
use super::options::Options;
use crate::base::Micros;
use crate::client::blocking::Client;
use crate::client::{self, Command};
use crate::load::{self, LoadOptions, Workload};

/// Puts the load on `targets`, until a signal comes at most, and prints its figures; a success only if
/// every command was answered.
///
/// # Errors
/// If it could not run.
pub(crate) fn measure(
    targets: Vec<String>,
    options: &Options,
    interrupt: &mut Interrupt,
) -> Result<ExitCode, Failure> {
    let load = load_options(targets, options);
    eprintln!("\nA load for {} s, {} requests in flight:", options.duration_s, options.in_flight);
    let report = load::run_while(&load, &mut |progress| {
        eprintln!("{progress}");
        !interrupt.wait(GLANCE)
    });
    let report = report.map_err(Failure::failed)?;
    if options.json {
        println!("{}", serde_json::to_string(&report).expect("a report is plain"));
    } else {
        println!("\n{report}");
    }
    Ok(if report.is_clean() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Deletes the keys of the load, by name: the cluster may also hold the user's. A further signal ends this early.
///
/// # Errors
/// If some may be left.
pub(crate) fn delete_keys(
    targets: &[String],
    interrupt: &mut Interrupt,
) -> Result<(), Box<dyn Error>> {
    let mut client = Client::connect(targets, client::Options::default())?;
    let keys: Vec<_> =
        (0..LoadOptions::default().keys).map(|it| format!("load-{it:011}")).collect();
    for batch in keys.chunks(DELETES_MAX) {
        if interrupt.wait_for_another(GLANCE) {
            return Err("stopped by a signal".into());
        }
        let tickets =
            batch.iter().map(|key| client.submit(Command::Delete { key: key.as_bytes() }));
        for ticket in tickets.collect::<Result<Vec<_>, _>>()? {
            client.wait(ticket)?;
        }
    }
    Ok(())
}

/// Deletes in flight.
const DELETES_MAX: usize = 4_096;

/// How long the load looks for a signal, each second.
pub(super) const GLANCE: Duration = Duration::from_micros(1);

fn load_options(targets: Vec<String>, options: &Options) -> LoadOptions {
    LoadOptions {
        targets,
        workload: workload(&options.workload),
        connections: options.connections.min(options.in_flight),
        in_flight: options.in_flight,
        duration: Micros::from_secs(options.duration_s),
        value_size: options.value_size,
        ..LoadOptions::default()
    }
}

fn workload(name: &str) -> Workload {
    match name {
        "put" => Workload::Put,
        "append" => Workload::Append,
        "get" => Workload::Get,
        "mixed" => Workload::Mixed,
        other => unreachable!("`{other}` passed the command line"),
    }
}
