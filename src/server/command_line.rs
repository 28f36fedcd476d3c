//! Assembles the command line. Each subcommand is defined in the module that implements it.

use std::ffi::OsString;
use std::process::ExitCode;
use std::sync::LazyLock;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{ArgMatches, Args, Command};
use sunstar_cli::access::AccessFlags;
use sunstar_cli::command_with_subcommands;
use sunstar_cli::failure::Failure;

use super::config::{self, sources, synonyms};
use super::node::{check, recover_password, recover_quorum, start};
use super::{backup, ctl, dev, generate, inspect, keys, migration};
use crate::base::ClusterVersion;
use crate::load;
use crate::wire::frame::PROTOCOL_VERSION;

/// The package version, followed by the commit if `SUNSTAR_COMMIT` was set at build time.
pub(crate) static VERSION: LazyLock<String> = LazyLock::new(|| {
    let version = env!("CARGO_PKG_VERSION");
    match option_env!("SUNSTAR_COMMIT") {
        Some(commit) if !commit.is_empty() => format!("{version} ({commit})"),
        _ => version.to_owned(),
    }
});

/// The output of `--version`. Disk formats are not listed, because the cluster version determines them.
static LONG_VERSION: LazyLock<String> = LazyLock::new(|| {
    let (version, first, newest) = (&*VERSION, ClusterVersion::FIRST, ClusterVersion::NEWEST);
    format!("{version}\nwire protocol: {PROTOCOL_VERSION}\ncluster versions: {first} to {newest}")
});

/// Parses this process's arguments. If they are invalid or ask for help, prints the answer and returns the exit code.
pub(crate) fn parse_args() -> Result<ArgMatches, ExitCode> {
    command().try_get_matches().map_err(|error| {
        let error = with_subcommand_suggestion(with_flag_suggestion(error, std::env::args_os()));
        match error.print() {
            _ if error.use_stderr() => ExitCode::from(2),
            Err(cause) if cause.kind() != std::io::ErrorKind::BrokenPipe => {
                Failure::general(format!("standard output: {cause}")).report()
            }
            _ => ExitCode::SUCCESS,
        }
    })
}

/// Makes an unknown-flag error suggest the setting for which that flag is a synonym, if the subcommand has it.
fn with_flag_suggestion(
    mut error: clap::Error,
    mut words: impl Iterator<Item = OsString>,
) -> clap::Error {
    let Some(ContextValue::String(unknown)) = error.get(ContextKind::InvalidArg) else {
        return error;
    };
    let suggestion = unknown.strip_prefix("--").and_then(synonyms::find_setting);
    let all = command();
    let subcommand = words.find_map(|word| all.find_subcommand(word));
    if let Some((suggestion, subcommand)) = suggestion.zip(subcommand)
        && error.kind() == ErrorKind::UnknownArgument
        && subcommand.get_arguments().any(|it| it.get_long() == Some(suggestion.flag))
    {
        let flag = ContextValue::String(format!("--{}", suggestion.flag));
        error.insert(ContextKind::SuggestedArg, flag);
        // Drop the usage line, because it shows clap's own guess, the flag with the closest spelling.
        error.remove(ContextKind::Usage);
    }
    error
}

/// Makes an unknown-subcommand error suggest the subcommand of `ctl` that was meant, not the one that is spelled alike.
fn with_subcommand_suggestion(mut error: clap::Error) -> clap::Error {
    let Some(ContextValue::String(unknown)) = error.get(ContextKind::InvalidSubcommand) else {
        return error;
    };
    let meant = match unknown.as_str() {
        "leader" | "leaders" => Some("status"),
        "members" => Some("groups"),
        name => ctl::command().find_subcommand(name).map(|_| name),
    };
    if let Some(meant) = meant {
        let suggestion = ContextValue::Strings(vec![format!("sunstar ctl {meant}")]);
        error.insert(ContextKind::SuggestedSubcommand, suggestion);
    }
    error
}

pub(crate) fn command() -> Command {
    let about = "A linearizable, durable, sharded key-value server that speaks Redis' protocol";
    let config_help = "Read settings from this TOML file; may also follow the command";
    command_with_subcommands("sunstar", about)
        .version(VERSION.as_str())
        .long_version(LONG_VERSION.as_str())
        .after_help(EXAMPLES)
        .arg(sources::config_flag().help(config_help))
        .subcommand(start::command())
        .subcommand(dev::command())
        .subcommands(keys::commands())
        .subcommand(keys::session_command())
        .subcommand(keys::watch::command())
        .subcommand(load::command_line::command("bench"))
        .subcommand(migration::import_command())
        .subcommand(backup::export_command())
        .subcommand(ctl::command())
        .subcommand(config::commands::command())
        .subcommand(inspect::command())
        .subcommand(recover_password::command())
        .subcommand(recover_quorum::command())
        .subcommand(check::command())
        .subcommand(generate::command())
        .subcommand(Command::new("version").about("Show the version"))
        .mut_subcommands(|it| {
            let is_remote = REMOTE_COMMANDS.contains(&it.get_name());
            if is_remote { AccessFlags::augment_args(it) } else { it }
        })
}

/// The subcommands that connect to a cluster, and therefore accept credential and TLS flags.
pub(crate) const REMOTE_COMMANDS: &[&str] =
    &["ctl", "export", "import", "put", "append", "get", "delete", "session", "watch"];

