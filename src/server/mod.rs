//! The `sunstar` program: command line, configuration, launch.
//!
//! | folder | job |
//! |---|---|
//! | `cli` | flags and text that subcommands share |
//! | `config` | the table of settings, their sources, and the checks between them |
//! | `remote` | calling running nodes |
//! | `keys` | `put`, `append`, `get`, `delete` and `session` |
//! | `node` | `start`, `check` and the repairs of a stopped node |
//! | `backup`, `migration` | data out and in: `ctl backup`, `ctl restore`, `export`, `import` |
//! | `inspect`, `ctl`, `dev` | the subcommands of these names |
//!
//! Each folder imports only from the folders listed before it. `cli` (in `src/cli`), `remote`, `backup`, `migration`
//! and `ctl` are crates, which compile in parallel with `io`.
//!
//! Exit codes: 0 success; 1 the command failed or was rejected, a benchmark had errors, an inspection found damage, or
//! the cluster is not healthy; 2 the command line or the configuration is invalid; 3 no node responds, or the command
//! timed out; 4 the key of `get` or `delete` does not exist.

mod command_line;
mod config;
mod dev;
mod generate;
mod inspect;
mod keys;
mod node;
pub mod parsers;
#[cfg(test)]
mod reference;

use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use clap::{ArgMatches, FromArgMatches};
use rustix::fs::{Access, Mode, access};
use rustix::process::umask;
use signal_hook::consts::{SIGINT, SIGTERM, SIGXFSZ};
use signal_hook::flag;
use sunstar_cli::access::AccessFlags;
use sunstar_cli::failure::Failure;
use sunstar_cli::{outln, output};
use {sunstar_backup_driver as backup, sunstar_ctl as ctl, sunstar_migration as migration};

pub use self::config::settings::{SETTINGS, Setting};
use crate::load;

/// Parses the command line and runs the subcommand.
pub fn main() -> ExitCode {
    // With a handler, a write beyond the limit on file sizes fails like any other, instead of ending the process.
    flag::register(SIGXFSZ, Arc::default()).expect("the signal can be caught");
    // Nearly every file of this program holds keys or passwords.
    let users_mask = umask(Mode::RWXG | Mode::RWXO);
    keep_temporary_files_on_disk();
    if let Some(code) = backup::maybe_run_worker() {
        return code;
    }
    let all = match command_line::parse_args() {
        Ok(all) => all,
        Err(code) => return code,
    };
    let file = config::sources::config_path(&all);
    let (name, matches) = all.subcommand().expect("a command is required");
    if all.contains_id("config")
        && !["start", "dev", "check", "config", "recover-password", "recover-quorum"]
            .contains(&name)
    {
        let cause = format!("--config is for settings of a node, and `{name}` has none: drop it");
        return Failure::usage(cause).report();
    }
    if command_line::REMOTE_COMMANDS.contains(&name) {
        match AccessFlags::from_arg_matches(matches).expect("it has these flags").load_access() {
            Ok(access) => sunstar_remote::connection::set_auth_and_tls(access),
            Err(cause) => return Failure::usage(cause).report(),
        }
    }
    // Process 1 of a container gets only the signals that it handles.
    if std::process::id() == 1 && !handles_stop_signals(name, matches) {
        for signal in [SIGINT, SIGTERM] {
            flag::register_conditional_shutdown(signal, 128 + signal, Arc::new(true.into()))
                .expect("the signal can be caught");
        }
    }
    // These hold little but buffers that come and go, and each thread would clear huge pages for them.
    if ["import", "export", "ctl", "inspect"].contains(&name) {
        crate::io::stop_using_huge_pages();
    }
    let done = match (name, matches.subcommand()) {
        ("start", _) => Ok(node::start::run(file, matches)),
        // `SUNSTAR_CONFIG` names the file of a real node, which is none of `dev`'s business.
        ("dev", _) => dev::run(all.get_one("config"), matches),
        ("put" | "append" | "get" | "delete", _) => Ok(keys::run(name, matches)),
        ("session", _) => Ok(keys::open_session(matches)),
        ("watch", _) => Ok(keys::watch::run(matches)),
        ("import", _) => migration::import(matches),
        ("export", _) => backup::export(matches),
        ("bench", _) => {
            Ok(load::command_line::run("sunstar", matches, Some(sunstar_remote::http::try_get)))
        }
        ("ctl", Some((name, matches))) => ctl::run(name, matches),
        ("config", Some(("check", matches))) => config::commands::validate(file, matches),
        ("config", Some(("print", matches))) => {
            config::commands::print_config(file.as_deref(), matches)
        }
        ("inspect", Some(("backup", matches))) => backup::inspect(matches),
        ("inspect", Some(("backups", matches))) => backup::list(matches),
        ("inspect", Some(("history", matches))) => inspect::check_history(matches),
        ("inspect", Some((name, matches))) => inspect::inspect(name, matches),
        ("recover-password", _) => node::recover_password::run(file.as_deref(), matches),
        ("recover-quorum", _) => node::recover_quorum::run(file.as_deref(), matches),
        ("check", _) => node::check::run(file.as_deref(), matches),
        ("generate", _) => {
            umask(users_mask);
            generate::run(command_line::command(), matches)
        }
        ("version", _) => Ok(print_version()),
        _ => unreachable!("every command is matched above"),
    };
    output::exit_code(done.unwrap_or_else(|failure| failure.report()))
}

/// Makes `/var/tmp` the default of `TMPDIR`. An export, a restore or an import puts all data there, and `/tmp` is often
/// in RAM. Source: systemd's `file-hierarchy(7)`.
fn keep_temporary_files_on_disk() {
    let on_disk = Path::new("/var/tmp");
    let is_chosen = std::env::var_os("TMPDIR").is_some_and(|it| !it.is_empty());
    // A container with a read-only root usually has a volume only at `/tmp`.
    if !is_chosen && access(on_disk, Access::WRITE_OK).is_ok() {
        _ = tempfile::env::override_temp_dir(on_disk);
    }
}

/// Returns whether a subcommand stops in order at SIGINT and SIGTERM.
fn handles_stop_signals(name: &str, matches: &ArgMatches) -> bool {
    match (name, matches.subcommand()) {
        ("ctl", Some(("backup", matches))) => matches.get_flag("follow"),
        ("bench", _) => matches.contains_id("history"),
        _ => matches!(name, "start" | "dev"),
    }
}

fn print_version() -> ExitCode {
    outln!("sunstar {}", *command_line::VERSION);
    ExitCode::SUCCESS
}
