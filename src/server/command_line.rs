//! The command line: what can be typed, and its help.

mod ctl;

use std::path::PathBuf;
use std::sync::LazyLock;

use clap::{Arg, ArgAction, ArgMatches, Args, Command};

use super::layers::Layers;
use super::setting::{Kind, SETTINGS, Setting};
use crate::base::{ClusterVersion, GroupId, NodeId};
use crate::load::{self, access::AccessFlags};
use crate::wire::frame::PROTOCOL_VERSION;

/// The version, and the commit if whoever built it said which (`SUNSTAR_COMMIT`).
pub(crate) static VERSION: LazyLock<String> = LazyLock::new(|| {
    let version = env!("CARGO_PKG_VERSION");
    match option_env!("SUNSTAR_COMMIT") {
        Some(commit) if !commit.is_empty() => format!("{version} ({commit})"),
        _ => version.to_owned(),
    }
});

/// What `--version` prints. The disk formats belong to the cluster version.
static LONG_VERSION: LazyLock<String> = LazyLock::new(|| {
    let (version, first, newest) = (&*VERSION, ClusterVersion::FIRST, ClusterVersion::NEWEST);
    format!("{version}\nwire protocol: {PROTOCOL_VERSION}\ncluster versions: {first} to {newest}")
});

/// The whole command line.
pub(crate) fn command() -> Command {
    Command::new("sunstar")
        .version(VERSION.as_str())
        .long_version(LONG_VERSION.as_str())
        .about("A linearizable, durable, sharded key-value server: thread-per-core, io_uring, Raft")
        .after_help(EXAMPLES)
        .subcommand_required(true)
        .arg_required_else_help(true)
        .arg(file().help("Read settings from this TOML file; may also follow the command"))
        .subcommand(start())
        .subcommand(dev())
        .subcommand(load::command_line::command("bench"))
        .subcommand(super::migration::import_command())
        .subcommand(super::backup::export_arguments(ctl::governing(
            "export",
            "Write one moment of the cluster to an RDB file that Redis loads",
        )))
        .subcommand(ctl::ctl())
        .subcommand(config())
        .subcommand(inspect())
        .subcommand(recover_password())
        .subcommand(recover_quorum())
        .subcommand(super::check::command().args(settings()))
        .subcommand(super::generate::command())
        .subcommand(Command::new("version").about("Show the version"))
        .mut_subcommands(|it| {
            if CALLERS.contains(&it.get_name()) { AccessFlags::augment_args(it) } else { it }
        })
}

/// The commands that call a cluster through `http`, and so take a user and certificates.
pub(crate) const CALLERS: &[&str] = &["ctl", "export", "import"];

const EXAMPLES: &str = "\
Try it:
  sunstar dev                          three local nodes and a short benchmark
  sunstar start                        one node in ./sunstar-data, clients on 127.0.0.1:7400
  sunstar bench --target HOST:PORT     measure a running cluster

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

fn start() -> Command {
    Command::new("start")
        .about("Run a node; the first start creates its data directory")
        .long_about(
            "Run a node; the first start creates its data directory.\n\n\
             On SIGTERM or SIGINT the node transfers leadership of its groups to other nodes, \
             finishes requests in flight and exits with 0; a second signal ends it at once. \
             SIGHUP reloads the log level, the certificates and the [security] settings.",
        )
        .args(settings())
        .arg(
            Arg::new(EXIT_WITH_PARENT)
                .long(EXIT_WITH_PARENT)
                .value_name("PID")
                .value_parser(clap::value_parser!(i32))
                .hide(true)
                .help("Stop when process PID, which started this one, is gone"),
        )
}

/// The hidden flag by which `dev` ties its nodes to its own life.
pub(crate) const EXIT_WITH_PARENT: &str = "exit-with-parent";

fn recover_password() -> Command {
    Command::new("recover-password")
        .about("On a stopped node: give the default user all rights and the --password-file")
        .args(settings())
}

