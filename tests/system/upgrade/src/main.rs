//! `sunstar-upgrade`: upgrades a cluster node by node under load, and rolls it back while that is possible.
//!
//! It passes only if no native command failed or lost its answer, every transaction ran whole or not at all, and equal
//! entries left equal states on all nodes, whichever program they ran.
//! A check that fails panics, which prints the ends of the nodes' logs.

mod across;
mod load;
mod rollout;
mod sleepers;

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Parser;
use sunstar_testbed::newest_cluster_version;

use crate::load::Load;
use crate::rollout::Rollout;

/// Upgrades three nodes one by one under load, rolls them back, and upgrades them for good.
#[derive(Parser)]
struct Arguments {
    /// The `sunstar` program of a release
    old: PathBuf,
    /// A `sunstar` program with a later cluster version; it also runs the load and `ctl`
    new: PathBuf,
}

fn main() -> ExitCode {
    match run(&Arguments::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("sunstar-upgrade: {error}");
            ExitCode::from(2)
        }
    }
}

fn run(Arguments { old, new }: &Arguments) -> io::Result<()> {
    let from = newest_cluster_version(old)?;
    let to = newest_cluster_version(new)?;
    if to < from {
        return Err(io::Error::other(format!("NEW has cluster version {to}, below {from}")));
    }
    let mut rollout = Rollout::start(old, new, from);
    let load = Load::new(new, rollout.cluster());

    load.during("held", || there_and_back(&mut rollout, old, new, from));
    rollout.await_equal_states();
    load.during("raised", || {
        for_good(&mut rollout, new);
        rollout.await_version(to);
    });
    rollout.await_equal_states();

    if to > from {
        println!("the old program refuses the directory: {}", rollout.expect_refusal(1, old));
    }
    println!("right: upgraded node by node from cluster version {from} to {to}, and back");
    Ok(())
}

/// Upgrades all nodes while the cluster version is pinned, and then rolls two back.
fn there_and_back(rollout: &mut Rollout, old: &Path, new: &Path, held: u8) {
    for number in [1, 2, 3] {
        rollout.replace(number, new, Some(held));
        rollout.move_slots("0-99,6000-6099,12000-12099", number, &["--wait"]);
    }
    assert_eq!(rollout.versions(), Some([held].into()), "version {held} is held");
    for number in [3, 1] {
        rollout.replace(number, old, None);
    }
}

/// Upgrades all nodes permanently, so that the cluster version rises while slots are moving.
fn for_good(rollout: &mut Rollout, new: &Path) {
    for number in [1, 3, 2] {
        rollout.move_slots("0-7999", number, &[]);
        rollout.replace(number, new, None);
    }
    let even: Vec<_> = (0..16_384).step_by(2).map(|slot| slot.to_string()).collect();
    rollout.move_slots(&even.join(","), 1, &["--wait"]);
}
