//! `sunstar-bench`: benchmarks, most of whole clusters; one command each, JSON lines on stdout,
//! progress on stderr. `bench/README.md` says how to run them and what the columns mean.

#![cfg_attr(not(feature = "server"), expect(dead_code, reason = "parts that only `floor` uses"))]

mod across;
mod child;
mod compare;
mod cores;
mod cpu;
mod error;
mod figures;
#[cfg(feature = "server")]
mod floor;
mod groups;
mod large;
#[cfg(feature = "server")]
mod log;
mod markdown;
mod merged;
mod movement;
mod nodes;
mod probe;
mod procfs;
mod raft;
mod recovery;
mod redis;
mod report;
mod rig;
mod sizing;
mod snapshot;
mod soak;
mod standstill;
mod turns;
mod wide;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

/// Side-by-side benchmarks of Sunstar: JSON lines on stdout, progress on stderr.
#[derive(Debug, Parser)]
#[command(name = "sunstar-bench", version)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Measures everything that docs/benchmarks.md shows, and prints its tables.
    Report(report::Options),
    /// The same work for Sunstar and for another system, in turns, on the same disk.
    #[command(subcommand)]
    Compare(compare::Against),
    /// The CPU time of every command of the table, on one node beside Valkey.
    Wide(wide::Options),
    /// The server beside the floor: three processes that only replicate and make durable.
    #[cfg(feature = "server")]
    Floor(floor::Options),
    /// What idle groups of the Raft server cost their hosts.
    #[cfg(feature = "server")]
    Idle(floor::idle::Options),
    /// A long load beside busy loops that occupy the cores; fails on errors and on stalls.
    Soak(soak::Options),
    /// Our Raft library beside TiKV's: CPU time per proposal, in memory and in one thread.
    Raft(raft::Options),
    /// Our log beside the crate `raft-engine` and beside a bare loop of durable writes.
    #[cfg(feature = "server")]
    Log(log::Options),
    /// How fast a node reads its log and snapshots when it starts, beside its disk.
    Recovery(recovery::Options),
    /// Memory, disk and descriptors by the size of the data, and the time of a restart, repair, backup and restore.
    Sizing(sizing::Options),
    /// What writes feel of a snapshot that is made beside them.
    Snapshot(snapshot::Options),
    /// Time and memory of large values, and what the small commands of their group feel.
    Large(large::Options),
    /// Transactions and reads across three groups, beside one group.
    Across(across::Options),
    /// How one node's throughput grows with its cores.
    Cores(cores::Options),
    /// Throughput by how many groups there are, all busy or most at rest.
    Groups(groups::Options),
    /// What a write costs the reactors alone, by how many groups share the work: CPU time in one thread.
    Turns(turns::Options),
    /// What clients feel while groups, slots and nodes come and go.
    Movement(movement::Options),
    /// What several leaders of one group are worth to clients beside each, and what they cost.
    Merged(merged::Options),
    /// One client of one run, in a process of its own so that its CPU time is counted apart.
    #[command(subcommand, hide = true)]
    Drive(compare::Drive),
    /// One node of the floor.
    #[cfg(feature = "server")]
    #[command(hide = true)]
    FloorNode(floor::Node),
    /// One member of a map on the Raft server.
    #[cfg(feature = "server")]
    #[command(hide = true)]
    LibraryMember(floor::Member),
    /// Occupies a core until it is killed.
    #[command(hide = true)]
    BusyLoop,
}

fn main() -> ExitCode {
    let outcome = match Arguments::parse().command {
        Command::Report(options) => report::run(&options),
        Command::Compare(against) => compare::run(&against),
        Command::Wide(options) => wide::run(&options),
        #[cfg(feature = "server")]
        Command::Floor(options) => floor::run(&options),
        #[cfg(feature = "server")]
        Command::FloorNode(node) => node.run(),
        #[cfg(feature = "server")]
        Command::Idle(options) => floor::idle::run(&options),
        #[cfg(feature = "server")]
        Command::LibraryMember(member) => member.run(),
        Command::Soak(options) => soak::run(&options),
        Command::Raft(options) => raft::run(&options),
        #[cfg(feature = "server")]
        Command::Log(options) => log::run(&options),
        Command::Recovery(options) => recovery::run(&options),
        Command::Sizing(options) => sizing::run(&options),
        Command::Snapshot(options) => snapshot::run(&options),
        Command::Large(options) => large::run(&options),
        Command::Across(options) => across::run(&options),
        Command::Cores(options) => cores::run(&options),
        Command::Groups(options) => groups::run(&options),
        Command::Turns(options) => turns::run(&options),
        Command::Movement(options) => movement::run(&options),
        Command::Merged(options) => merged::run(&options),
        Command::BusyLoop => loop {
            std::hint::black_box(());
        },
        Command::Drive(drive) => compare::drive(&drive),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("sunstar-bench: {error}");
            ExitCode::FAILURE
        }
    }
}
