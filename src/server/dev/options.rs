//! The command line of `sunstar dev`.

use std::path::PathBuf;

use clap::{Arg, ArgAction, ArgMatches, Command};

use crate::server::cli::{is_json, number, output};
use crate::server::failure::Failure;

pub(crate) fn command() -> Command {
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

/// What was typed.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags of the command line")]
pub(crate) struct Options {
    /// Where the nodes live; else a temporary folder.
    pub(crate) dir: Option<PathBuf>,
    /// Leave the temporary folder behind.
    pub(crate) keep: bool,
    /// The first of nine ports; else free ones.
    pub(crate) base_port: Option<u16>,
    /// The first of three ports for clients of Redis; else 6379, or free ones. 0: free ones.
    pub(crate) resp_port: Option<u16>,
    /// Cores of each node.
    pub(crate) smp: u64,
    /// Raft groups; else one for each core.
    pub(crate) groups: Option<u64>,
    /// Every node serves every slot, and by default one group has them all.
    pub(crate) resp_forward: bool,
    /// Exit after the load.
    pub(crate) once: bool,
    /// How long the load lasts, seconds; 0: no load.
    pub(crate) duration_s: u64,
    /// Requests outstanding.
    pub(crate) in_flight: u64,
    /// Connections of the load.
    pub(crate) connections: u64,
    /// `put`, `append`, `get` or `mixed`.
    pub(crate) workload: String,
    /// Bytes of a value.
    pub(crate) value_size: u64,
    /// One JSON object on standard output.
    pub(crate) json: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            dir: None,
            keep: false,
            base_port: None,
            resp_port: None,
            smp: 1,
            groups: None,
            resp_forward: false,
            once: false,
            duration_s: 5,
            in_flight: 256,
            connections: 4,
            workload: "mixed".to_owned(),
            value_size: 16,
            json: false,
        }
    }
}

impl Options {
    /// Reads what clap took in.
    ///
    /// # Errors
    /// If a number is out of range.
    pub(crate) fn read(matches: &ArgMatches) -> Result<Self, Failure> {
        let number = |name: &str| *matches.get_one::<u64>(name).expect("has a default");
        let text = |name: &str| matches.get_one::<String>(name).expect("has a default").clone();
        let port = |name: &str| {
            let given = matches.get_one::<u64>(name).copied().map(u16::try_from).transpose();
            given.map_err(|_| Failure::usage(format!("--{name}: write a port from 1 to 65535")))
        };
        Ok(Self {
            dir: matches.get_one::<String>("dir").map(PathBuf::from),
            keep: matches.get_flag("keep"),
            base_port: port("base-port")?,
            resp_port: port("resp-port")?,
            smp: number("smp"),
            groups: matches.get_one("groups").copied(),
            resp_forward: matches.get_flag("resp-forward"),
            once: matches.get_flag("once"),
            duration_s: number("duration"),
            in_flight: number("in-flight"),
            connections: number("connections"),
            workload: text("workload"),
            value_size: number("value-size"),
            json: is_json(matches),
        })
    }
}
