//! `cargo xtask`: every check of the project, in the three tiers of `docs/contributing/testing.md`.
//!
//! A step builds and installs what it needs, so any step can run alone. A tier is only a list of steps.

mod builds;
mod full;
mod gate;
mod hunt;
mod planted;
mod programs;
mod runner;
mod scripts;
mod step;

use std::env;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{self, ExitCode};

use anyhow::{Context as _, Result};
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use xshell::{Shell, cmd};

use runner::OnFailure;
use step::{Budget, Context, Step};

/// The tiers, with the words that run them.
const TIERS: [(&str, &[Step]); 4] = [
    ("gate", gate::STEPS),
    ("full", full::STEPS),
    ("full --long", full::LONG),
    ("hunt", hunt::STEPS),
];

fn main() -> ExitCode {
    let arguments = command_line().get_matches();
    match leave_cargo_run().and_then(|()| perform(&arguments)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Starts this program again without the variables in which `cargo run` describes its package, if they are set.
/// Build scripts watch them, so `ring` and all above it would be built anew after every plain `cargo` command.
fn leave_cargo_run() -> Result<()> {
    let names = env::vars_os().map(|(name, _)| name).filter(|name| {
        let name = name.to_string_lossy();
        name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")
    });
    let mut again = process::Command::new(env::current_exe()?);
    for name in names {
        again.env_remove(name);
    }
    if again.get_envs().len() == 0 {
        return Ok(());
    }
    Err(again.args(env::args_os().skip(1)).exec().into())
}

fn command_line() -> Command {
    let minutes = Arg::new("minutes")
        .long("minutes")
        .value_name("N")
        .value_parser(value_parser!(u64).range(1..=1_000_000))
        .default_value("60")
        .help("How long to hunt");
    let seed = Arg::new("seed")
        .long("seed")
        .value_name("N")
        .value_parser(value_parser!(u64).range(..hunt::SEED_END))
        .help("The first seed of a hunt [default: a fresh one]");
    let long = Arg::new("long").long("long").action(ArgAction::SetTrue);
    let worker = Arg::new("worker").long("worker").action(ArgAction::SetTrue).hide(true);
    let names = Arg::new("steps").value_name("STEP").num_args(1..).required(true);
    let release = Arg::new("release").value_name("NAME").required(true);
    Command::new("cargo xtask")
        .bin_name("cargo xtask")
        .about("Runs the project's checks, by tier or by the names of steps")
        .after_help(list())
        .arg_required_else_help(true)
        .args_conflicts_with_subcommands(true)
        .subcommand_negates_reqs(true)
        .args([names.help("Steps to run, in this order"), worker])
        .args([minutes.clone().default_value("5"), seed.clone()])
        .subcommand(Command::new("gate").about("What every change must pass"))
        .subcommand(
            Command::new("full")
                .about("Checks with other people's programs and real disks; needs root")
                .arg(long.help("Also the steps that take hours together, before a release")),
        )
        .subcommand(
            Command::new("hunt")
                .about("Looks for new bugs with fresh seeds; needs root")
                .args([minutes, seed]),
        )
        .subcommand(
            Command::new("planted-edit").about("Makes a copy with the planted bugs, to edit"),
        )
        .subcommand(Command::new("planted-save").about("Rewrites tests/planted from that copy"))
        .subcommand(
            Command::new("record")
                .about("Records what this commit stores and offers, as a release that is kept")
                .arg(release.help("The release's folder in tests/compat: its commit")),
        )
}

fn perform(arguments: &ArgMatches) -> Result<()> {
    let shell = Shell::new()?;
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2);
    shell.change_dir(root.context("the project's root")?);
    shell.set_var("SUNSTAR_TESTBED_WHOLE", "1");
    let context = |budget| Context::new(shell.clone(), budget);
    match arguments.subcommand() {
        Some(("gate", _)) => runner::run(&context(Budget::NONE), gate::STEPS, OnFailure::Stop),
        Some(("full", arguments)) => {
            let long = if arguments.get_flag("long") { full::LONG } else { &[] };
            runner::run(&context(Budget::NONE), &[full::STEPS, long].concat(), OnFailure::GoOn)
        }
        Some(("hunt", arguments)) => {
            runner::run(&context(budget(arguments)), hunt::STEPS, OnFailure::GoOn)
        }
        Some(("planted-edit", _)) => planted::edit(&context(Budget::NONE)),
        Some(("planted-save", _)) => planted::save(&context(Budget::NONE)),
        Some(("record", arguments)) => {
            let name = arguments.get_one::<String>("release").context("the release's name")?;
            record(&context(Budget::NONE), name)
        }
        _ => {
            let names = arguments.get_many::<String>("steps").into_iter().flatten();
            let steps = names.map(|name| find(name)).collect::<Result<Vec<_>>>()?;
            let context = context(budget(arguments));
            if arguments.get_flag("worker") {
                return runner::work(&context, &steps);
            }
            let steps: Vec<Step> = steps.into_iter().map(Step::in_foreground).collect();
            runner::run(&context, &steps, OnFailure::Stop)
        }
    }
}

fn budget(arguments: &ArgMatches) -> Budget {
    Budget {
        minutes: arguments.get_one("minutes").copied().unwrap_or_default(),
        seed: arguments.get_one("seed").copied().unwrap_or_else(hunt::fresh_seed),
    }
}

fn record(context: &Context, name: &str) -> Result<()> {
    let (server, docs) = (builds::server(context)?, builds::docs(context)?);
    let compat = builds::tool(context, "sunstar-compat")?;
    Ok(cmd!(context.shell, "{compat} record {name} {server} --docs {docs}").run()?)
}

fn steps() -> impl Iterator<Item = Step> {
    TIERS.into_iter().flat_map(|(_, steps)| steps).copied()
}

fn find(name: &str) -> Result<Step> {
    steps()
        .find(|step| step.name == name)
        .with_context(|| format!("there is no step `{name}`; `cargo xtask --help` lists them"))
}

fn list() -> String {
    let tiers = TIERS.map(|(tier, steps)| {
        let rows = steps.iter().map(|step| format!("  {:<16}{}", step.name, step.about));
        format!("Steps of `{tier}`:\n{}", rows.collect::<Vec<_>>().join("\n"))
    });
    tiers.join("\n\n")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_command_line_is_sound() {
        command_line().debug_assert();
    }

    #[test]
    fn every_step_can_be_named() {
        let command_line = command_line();
        let mut names: BTreeSet<&str> =
            command_line.get_subcommands().map(Command::get_name).collect();
        for step in steps() {
            assert!(names.insert(step.name), "`{}` names two things", step.name);
        }
    }

    #[test]
    fn the_manual_has_every_step_in_the_row_of_its_tier() {
        let manual = include_str!("../../../docs/contributing/testing.md");
        for (tier, steps) in TIERS {
            let head = format!("| `cargo xtask {}", if tier == "hunt" { "hunt " } else { tier });
            let row = manual.lines().find(|line| line.starts_with(&head)).expect(tier);
            for step in steps {
                assert!(row.contains(&format!("`{}`", step.name)), "{tier}: {}", step.name);
            }
        }
    }
}
