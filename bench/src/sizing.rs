//! What a node needs for a given amount of data, and how long a restart, a repair, a backup and a restore take.
//!
//! Three nodes with default settings each hold all keys. Two sizes tell what is fixed from what grows with the data.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use sunstar_testbed::resp::Connection;

use crate::child::{Interrupt, directory_in};
use crate::cpu;
use crate::error::BenchError;
use crate::nodes::{self, Nodes, Shape};
use crate::procfs::{counter, descriptors, reset_peak};

/// What to run.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Options {
    /// Megabytes of values, of 1,000 bytes each. Each size has a cluster of its own.
    #[arg(long, value_delimiter = ',', default_value = "200,2000", value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    sizes: Vec<u64>,
    /// How often every key is overwritten.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..))]
    overwrites: u32,
    /// Cores of each node.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..))]
    cores: u8,
    /// The data directories and the backup go under it.
    #[arg(long, default_value = "target")]
    dir: PathBuf,
    /// The sunstar program; without it, built by cargo, or the one beside this program.
    #[arg(long)]
    sunstar: Option<PathBuf>,
}

const VALUE_BYTES: usize = 1_000;

/// Keys in a megabyte of values, which is also one pipeline.
const KEYS_PER_MB: u64 = 1_000;

const NODES: usize = 3;

/// For a restart or a repair.
const TIMEOUT: Duration = Duration::from_mins(30);

/// How long snapshots may take to end before the next step.
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);

/// A cluster with one size of data.
struct Trial<'a> {
    nodes: Nodes,
    megabytes: u64,
    interrupt: &'a Interrupt,
}

/// Measures, and prints one JSON line for each size and step.
///
/// # Errors
/// If a node ends, a command fails or keys are missing.
pub(crate) fn run(options: &Options) -> Result<(), BenchError> {
    let interrupt = Interrupt::register()?;
    let program = nodes::find(options.sunstar.as_deref())?;
    let measure = |&megabytes| measure(options, &program, megabytes, &interrupt);
    interrupt.explain(options.sizes.iter().try_for_each(measure))
}

fn measure(
    options: &Options,
    program: &Path,
    megabytes: u64,
    interrupt: &Interrupt,
) -> Result<(), BenchError> {
    let start = |directory: &Path| {
        let shape = Shape { nodes: NODES, cores: options.cores.into(), ..Shape::forwarding() };
        let nodes = Nodes::start_shaped(program, directory, shape, interrupt);
        nodes.map(|nodes| Trial { nodes, megabytes, interrupt })
    };
    let (backup, directory) = (directory_in(&options.dir)?, directory_in(&options.dir)?);
    let location = backup.path().display().to_string();
    let mut trial = start(directory.path())?;
    trial.step("fill", None, |it| it.write(1))?;
    trial.step("overwrite", None, |it| it.write(options.overwrites))?;
    let follower = (trial.nodes.leader()? + 1) % NODES;
    trial.nodes.node(follower).kill();
    trial.step("restart", Some(follower), |it| it.nodes.start_one(follower).map(|()| json!({})))?;
    trial.wipe(follower)?;
    trial.step("repair", Some(follower), |it| it.readmit(follower))?;
    trial.step("backup", None, |it| {
        let taken = it.nodes.ctl(&["backup", &location, "--max-rate=0"])?;
        Ok(json!({ "backup_mib": taken["written_bytes"].as_u64().map(mib) }))
    })?;
    drop((trial, directory));
    let directory = directory_in(&options.dir)?;
    let mut trial = start(directory.path())?;
    trial.step("restore", None, |it| it.nodes.ctl(&["restore", &location]).map(|_| json!({})))
}

