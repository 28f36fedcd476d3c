//! `sunstar-disks` checks real nodes on disks that are full or fail.
//!
//! Each subcommand is one check. It exits with 0 if all guarantees held, and otherwise prints the violation.
//! It uses the server binary beside this program, or the one that `--server` names.

mod crash_images;
mod eio;
mod enospc;

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use sunstar_testbed::{Cluster, Shape, Testbed};

/// Checks of Sunstar on disks that are full or fail. Needs root.
#[derive(Debug, Parser)]
#[command(name = "sunstar-disks", version)]
struct Arguments {
    #[command(subcommand)]
    check: Check,
    /// The server's binary [default: the one beside this program].
    #[arg(long, global = true, value_name = "PATH")]
    server: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
enum Check {
    /// Disks fill up: one node's, then everybody's. Everything goes on once there is room.
    Enospc,
    /// Writes and flushes of one node's disk fail: it stops at once, the others go on.
    Eio,
    /// The power fails at any moment: all that was acknowledged is found on what the disk may hold then.
    CrashImages(crash_images::Extent),
}

fn main() -> ExitCode {
    let Arguments { check, server } = Arguments::parse();
    match perform(&check, server.as_deref()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn perform(check: &Check, server: Option<&Path>) -> Result<(), Box<dyn Error>> {
    // A failed check relies on unwinding to clean up.
    if cfg!(panic = "abort") {
        return Err("build without --release: a check that fails must clean up".into());
    }
    sunstar_disks::require_root()?;
    let testbed = Testbed::locate(server)?;
    match check {
        Check::Enospc => enospc::check(&testbed)?,
        Check::Eio => eio::check(&testbed)?,
        Check::CrashImages(extent) => crash_images::check(&testbed, extent)?,
    }
    Ok(())
}

/// Starts three nodes. The first ones keep their data on `disks`, one each.
fn start_on<'a>(testbed: &Testbed, disks: impl IntoIterator<Item = &'a Path>) -> Cluster {
    let mut cluster = testbed.prepare(Shape { nodes: 3, smp: 1 });
    for (config, disk) in cluster.configs().zip(disks) {
        let data = disk.join("data");
        std::fs::create_dir(&data).expect("an empty file system");
        std::os::unix::fs::symlink(data, &config.data_dir).expect("a node without data");
    }
    cluster.start_all();
    cluster
}