fn recover_quorum() -> Command {
    Command::new("recover-quorum")
        .about("Last resort: rewrite the voters of a group that has lost its majority for good")
        .long_about(
            "Last resort: rewrite the voters of a group that has lost its majority for good. \
             Run it on a stopped node, with the settings that node starts with. Without \
             --i-understand-that-data-may-be-lost it only shows what the node holds.\n\n\
             Acknowledged writes that this node never received are lost. Writes that it did \
             receive take effect, even if they were never acknowledged. Never restart the lost \
             members with their data: two clusters would run under one name. If several members \
             survive, stop them all and use the one whose last entry has the highest term, then \
             the highest index.",
        )
        .args(settings())
        .arg(
            Arg::new(GROUPS)
                .long(GROUPS)
                .value_name("GROUP,…")
                .value_delimiter(',')
                .required(true)
                .help("Group numbers, or `all` for every group with a replica on this node"),
        )
        .arg(
            Arg::new(VOTERS)
                .long(VOTERS)
                .value_name("NODE,…")
                .value_delimiter(',')
                .value_parser(clap::value_parser!(NodeId))
                .required(true)
                .help("The new voters: surviving nodes, including this one"),
        )
        .arg(
            Arg::new(ABANDON)
                .long(ABANDON)
                .value_name("GROUP,…")
                .value_delimiter(',')
                .value_parser(clap::value_parser!(GroupId))
                .help("Groups of which no replica is left on any node; their slots begin empty"),
        )
        .arg(
            Arg::new(CONSENT)
                .long(CONSENT)
                .action(ArgAction::SetTrue)
                .help("Make the change; without this flag it is a dry run"),
        )
}

/// Which groups `recover-quorum` is for.
pub(crate) const GROUPS: &str = "group";
/// One group.
pub(crate) const GROUP: &str = "group";
/// Who is to vote in them.
pub(crate) const VOTERS: &str = "voters";
/// Which groups are lost altogether.
pub(crate) const ABANDON: &str = "abandon";
/// That it is meant.
pub(crate) const CONSENT: &str = "i-understand-that-data-may-be-lost";

fn inspect() -> Command {
    let core = Arg::new(CORE)
        .long(CORE)
        .value_name("NUMBER")
        .value_parser(clap::value_parser!(u16))
        .help("Only this core's directory");
    let group = Arg::new(GROUP)
        .long(GROUP)
        .value_name("GROUP")
        .value_parser(clap::value_parser!(GroupId))
        .help("Only this group, such as g1");
    let entries = Arg::new(ENTRIES)
        .long(ENTRIES)
        .action(ArgAction::SetTrue)
        .help("List what each batch holds: entries, hard states, restarts");
    let of_cores = |name, about| part(name, about).arg(core.clone()).arg(group.clone());
    Command::new("inspect")
        .about("Show and verify the data directory of a stopped node")
        .after_help(INSPECT_HELP)
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(part("superblock", "Show both superblock slots and which is current"))
        .subcommand(super::backup::inspect_command().arg(output()))
        .subcommand(part("map", "Show the node's shard map: nodes, groups, slots"))
        .subcommand(
            of_cores("log", "Show log segments, batches, and each group's entries in them")
                .arg(entries),
        )
        .subcommand(of_cores("snapshot", "Show each snapshot's group, log position and contents"))
        .subcommand(of_cores(
            "sessions",
            "Show the sessions in each group's newest snapshot, and the requests logged after \
             it",
        ))
}

const INSPECT_HELP: &str = "\
Verifies every checksum, writes nothing and takes no lock. Stop the node first: a write in progress
looks incomplete or damaged.

Exit codes: 0 no damage; 1 damage was found and is listed; 2 nothing could be read.";

fn part(name: &'static str, about: &'static str) -> Command {
    let path = Arg::new(PATH)
        .value_name("DIR")
        .required(true)
        .help("The node's data directory, or one file in it");
    Command::new(name).about(about).arg(path).arg(output())
}

/// Where `inspect` looks.
pub(crate) const PATH: &str = "path";
/// One core of those there.
pub(crate) const CORE: &str = "core";
/// Whether single entries are shown.
pub(crate) const ENTRIES: &str = "entries";

fn config() -> Command {
    Command::new("config")
        .about("Check a configuration file, or show the effective settings")
        .arg(file())
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(
            Command::new("check")
                .about("Validate a configuration file; exit with 0 if it is valid")
                .arg(Arg::new("file").value_name("FILE").help("The file; or use --config"))
                .arg(file()),
        )
        .subcommand(
            Command::new("print")
                .about("Print every effective setting as TOML, with its source")
                .args(settings()),
        )
}