const EXAMPLES: &str = "\
Try it:
  sunstar dev                          three local nodes and a short benchmark
  sunstar start                        one node in ./sunstar-data, clients on 127.0.0.1:7400
  sunstar put greeting hello           write a key to either of them
  sunstar get greeting                 read it
  sunstar bench                        measure it; --target names another cluster

Start a cluster (on each host, with its own --node-id):
  sunstar start --node-id n1 --data-dir /var/lib/sunstar \\
    --client-addr 10.0.0.1:7400 --peer-addr 10.0.0.1:7401 --admin-addr 10.0.0.1:7402 \\
    --initial-nodes n1=10.0.0.1:7401/10.0.0.1:7400,n2=10.0.0.2:7401/10.0.0.2:7400,…

Add a node later:
  sunstar start --node-id n4 --data-dir /var/lib/sunstar --join 10.0.0.1:7402 \\
    --client-addr 10.0.0.4:7400 --peer-addr 10.0.0.4:7401 --admin-addr 10.0.0.4:7402

Check and change the cluster:
  sunstar ctl health --admin-addr 10.0.0.1:7402
  sunstar ctl --help

A node reads each setting from its flag, its environment variable (SUNSTAR_SECTION_KEY) or a TOML
file (--config), in that order of precedence. `sunstar config print` lists all settings.";

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use clap::Arg;

    use super::config::layers::Layers;
    use super::sources::{add_flags, config_path};
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        command().debug_assert();
    }

    /// Passes the largest durations and sizes to every flag of `command` and its subcommands. None may panic.
    fn parse_extreme_values(command: &Command) {
        let max = u64::MAX;
        let units = ["", "s", "s1000ms", "s 0.5s 500ms", "years", ".9h", "TiB", "9"];
        for flag in command.get_arguments().filter(|it| it.get_action().takes_values()) {
            let single_arg = Arg::new("flag").value_parser(flag.get_value_parser().clone());
            let mut parser = Command::new("sunstar").arg(single_arg);
            for unit in units {
                let text = format!("{max}{unit}");
                let Ok(read) = parser.try_get_matches_from_mut(["sunstar", &text]) else {
                    continue;
                };
                let is_span = flag.get_value_names().is_some_and(|names| names[0] == "SECONDS");
                let number = read.try_get_one::<u64>("flag").ok().flatten();
                if let Some(seconds) = number.filter(|_| is_span) {
                    assert!(seconds.checked_mul(1_000_000).is_some(), "{}: {text}", flag.get_id());
                }
            }
        }
        command.get_subcommands().for_each(parse_extreme_values);
    }

    #[test]
    fn no_duration_or_size_overflows() {
        let mut command = command();
        command.build();
        parse_extreme_values(&command);
    }

    #[test]
    fn a_misnamed_flag_points_to_the_one_that_was_meant() {
        for (line, is_suggested) in [
            ("sunstar start --cores 2", true),
            ("sunstar dev --threads=2", true),
            ("sunstar get --cores 2", false),
        ] {
            let error = command().try_get_matches_from(line.split(' ')).expect_err(line);
            let text = with_flag_suggestion(error, line.split(' ').map(OsString::from)).to_string();
            assert_eq!(text.contains("--smp"), is_suggested, "{text}");
        }
    }

    #[test]
    fn a_misplaced_subcommand_points_to_the_one_that_was_meant() {
        for (line, meant, not) in [
            ("sunstar status", "'sunstar ctl status'", "'start'"),
            ("sunstar ctl leader", "'sunstar ctl status'", "'leave'"),
            ("sunstar strat", "'start'", "ctl"),
        ] {
            let error = command().try_get_matches_from(line.split(' ')).expect_err(line);
            let text = with_subcommand_suggestion(error).to_string();
            assert!(text.contains(meant) && !text.contains(not), "{text}");
        }
    }

    #[test]
    fn common_command_lines_parse() {
        let name = |line: &str| {
            let matches = command().try_get_matches_from(line.split(' ')).ok()?;
            matches.subcommand_name().map(str::to_owned)
        };
        assert_eq!(name("sunstar set a b").unwrap(), "put");
        assert_eq!(name("sunstar del a").unwrap(), "delete");
        assert_eq!(name("sunstar dev --data-dir d --cpuset 0 --io-backend epoll").unwrap(), "dev");
        assert_eq!(name("sunstar bench").unwrap(), "bench");
        let without_target = name("sunstar bench --protocol resp");
        assert_eq!(without_target, None, "port 6379 may be somebody's Redis");
    }

    #[test]
    fn config_flag_is_accepted_in_any_position() {
        for line in [
            "sunstar --config a config check",
            "sunstar config --config a check",
            "sunstar config check --config a",
            "sunstar --config b start --config a",
        ] {
            let matches = command().try_get_matches_from(line.split(' ')).expect(line);
            assert_eq!(config_path(&matches), Some(PathBuf::from("a")), "{line}");
        }
    }

    #[test]
    fn flags_reach_their_settings() {
        let line = ["sunstar", "start", "--node-id", "n7", "--overprovisioned", "--smp", "3"];
        let matches = command().try_get_matches_from(line).expect("valid");
        let mut layers = Layers::new();
        add_flags(matches.subcommand().expect("start").1, &mut layers);
        assert_eq!(layers.get("node.id").text, "n7");
        assert_eq!(layers.get("reactor.overprovisioned").text, "true");
        assert_eq!(layers.get("reactor.smp").text, "3");
        assert_eq!(layers.get("reactor.cpuset").text, "");
    }
}
