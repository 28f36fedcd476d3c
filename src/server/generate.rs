//! `sunstar generate`: shell completions and man pages, from the definition of the command line.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Arg, ArgMatches, Command, value_parser};
use clap_complete::Shell;
use sunstar_cli::command_with_subcommands;
use sunstar_cli::failure::Failure;

pub(super) fn command() -> Command {
    let shell = Arg::new("SHELL").required(true).value_parser(value_parser!(Shell));
    let directory = Arg::new("DIR").required(true).value_parser(value_parser!(PathBuf));
    command_with_subcommands("generate", "Generate shell completions or man pages").subcommands([
        Command::new("completions")
            .about("Print a completion script")
            .arg(shell.help("The shell that will load the script")),
        Command::new("man")
            .about("Write a man page for each command")
            .arg(directory.help("Directory for the pages; created if missing")),
    ])
}

pub(super) fn run(program: Command, matches: &ArgMatches) -> Result<ExitCode, Failure> {
    match matches.subcommand().expect("a command is required") {
        ("man", matches) => {
            write_man_pages(program, matches.get_one::<PathBuf>("DIR").expect("required"))?;
        }
        (_, matches) => print_completions(program, *matches.get_one("SHELL").expect("required"))?,
    }
    Ok(ExitCode::SUCCESS)
}

fn print_completions(mut program: Command, shell: Shell) -> Result<(), Failure> {
    // Generate into a buffer, because the generator panics if a write fails.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut program, "sunstar", &mut script);
    match io::stdout().write_all(&script) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => written.map_err(Failure::general),
    }
}

fn write_man_pages(program: Command, directory: &Path) -> Result<(), Failure> {
    fs::create_dir_all(directory)
        .and_then(|()| clap_mangen::generate_to(program, directory))
        .map_err(|error| {
            Failure::general(format!("cannot write to `{}`: {error}", directory.display()))
        })
}
