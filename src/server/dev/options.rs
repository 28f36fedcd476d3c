//! The command line of `sunstar dev`.

use std::path::Path;

use clap::builder::RangedU64ValueParser;
use clap::{ArgMatches, Args, Command, FromArgMatches, value_parser};
use sunstar_cli::{output_flag, parse_whole_seconds, wants_json};

use crate::base::limits::CORES_MAX;
use crate::load::command_line::{parse_value_size, warn_of_ignored_flags};
use crate::load::{CONNECTIONS_MAX, IN_FLIGHT_MAX};

#[derive(Args, Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags of the command line")]
pub(crate) struct Options {
    /// Keep the nodes' data here; default: a temporary directory, removed at exit
    #[arg(long, visible_alias = "data-dir")]
    pub(crate) dir: Option<String>,
    /// Do not remove the temporary directory
    #[arg(long)]
    pub(crate) keep: bool,
    /// First of nine consecutive ports for the nodes; three more may be used for Redis clients. Default: 7400, or
    /// free ports if one of those is taken or --resp-port is given
    #[arg(long, value_name = "PORT")]
    pub(crate) base_port: Option<u16>,
    /// First of three consecutive ports for Redis clients in cluster mode; 0 picks free ports. Default: 6379, or free
    /// ports if any of the three is taken. Plain clients get three other ports, by default from 7379
    #[arg(long, value_name = "PORT")]
    pub(crate) resp_port: Option<u16>,
    /// First of those three other ports for Redis clients [default: 7379, or free ports]
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(1..=65_533))]
    pub(crate) other_resp_port: Option<u16>,
    /// Cores per node [default: 1, or what the directory was made with]
    #[arg(long, value_name = "CORES", value_parser = value_parser!(u64).range(1..=CORES_MAX as u64))]
    pub(crate) smp: Option<u64>,
    /// Memory for the data of each node, such as 512MiB [default: a sixth of the machine's]
    #[arg(long, value_name = "SIZE")]
    pub(crate) memory: Option<String>,
    /// Give all three nodes the settings of this TOML file. Their names, addresses, directories, passwords and TLS are
    /// not taken from it
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<String>,
    /// The CPUs that the nodes and the benchmark share, such as 0-3,8 [default: all]
    #[arg(long, value_name = "CPUS")]
    pub(crate) cpuset: Option<String>,
    /// The nodes' interface to the kernel [default: auto]
    #[arg(long, value_name = "NAME", value_parser = ["auto", "io_uring", "io_uring-basic", "glommio", "epoll"])]
    pub(crate) io_backend: Option<String>,
    /// Raft groups to spread the keys over, as `redis-benchmark --cluster` needs [default: one per core, with all keys in
    /// one until spreading pays]
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(u64).range(1..=16_384))]
    pub(crate) groups: Option<u64>,
    /// Leaders of each group, each on another node; clients can write to any of them [default: 1]
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(u16).range(1..=3))]
    pub(crate) lanes: Option<u16>,
    /// Serve plain clients at --resp-port, like one Redis server, and cluster clients at the other ports
    #[arg(long)]
    pub(crate) resp_forward: bool,
    /// Exit after the benchmark, with 0 only if every command was answered
    #[arg(long)]
    pub(crate) once: bool,
    /// Duration of the benchmark; 0 skips it
    #[arg(long = "duration", value_name = "SECONDS", default_value = "5", value_parser = parse_whole_seconds)]
    pub(crate) duration_s: u64,
    /// Number of outstanding commands in the benchmark
    #[arg(long, value_name = "COUNT", default_value = "256", value_parser = count_up_to(IN_FLIGHT_MAX))]
    pub(crate) in_flight: usize,
    /// Number of clients in the benchmark
    #[arg(long, value_name = "COUNT", default_value = "4", value_parser = count_up_to(CONNECTIONS_MAX))]
    pub(crate) connections: usize,
    /// Commands of the benchmark; mixed is half puts, half gets
    #[arg(long, value_name = "workload", default_value = "mixed")]
    #[arg(value_parser = ["put", "append", "get", "mixed"])]
    pub(crate) workload: String,
    /// Size of each value, such as 100 or 1KiB
    #[arg(long, value_name = "BYTES", default_value = "16", value_parser = parse_value_size)]
    pub(crate) value_size: usize,
    #[arg(skip)]
    pub(crate) json: bool,
}

pub(crate) fn command() -> Command {
    Options::augment_args(Command::new("dev"))
        .about("Start three local nodes, run a short benchmark, and keep serving until Ctrl-C")
        .arg(output_flag())
}

fn count_up_to(max: usize) -> RangedU64ValueParser<usize> {
    RangedU64ValueParser::new().range(1..=max as u64)
}

impl Options {
    pub(crate) fn from_args(matches: &ArgMatches) -> Self {
        let options = Self::from_arg_matches(matches).expect("it has these flags");
        if options.duration_s == 0 {
            let unused = ["in_flight", "connections", "workload", "value_size"];
            warn_of_ignored_flags("sunstar", matches, &unused, "--duration 0 skips the benchmark");
        }
        Self { json: wants_json(matches), ..options }
    }

    /// Returns the command that starts the cluster in `folder` again as it runs now. Its files have the other options.
    pub(crate) fn restart_command(&self, folder: &Path) -> String {
        let smp = self.smp.map(|it| it.to_string());
        let flags = [
            ("--dir", Some(&folder.display().to_string())),
            ("--config", self.config.as_ref()),
            ("--smp", smp.as_ref()),
            ("--memory", self.memory.as_ref()),
            ("--cpuset", self.cpuset.as_ref()),
            ("--io-backend", self.io_backend.as_ref()),
        ]
        .map(|(flag, value)| value.map(|it| format!(" {flag} {}", shell_word(it))));
        flags.into_iter().flatten().fold("sunstar dev".to_owned(), |line, flag| line + &flag)
    }
}

/// Quotes `text` for a shell, if it needs that.
pub(crate) fn shell_word(text: &str) -> String {
    let is_plain = |it: char| it.is_alphanumeric() || "-_./:=,+@%".contains(it);
    if !text.is_empty() && text.chars().all(is_plain) {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}