impl Trial<'_> {
    /// Times `work` until the nodes have all keys, and prints its fields with the highest figures of any node. If it starts
    /// the node at the position `started`, the figures are that node's.
    fn step(
        &mut self,
        kind: &str,
        started: Option<usize>,
        work: impl FnOnce(&mut Self) -> Result<Value, BenchError>,
    ) -> Result<(), BenchError> {
        eprintln!("{} MB: {kind}", self.megabytes);
        if started.is_none() {
            self.nodes.pids().into_iter().try_for_each(reset_peak)?;
        }
        let (watched, began) = (started.map_or(0..NODES, |it| it..it + 1), Instant::now());
        let mut line = work(self)?;
        for position in watched.clone() {
            self.interrupt.wait_until("the node has all keys", TIMEOUT, || {
                self.nodes.has_caught_up(position, self.megabytes * KEYS_PER_MB)
            })?;
        }
        line["took_s"] = began.elapsed().as_secs_f64().into();
        let pids = self.nodes.pids();
        cpu::await_idle(&pids, IDLE_TIMEOUT)?;
        let highest = |figure: fn(u32) -> Result<u64, BenchError>| {
            pids[watched.clone()]
                .iter()
                .try_fold(0, |most, &pid| figure(pid).map(|it| it.max(most)))
        };
        (line["kind"], line["data_mb"]) = (kind.into(), self.megabytes.into());
        line["resident_mib"] = mib(highest(|pid| counter(pid, "status", "VmRSS"))? << 10).into();
        line["peak_mib"] = mib(highest(|pid| counter(pid, "status", "VmHWM"))? << 10).into();
        line["descriptors"] = highest(descriptors)?.into();
        line["disk_mib"] = mib(self.disk_bytes(watched)).into();
        line["groups"] = self.nodes.serving_groups()?.len().into();
        println!("{line}");
        Ok(())
    }

    /// Sets every key to random bytes, `rounds` times.
    fn write(&mut self, rounds: u32) -> Result<Value, BenchError> {
        let gateway = self.nodes.gateways()[self.nodes.leader()?];
        let mut connection =
            Connection::try_connect(gateway).map_err(BenchError::io("connecting"))?;
        let (megabytes, mut disk_peak) = (self.megabytes, 0);
        for megabyte in (0..rounds).flat_map(|_| 0..megabytes) {
            self.interrupt.check()?;
            write_megabyte(&mut connection, megabyte).map_err(BenchError::io("writing keys"))?;
            if megabyte % 16 == 0 {
                disk_peak = disk_peak.max(self.disk_bytes(0..NODES));
            }
        }
        Ok(json!({ "disk_peak_mib": mib(disk_peak.max(self.disk_bytes(0..NODES))) }))
    }

    fn wipe(&mut self, position: usize) -> Result<(), BenchError> {
        let node = self.nodes.node(position);
        node.kill();
        let config = node.config_mut().listen_at_first_start();
        fs::remove_dir_all(&config.data_dir).map_err(BenchError::io("wiping a node"))
    }

    /// Starts a wiped node, and admits it without waiting for `--replace-after`.
    fn readmit(&mut self, position: usize) -> Result<Value, BenchError> {
        self.nodes.start_one(position)?;
        let name = self.nodes.node(position).config().name();
        let other = self.nodes.node((position + 1) % NODES);
        self.interrupt.wait_until(
            "the wiped node asks to be let in",
            Duration::from_mins(1),
            || Ok(other.status().is_some_and(|it| !it.refused.is_empty())),
        )?;
        let timeout = format!("--timeout={}", TIMEOUT.as_secs());
        let mut command = other.ctl().command(&["member", "replace", &name, &timeout]);
        let output = self.interrupt.output("sunstar ctl", &mut command)?;
        if !output.status.success() {
            return Err(BenchError::Failed(format!("{name} was not admitted: {output:?}")));
        }
        Ok(json!({}))
    }

    /// The disk space of the largest data directory of these nodes.
    fn disk_bytes(&mut self, positions: impl Iterator<Item = usize>) -> u64 {
        positions.map(|it| allocated(&self.nodes.node(it).config().data_dir)).max().unwrap_or(0)
    }
}

fn write_megabyte(connection: &mut Connection, megabyte: u64) -> io::Result<()> {
    // The kernel's generator is fast even if this program is not optimised.
    let mut values = vec![0; 1_000_000];
    File::open("/dev/urandom")?.read_exact(&mut values)?;
    let commands = values.chunks(VALUE_BYTES).zip(megabyte * KEYS_PER_MB..);
    connection.send_all(commands.map(|(value, key)| {
        [b"SET".to_vec(), format!("key:{key:012}").into_bytes(), value.to_vec()]
    }))?;
    (0..KEYS_PER_MB).try_for_each(|_| match &connection.receive_raw()?[..] {
        b"+OK\r\n" => Ok(()),
        other => Err(io::Error::other(other.trim_ascii().escape_ascii().to_string())),
    })
}

/// The disk space of the files below a directory. A running node may delete one at any moment, which then counts as nothing.
fn allocated(directory: &Path) -> u64 {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() => allocated(&entry.path()),
        found => found.map_or(0, |it| it.blocks() * 512),
    };
    entries.map(size).sum()
}

const fn mib(bytes: u64) -> u64 {
    bytes.div_ceil(1 << 20)
}
