//! The fuzz targets. Each has a body that takes arbitrary bytes, and valid seed inputs.
//!
//! A body must terminate, and its assertions must hold, for every input. Both libFuzzer (`tools/fuzz/run`)
//! and `tests/fuzz` (with seeded mutations) run the bodies, so they use only public interfaces
//! and `std`.
//!
//! Most formats have checksums, which reject almost every mutation. So bodies wrap the input in valid frames.
//! Where the mutated data contains checksums, the first input byte decides whether to recompute them.
//!
//! Certificates, JSON, TOML syntax, dates and HTTP requests are not fuzzed, because libraries parse them.

mod access;
mod backups;
mod calls;
mod commands;
mod cursor;
mod frames;
mod histories;
mod log;
mod maps;
mod pieces;
#[cfg(feature = "server")]
mod program;
mod raft;
mod rdb;
mod reactor;
mod records;
mod resp;
mod scripts;
mod snapshot;
mod superblock;
mod text;

/// A fuzz target.
pub(crate) struct Target {
    /// The name that selects the target.
    pub(crate) name: &'static str,
    /// The function that processes one input.
    pub(crate) body: fn(&[u8]),
    /// Returns seed inputs that reach deep code paths.
    pub(crate) seeds: fn() -> Vec<Vec<u8>>,
}

/// All targets.
pub(crate) const TARGETS: &[Target] = &[
    Target { name: "client_frames", body: frames::client, seeds: frames::client_seeds },
    Target { name: "stranger", body: access::stranger, seeds: access::stranger_seeds },
    Target { name: "users", body: access::users, seeds: access::users_seeds },
    Target { name: "peer_frames", body: frames::peer, seeds: frames::peer_seeds },
    Target { name: "log_recovery", body: log::recover, seeds: log::seeds },
    Target { name: "snapshot_file", body: snapshot::file, seeds: snapshot::file_seeds },
    Target { name: "snapshot_state", body: snapshot::state, seeds: snapshot::state_seeds },
    Target { name: "slot_pieces", body: pieces::take, seeds: pieces::seeds },
    Target { name: "superblock", body: superblock::decode, seeds: superblock::seeds },
    Target { name: "history_file", body: histories::read, seeds: histories::seeds },
    Target { name: "commands", body: commands::execute, seeds: commands::seeds },
    Target { name: "raft_step", body: raft::step, seeds: raft::seeds },
    Target { name: "shard_map", body: maps::read, seeds: maps::seeds },
    Target { name: "reactor", body: reactor::turns, seeds: raft::seeds },
    Target { name: "rdb", body: rdb::read, seeds: rdb::seeds },
    Target { name: "resp", body: resp::read, seeds: resp::seeds },
    Target { name: "control_frames", body: frames::control, seeds: frames::control_seeds },
    Target { name: "records", body: records::read, seeds: records::seeds },
    Target { name: "annex", body: snapshot::annex, seeds: snapshot::annex_seeds },
    Target { name: "backup_part", body: backups::part, seeds: backups::part_seeds },
    Target { name: "backup_piece", body: backups::piece, seeds: backups::piece_seeds },
    Target { name: "dump_payload", body: rdb::restore, seeds: rdb::payload_seeds },
    Target { name: "replies", body: resp::reply, seeds: resp::seeds },
    Target { name: "gateway", body: access::client, seeds: access::client_seeds },
    Target { name: "calls", body: calls::execute, seeds: calls::seeds },
    Target { name: "scripts", body: scripts::run, seeds: scripts::seeds },
    Target { name: "numbers", body: text::numbers, seeds: text::number_seeds },
    Target { name: "glob", body: text::pattern, seeds: text::pattern_seeds },
    #[cfg(feature = "server")]
    Target {
        name: "configuration",
        body: program::configuration,
        seeds: program::configuration_seeds,
    },
    #[cfg(feature = "server")]
    Target { name: "flags", body: program::flag, seeds: program::flag_seeds },
    #[cfg(feature = "server")]
    Target { name: "http", body: program::http, seeds: program::http_seeds },
    #[cfg(feature = "server")]
    Target {
        name: "control_groups",
        body: program::control_groups,
        seeds: program::control_group_seeds,
    },
    #[cfg(feature = "server")]
    Target { name: "redis_source", body: program::redis, seeds: program::redis_seeds },
];

/// The target called `name`.
pub(crate) fn target(name: &str) -> &'static Target {
    let found = TARGETS.iter().find(|target| target.name == name);
    found.unwrap_or_else(|| panic!("there is no fuzz target `{name}`"))
}

fn texts(texts: &[&str]) -> Vec<Vec<u8>> {
    texts.iter().map(|&text| text.into()).collect()
}