fn dev() -> Command {
    Command::new("dev")
        .about("Start three local nodes, run a short benchmark, and keep serving until Ctrl-C")
        .arg(
            Arg::new("dir")
                .long("dir")
                .value_name("DIR")
                .help("Keep the nodes' data here; default: a temporary directory, removed at exit"),
        )
        .arg(
            Arg::new("keep")
                .long("keep")
                .action(ArgAction::SetTrue)
                .help("Do not remove the temporary directory"),
        )
        .arg(number("base-port", "PORT").help(
            "First of nine consecutive ports for the nodes; three more may be used for Redis \
             clients. Default: free ports",
        ))
        .arg(number("resp-port", "PORT").help(
            "First of three consecutive ports for Redis clients; 0 picks free ports. Default: \
             6379, or free ports if any of the three is taken",
        ))
        .arg(number("smp", "CORES").default_value("1").help("Cores per node"))
        .arg(number("groups", "COUNT").value_parser(clap::value_parser!(u64).range(1..=16_384)).help(
"Raft groups [default: one per core]. One is fastest on few CPUs, but `redis-benchmark \
             --cluster` needs several"))
        .arg(Arg::new("resp-forward").long("resp-forward").action(ArgAction::SetTrue).help(
            "Behave like one Redis server, for clients without cluster support. The default of \
             --groups is then 1",
        ))
        .arg(
            Arg::new("once")
                .long("once")
                .action(ArgAction::SetTrue)
                .help("Exit after the benchmark, with 0 only if every command was answered"),
        )
        .arg(
            number("duration", "SECONDS")
                .default_value("5")
                .help("Duration of the benchmark; 0 skips it"),
        )
        .arg(
            number("in-flight", "COUNT")
                .default_value("256")
                .help("Number of outstanding commands in the benchmark"),
        )
        .arg(
            number("connections", "COUNT")
                .default_value("4")
                .help("Number of clients in the benchmark"),
        )
        .arg(
            Arg::new("workload")
                .long("workload")
                .value_parser(["put", "append", "get", "mixed"])
                .default_value("mixed")
                .help("Commands of the benchmark; mixed is half puts, half gets"),
        )
        .arg(number("value-size", "BYTES").default_value("16").help("Size of each value"))
        .arg(output())
}

fn number(name: &'static str, placeholder: &'static str) -> Arg {
    Arg::new(name).long(name).value_name(placeholder).value_parser(clap::value_parser!(u64))
}

pub(super) fn output() -> Arg {
    Arg::new("output").long("output").value_parser(["text", "json"]).default_value("text").help(
        "Output format; json prints one object to standard output, the rest to standard \
             error",
    )
}

/// A flag for each setting, and the file that may hold them.
fn settings() -> Vec<Arg> {
    std::iter::once(file()).chain(SETTINGS.iter().map(flag)).collect()
}

/// The file that may hold settings. It may be named before the command, too.
fn file() -> Arg {
    Arg::new(FILE).long(FILE).value_name("FILE").help("Read settings from this TOML file")
}

/// The flag, and the variable that says the same.
const FILE: &str = "config";
const FILE_VARIABLE: &str = "SUNSTAR_CONFIG";

/// The file that is named for the command, last if several times; else the one of the environment.
pub(crate) fn file_of(matches: &ArgMatches) -> Option<PathBuf> {
    let named = named_in(matches).map(PathBuf::from);
    named.or_else(|| std::env::var_os(FILE_VARIABLE).map(PathBuf::from))
}

fn named_in(matches: &ArgMatches) -> Option<&String> {
    let behind = matches.subcommand().and_then(|(_, matches)| named_in(matches));
    // Not every command takes one.
    behind.or_else(|| matches.try_get_one(FILE).ok().flatten())
}

fn flag(setting: &'static Setting) -> Arg {
    let mut help = setting.help.to_owned();
    if !setting.default.is_empty() {
        help = format!("{help} [default: {}]", setting.default);
    }
    let long_help = format!("{help} [env: {}]", setting.variable());
    let arg = Arg::new(setting.flag)
        .long(setting.flag)
        .value_name(setting.placeholder)
        .help(help)
        .long_help(long_help);
    match setting.kind {
        Kind::Switch => arg.num_args(0..=1).require_equals(true).default_missing_value("true"),
        Kind::Text | Kind::List | Kind::Integer => arg,
    }
}

/// Puts the flags that were given into `layers`.
pub(crate) fn add_flags(matches: &ArgMatches, layers: &mut Layers) {
    for setting in SETTINGS {
        if let Some(text) = matches.get_one::<String>(setting.flag) {
            layers.add_flag(setting, text);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        command().debug_assert();
    }

    #[test]
    fn the_file_may_be_named_anywhere() {
        for line in [
            "sunstar --config a config check",
            "sunstar config --config a check",
            "sunstar config check --config a",
            "sunstar --config b start --config a",
        ] {
            let matches = command().try_get_matches_from(line.split(' ')).expect(line);
            assert_eq!(file_of(&matches), Some(PathBuf::from("a")), "{line}");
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
