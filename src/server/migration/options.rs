//! The command line of `sunstar import`.

use std::path::PathBuf;

use clap::{Args, Command};
use sunstar_base::ClusterId;
use sunstar_base::limits::DATABASES;
use sunstar_base::scope::database_of;
use sunstar_cli as cli;

/// The Redis databases to import: a single one, or all supported ones if `None`. Their numbers are preserved.
#[derive(Clone, Copy, Default)]
pub(super) struct DatabaseFilter(pub(super) Option<u8>);

impl DatabaseFilter {
    pub(super) fn databases(self) -> impl Iterator<Item = u8> {
        self.0.map_or(0..DATABASES, |only| only..only + 1)
    }

    /// Returns the source database `number` if it is selected for import.
    pub(super) fn find(self, number: u64) -> Option<u8> {
        self.databases().find(|&it| u64::from(it) == number)
    }
}

// `Debug` is not derived, because a source URL may contain a password.
#[derive(Args, Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(super) struct Options {
    #[arg(required = true, value_name = "SOURCE", help = SOURCE_HELP)]
    pub(super) sources: Vec<PathBuf>,
    /// Client addresses (--client-addr) of Sunstar nodes; one is enough
    #[arg(
        long,
        value_name = "HOST:PORT,…",
        value_delimiter = ',',
        value_parser = cli::address_parser(),
        required_unless_present = "dry_run"
    )]
    pub(super) target: Vec<String>,
    /// The ID of the cluster found at `target`. Every connection of the import must reach this same cluster.
    #[arg(skip)]
    pub(super) cluster: ClusterId,
    /// Count what would be imported and skipped, and write nothing
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Import only this database [default: the one in the URL, or all from 0 to 15]
    #[arg(long, value_name = "NUMBER", value_parser = parse_database)]
    pub(super) database: Option<u8>,
    /// Go on without what Sunstar cannot hold: other types and databases, oversized keys and values
    #[arg(long)]
    pub(super) skip_unsupported: bool,
    /// List everything that is skipped in this new file
    #[arg(long, value_name = "FILE")]
    pub(super) skipped_file: Option<PathBuf>,
    /// Delete the target's keys first, in the databases that are imported
    #[arg(long)]
    pub(super) flush: bool,
    /// Import files into a target that has keys, overwriting those of the same name
    #[arg(long, conflicts_with = "flush")]
    pub(super) merge: bool,
    /// Copy a running Redis and exit, without waiting for the switch
    #[arg(long)]
    pub(super) once: bool,
    /// Follow Redis by SCAN and keyspace events even if it allows PSYNC
    #[arg(long)]
    pub(super) scan: bool,
    /// With SCAN: rely on keyspace events although Redis does not show that they are complete, and do not copy all
    /// keys again at the switch
    #[arg(long)]
    pub(super) trust_events: bool,
    /// Authorities for the certificate of Redis, in PEM; or that certificate itself, to pin it whatever hosts it
    /// names [default: the system's authorities]
    #[arg(long, value_name = "FILE")]
    pub(super) source_cacert: Option<PathBuf>,
    /// Client certificate to present to Redis, in PEM
    #[arg(long, value_name = "FILE", requires = "source_key")]
    pub(super) source_cert: Option<PathBuf>,
    /// Private key of that certificate, in PEM
    #[arg(long, value_name = "FILE", requires = "source_cert")]
    pub(super) source_key: Option<PathBuf>,
    /// Format of the final report; progress goes to standard error
    #[arg(long, value_parser = ["text", "json"], default_value = "text")]
    pub(super) output: String,
}

impl Options {
    /// Returns the first source that looks like a URL, even a mistyped one, because a missing-file error would print
    /// its password.
    pub(super) fn source_url(&self) -> Option<&PathBuf> {
        self.sources.iter().find(|it| it.to_string_lossy().contains([':', '@']) && !it.exists())
    }
}

/// The command line of `sunstar import`.
pub fn import_command() -> Command {
    Options::augment_args(Command::new("import"))
        .about("Import from RDB files or an append-only log, or from a running Redis or Redis Cluster until the switch")
        .after_help(EXAMPLES)
}

pub(super) fn parse_database(text: &str) -> Result<u8, &'static str> {
    database_of(text.as_bytes()).or(Err(
        "Sunstar has the databases 0 to 15: move another one there first, with SWAPDB in Redis",
    ))
}

const SOURCE_HELP: &str = "RDB files (- is standard input), append-only logs, or one URL: \
    redis://[USER[:PASSWORD]@]HOST[:PORT][/DATABASE], or rediss:// for TLS. The password may also \
    be in REDISCLI_AUTH";

const EXAMPLES: &str = "\
Examples:
  sunstar import dump.rdb --dry-run
  sunstar import dump.rdb --target 10.0.0.1:7400
  sunstar import /var/lib/redis/appendonlydir --target 10.0.0.1:7400
  sunstar import redis://10.0.0.9:6379 --target 10.0.0.1:7400

A running Redis keeps serving. Once the import has caught up, switch:
  1. Make every Redis node refuse writes: CONFIG SET min-replicas-to-write 999
  2. Wait until the import exits with 0.
  3. Point the clients at Sunstar.";
