//! The benchmark's options and their validation.

use std::path::PathBuf;

use clap::ValueEnum;
use sunstar_base::Micros;
use sunstar_base::limits::VALUE_MAX;
use sunstar_base::slot_runs;
use sunstar_client::{Access, Options};

use super::keys::Distribution;
use super::workload::Workload;

/// The benchmark's options. `LoadOptions::default()` with `targets` set is a valid configuration.
#[derive(Clone, Debug)]
pub struct LoadOptions {
    /// The servers' client addresses, as `host:port`. One is enough.
    pub targets: Vec<String>,
    /// The wire protocol.
    pub protocol: Protocol,
    /// The kind of commands to send.
    pub workload: Workload,
    /// The user's own commands, in the format of `--command`. If there are any, they replace the `workload`.
    pub commands: Vec<String>,
    /// The percentage of reads, unless the workload has a fixed one.
    pub read_percent: u32,
    /// The number of elements that a collection grows to.
    pub elements: u32,
    /// The number of threads, among which the clients are divided.
    pub threads: usize,
    /// The number of clients, each with its own sessions and sockets.
    pub connections: usize,
    /// The maximum total number of commands in flight, divided evenly among the clients.
    pub in_flight: usize,
    /// How long to keep starting commands, excluding the warm-up.
    pub duration: Micros,
    /// How long to run commands before the measurement starts.
    pub warmup: Micros,
    /// The commands to start per second, regardless of replies (open loop). `None` selects a closed loop.
    pub rate: Option<u64>,
    /// The number of distinct keys.
    pub key_count: u64,
    /// Loads with different names use different keys.
    pub key_set: String,
    /// Restricts keys to these inclusive slot ranges. Empty means all slots.
    pub slot_ranges: Vec<slot_runs::Run>,
    /// The probability distribution with which keys are chosen.
    pub distribution: Distribution,
    /// Bytes of each value written, or appended.
    pub value_size: usize,
    /// If greater than `value_size`, each value has a random size from that to this.
    pub value_size_max: usize,
    /// Whether to write every key before a workload that reads. Otherwise reads may miss.
    pub preload: bool,
    /// The random seed. The same seed generates the same commands.
    pub seed: u64,
    /// Where to write a record of every command, for `sunstar-check`. Without `preload`, the keys must not
    /// exist before.
    pub history_path: Option<PathBuf>,
    /// Where to write each second's latencies, as an interval log of `HdrHistogram`.
    pub interval_log_path: Option<PathBuf>,
    /// The nodes' admin ports. Without any, the nodes are asked for them.
    pub admin_addresses: Vec<String>,
    /// How to call an admin port. Without it, no metrics are read.
    pub http_get: Option<HttpGet>,
    /// The clients' options, such as timeouts.
    pub client_options: Options,
    /// The clients' credentials and TLS settings.
    pub auth_and_tls: Access,
}

/// Fetches a path (the second text) from an address, and returns the body of a successful response.
pub type HttpGet = fn(&Access, &str, &str) -> Option<Vec<u8>>;

/// The maximum number of keys with `--slots`, because matching keys are precomputed and kept in memory.
const FILTERED_KEYS_MAX: usize = 10_000_000;

/// The most clients of a load.
pub const CONNECTIONS_MAX: usize = 10_000;

/// The most commands that a load keeps in flight.
pub const IN_FLIGHT_MAX: usize = 10_000_000;

/// The wire protocol that the benchmark's clients use. The variants' comments are the help of `--protocol`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Protocol {
    /// Sunstar's native protocol.
    Native,
    /// The Redis protocol, to a server that serves all keys: Redis, a single Sunstar node, or a
    /// node's plain listener (--resp-plain-addr or --resp-forward).
    Resp,
    /// The Redis Cluster protocol: each command goes to the server that owns its slot.
    RespCluster,
}

