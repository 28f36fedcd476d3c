//! Measures everything that `docs/benchmarks.md` shows, and writes its tables.
//!
//! Each section is printed and written as soon as it is measured, under a caption of its own. So a section can be
//! repeated alone, and one that fails costs none of the others. Once a run has written every section, the server and
//! the machine move from the captions to the top of the page.

mod caption;
mod commands;
mod failover;
mod first_seconds;
mod memory;
mod overwrites;
mod page;
mod restart;
mod throughput;

use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::time::Instant;

use clap::ValueEnum;

use self::caption::Caption;
use self::page::Findings;
use crate::compare::groups::Layout;
use crate::compare::{Etcd, valkey, watch};
use crate::cores::{self, CORES};
use crate::error::BenchError;
use crate::rig::{self, Rig};

/// What to measure, and where the tables go.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Options {
    /// Measures only these sections, in this order.
    #[arg(long, value_delimiter = ',', value_enum)]
    only: Vec<Section>,
    /// Also replaces the tables in docs/benchmarks.md and README.md of this checkout.
    #[arg(long, value_name = "CHECKOUT", num_args = 0..=1, default_missing_value = ".")]
    #[arg(conflicts_with = "loads")]
    write: Option<PathBuf>,
    /// The commit that the program of --sunstar was built from, for the captions.
    #[arg(long, requires = "sunstar")]
    commit: Option<String>,
    /// The etcd program.
    #[arg(long, default_value = "etcd")]
    etcd: PathBuf,
    /// Seconds of each run of the section `overwrites`. Several snapshots should fall into them.
    #[arg(long, default_value = "70")]
    overwrite_seconds: NonZeroU32,
    #[command(flatten)]
    beside_valkey: valkey::Options,
    #[command(flatten)]
    rig: rig::Options,
}

/// Prints the Markdown of each section.
///
/// # Errors
/// At once if a program or a marker is missing. At the end if a section failed.
pub(crate) fn run(options: &Options) -> Result<(), BenchError> {
    let sections = if options.only.is_empty() { Section::value_variants() } else { &options.only };
    for section in sections {
        section.peer(options)?;
        if let Some(checkout) = &options.write {
            section.check_markers(checkout)?;
        }
    }
    let rig = Rig::new(&options.rig)?;
    let caption = Caption::new(&rig, options.commit.clone())?;
    let mut failed = Vec::new();
    for section in sections {
        let (name, began) = (section.name(), Instant::now());
        match section.publish(options, &rig, &caption) {
            Ok(()) => eprintln!("section {name} took {:.0?}", began.elapsed()),
            Err(error) => {
                rig.interrupt.check()?;
                eprintln!("section {name} failed: {error}");
                failed.push(name);
            }
        }
    }
    if failed.is_empty() {
        // A section that was not measured still relies on the setup that the page names.
        let is_complete = Section::value_variants().iter().all(|it| sections.contains(it));
        if is_complete && let Some(checkout) = &options.write {
            page::state_once(&checkout.join(PAGE), SETUP_PART, &caption.setup)?;
        }
        return Ok(());
    }
    let names = failed.join(",");
    Err(BenchError::Failed(format!("some sections failed; repeat them with --only {names}")))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Section {
    /// Throughput and latency beside Valkey with two replicas.
    Valkey,
    /// The CPU time of all commands beside Valkey's.
    Commands,
    /// Latency, disk writes and memory while a large data set is overwritten, beside Valkey.
    Overwrites,
    /// The first five seconds of `sunstar dev` beside later ones.
    FirstSeconds,
    /// Throughput and latency beside three etcd nodes.
    Etcd,
    /// The rate and delay of a feed's events, beside etcd's watches.
    Watch,
    /// Eight cores beside one.
    Cores,
    /// Defaults beside one group and many, on three nodes with four cores.
    ThreeNodes,
    /// The same on one node with sixteen cores.
    OneNode,
    /// How long writes wait when the leader goes.
    Failover,
    /// How long a node takes to load its data.
    Restart,
    /// Bytes per key or element, beside Valkey.
    Memory,
}

impl Section {
    /// Its name on the command line and in markers.
    fn name(self) -> String {
        self.to_possible_value().expect("none is skipped").get_name().to_owned()
    }

    /// Names and versions of the other programs that it needs.
    fn peer(self, options: &Options) -> Result<Option<String>, BenchError> {
        let valkey = || options.rig.valkey.version();
        Ok(match self {
            Self::Valkey => Some(options.beside_valkey.peers(&options.rig)?),
            Self::Commands | Self::Overwrites | Self::Memory => {
                Some(format!("Valkey {}", valkey()?))
            }
            Self::Cores | Self::ThreeNodes | Self::OneNode | Self::Restart => {
                Some(format!("`valkey-benchmark` {}", valkey()?))
            }
            Self::Etcd | Self::Watch => Some(format!("etcd {}", Etcd::version(&options.etcd)?)),
            Self::FirstSeconds | Self::Failover => None,
        })
    }

    fn has_headlines(self) -> bool {
        matches!(self, Self::Valkey | Self::Commands | Self::Etcd | Self::Cores)
    }

    fn check_markers(self, checkout: &Path) -> Result<(), BenchError> {
        if self.has_headlines() {
            page::check(&checkout.join(README), &self.name())?;
        }
        page::check(&checkout.join(PAGE), SETUP_PART)?;
        page::check(&checkout.join(PAGE), &self.name())
    }

    fn publish(self, options: &Options, rig: &Rig, caption: &Caption) -> Result<(), BenchError> {
        let (name, peer, before_us) = (self.name(), self.peer(options)?, rig.probe()?);
        let Findings { tables, headlines, mut probes_us } = self.measure(options, rig)?;
        probes_us.extend([before_us, rig.probe()?]);
        let text = format!("\n\n{tables}\n{}\n\n", caption.text(peer, &probes_us));
        print!("## {name}{text}");
        let Some(checkout) = &options.write else { return Ok(()) };
        if self.has_headlines() {
            // These markers stand inside cells: on a line of their own they would end the table.
            page::replace(&checkout.join(README), &name, &headlines.join(" |\n| "))?;
        }
        page::replace(&checkout.join(PAGE), &name, &text)
    }

    fn measure(self, options: &Options, rig: &Rig) -> Result<Findings, BenchError> {
        let plain = |tables| Findings { tables, ..Findings::default() };
        match self {
            Self::Valkey => throughput::beside_valkey(rig, &options.beside_valkey),
            Self::Commands => commands::measure(rig),
            Self::Overwrites => overwrites::measure(rig, options.overwrite_seconds),
            Self::FirstSeconds => first_seconds::measure(rig).map(plain),
            Self::Etcd => throughput::beside_etcd(rig, &options.etcd),
            Self::Watch => watch::measure(rig, &options.etcd).map(plain),
            Self::Cores => cores::measure(rig, CORES.into())
                .map(|it| Findings { headlines: it.headlines(), ..plain(it.describe(rig)) }),
            Self::ThreeNodes => throughput::by_groups(rig, Layout { nodes: 3, cores: 4 }),
            Self::OneNode => throughput::by_groups(rig, Layout { nodes: 1, cores: 16 }),
            Self::Failover => failover::measure(rig).map(plain),
            Self::Restart => restart::measure(rig).map(plain),
            Self::Memory => memory::measure(rig).map(plain),
        }
    }
}

const PAGE: &str = "docs/benchmarks.md";
const README: &str = "README.md";
const SETUP_PART: &str = "setup";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_has_a_place_for_every_section() {
        let checkout = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        for section in Section::value_variants() {
            section.check_markers(&checkout).unwrap();
        }
    }
}