/// An error that prevented the benchmark from running or completing.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// No target address was given.
    #[error("no target: name at least one node's client address, as in --target 127.0.0.1:7400")]
    NoTarget,
    /// An option's value is out of range.
    #[error("{flag} {value} is out of range: {remedy}")]
    OutOfRange {
        /// The option's flag.
        flag: &'static str,
        /// The rejected value.
        value: u64,
        /// A description of the valid range.
        remedy: &'static str,
    },
    /// One of the user's commands cannot be sent.
    #[error("--command {line:?}: {cause}")]
    Command {
        /// The command as it was given.
        line: String,
        /// What is wrong, and the remedy.
        cause: String,
    },
    /// The operating system has refused a thread or its epoll instance.
    #[error("cannot start a thread: {0} (is the limit of open files or of threads reached?)")]
    Setup(#[from] std::io::Error),
    /// A file could not be written completely, so it is unusable.
    #[error("cannot write the {what} {}: {cause}", path.display())]
    Write {
        /// The kind of file.
        what: &'static str,
        /// The path of the file.
        path: PathBuf,
        /// The underlying I/O error.
        cause: std::io::Error,
    },
    /// The credentials or a certificate are missing or wrong.
    #[error("the connection is refused ({0}): check --user, --password-file and --cacert")]
    Refused(String),
    /// No server answered.
    #[error(
        "none of {targets} answered as {} within {seconds} s{complaint}: {}",
        protocol.server_description(),
        protocol.unreachable_hint()
    )]
    Unreachable {
        /// The addresses that were tried.
        targets: String,
        /// How long the benchmark waited, in seconds.
        seconds: u64,
        /// The protocol that was expected.
        protocol: Protocol,
        /// The error message's suffix: a server's unexpected response in parentheses after a space, or empty if none.
        complaint: String,
    },
}

impl Default for LoadOptions {
    fn default() -> Self {
        Self {
            targets: Vec::new(),
            protocol: Protocol::Native,
            workload: Workload::Put,
            commands: Vec::new(),
            read_percent: 50,
            elements: 16,
            threads: 1,
            connections: 4,
            in_flight: 256,
            duration: Micros::from_secs(10),
            warmup: Micros(0),
            rate: None,
            key_count: 100_000,
            key_set: String::new(),
            slot_ranges: Vec::new(),
            distribution: Distribution::Uniform,
            value_size: 16,
            value_size_max: 0,
            preload: true,
            seed: 1,
            history_path: None,
            interval_log_path: None,
            admin_addresses: Vec::new(),
            http_get: None,
            client_options: Options::default(),
            auth_and_tls: Access::default(),
        }
    }
}

impl Protocol {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Native => "native",
            Self::Resp => "resp",
            Self::RespCluster => "resp-cluster",
        }
    }

    /// Describes a server of this protocol, for error messages.
    const fn server_description(self) -> &'static str {
        match self {
            Self::Native => "a Sunstar node",
            Self::Resp => "a server of Redis' protocol",
            Self::RespCluster => "a server of a Redis cluster",
        }
    }

    /// Returns advice for when no server responds in this protocol.
    const fn unreachable_hint(self) -> &'static str {
        match self {
            Self::Native => "are these the addresses given to --client-addr, and do the nodes run?",
            Self::Resp => "do the servers run, and listen there (of Sunstar: --resp-plain-addr)?",
            Self::RespCluster => {
                "do the servers run, and listen there (of Sunstar: --resp-addr)? One server alone, \
                 or a plain listener, is loaded with --protocol resp"
            }
        }
    }
}

impl LoadOptions {
    pub(super) fn check(&self) -> Result<(), LoadError> {
        if self.targets.is_empty() {
            return Err(LoadError::NoTarget);
        }
        let within = |flag, value: usize, min: usize, max: usize, remedy| {
            let value = value as u64;
            if (min as u64..=max as u64).contains(&value) {
                return Ok(());
            }
            Err(LoadError::OutOfRange { flag, value, remedy })
        };
        let percent = self.read_percent as usize;
        within("--read-percent", percent, 0, 100, "it is 0 to 100")?;
        within("--connections", self.connections, 1, CONNECTIONS_MAX, "it is 1 to 10000")?;
        within(
            "--threads",
            self.threads,
            1,
            self.connections,
            "each needs one of --connections and of --in-flight",
        )?;
        within("--elements", self.elements as usize, 1, usize::MAX, "it is at least 1")?;
        let least = self.connections;
        let remedy = "each connection needs one command at least, and 10 million are the most";
        within("--in-flight", self.in_flight, least, IN_FLIGHT_MAX, remedy)?;
        let value_size = self.value_size.max(self.value_size_max);
        within("--value-size", value_size, 0, VALUE_MAX, "a value has at most 1 MiB")?;
        let rate = self.rate.unwrap_or(1);
        let remedy = "it is 1 to 100000000 a second";
        within("--rate", usize::try_from(rate).unwrap_or(usize::MAX), 1, 100_000_000, remedy)?;
        let keys = usize::try_from(self.key_count).unwrap_or(usize::MAX);
        within("--keys", keys, 1, 100_000_000_000, "it is 1 to 100 billion")?;
        if !self.slot_ranges.is_empty() {
            within("--keys", keys, 1, FILTERED_KEYS_MAX, "of chosen slots it is 1 to 10 million")?;
        }
        Ok(())
    }
}
