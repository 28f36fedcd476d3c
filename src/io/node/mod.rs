//! Launches a node: checks, opens, recovers, runs its cores, and stops them in order.

mod backend;
mod bootstrap;
mod check;
mod core_start;
mod crash;
mod disk_profile;
mod error;
mod file_system;
mod last_resort;
mod password_reset;
mod preflight;
mod quorum_recovery;
mod signals;

use std::net::TcpListener;
use std::sync::Arc;
use std::{io, thread};

pub use self::check::{CheckStatus, Finding, check_machine};
use self::core_start::CoreStartup;
pub use self::disk_profile::DiskProfile;
pub use self::error::RunError;
pub use self::file_system::memory_fs_name;
use self::file_system::{PAGE_CACHE_ADVICE, WriteMode, check_disk};
pub use self::password_reset::reset_default_user;
pub use self::preflight::PreflightError;
use self::preflight::{bind, check_settings, check_system};
pub use self::quorum_recovery::{OfflineNode, RecoverQuorumError};
pub use self::signals::on_sighup;
use sunstar_base::CoreId;
use sunstar_placement::ShardMap;
use sunstar_reactor::LoggedCommandId;

use super::config::NodeConfig;
use super::data_dir::{
    DataDir, DataDirError, LockedDir, PeersFile, StoredMap, check_no_rival_cluster,
    create_directory, load_map, migrate_layout, newer_map, persist_skipped_commands, read_users,
    record_addresses,
};
use super::ram_watcher::RamWatcher;
use super::ring::{CoreWaker, Listeners, StateSharedByCores, connect_cores};
use super::starting::{Ports, StartupReporter};
use super::system::pinning::{PinnedCpus, Topology};
use super::system::{Clock, allocator};

/// Checks that a node could start with `config`. The only side effect is creating the data directory.
///
/// # Errors
/// If the node could not start.
pub fn run_preflight(config: &NodeConfig) -> Result<(), PreflightError> {
    check_settings(config)?;
    check_system(config)?;
    backend::choose_backend(config.io_backend, config.smp)?;
    create_directory(&config.data_dir)?;
    check_disk(&config.data_dir)?;
    DataDir::check(config)?;
    bind(config).map(drop)
}

/// Installs the handlers of crashes, SIGTERM and SIGINT, for a caller that has work to do before [`run`].
///
/// # Errors
/// If a thread or a signal handler cannot be set up.
pub fn install_handlers() -> io::Result<()> {
    crash::install_crash_hooks();
    signals::exit_on_signal()
}

/// Runs a node until SIGTERM or SIGINT: formats its data directory at the first start, recovers,
/// serves, and stops in order.
///
/// Any panic ends the process: the state of a core that panicked is not to be trusted.
///
/// # Errors
/// If the node cannot start, with cause and remedy.
pub fn run(config: NodeConfig) -> Result<(), RunError> {
    run_skipping_commands(config, &[])
}

/// Runs a node like [`run`], but has it refuse the `skipped` commands of its logs instead of
/// executing them (`docs/recovery.md`).
///
/// # Errors
/// As for [`run`].
pub fn run_skipping_commands(
    config: NodeConfig,
    skipped: &[LoggedCommandId],
) -> Result<(), RunError> {
    install_handlers()?;
    serve(config, skipped, |node| {
        signals::watch_stop_signals(node).map(|handle| move || handle.close())
    })
}

/// Runs a node until it is stopped. `started` receives the node as a handle for stopping it, and returns a cleanup
/// function.
fn serve<F: FnOnce()>(
    mut config: NodeConfig,
    skipped: &[LoggedCommandId],
    started: impl FnOnce(Arc<StateSharedByCores>) -> io::Result<F>,
) -> Result<(), RunError> {
    allocator::purge_patiently();
    check_settings(&config)?;
    check_system(&config)?;
    config.io_backend = backend::choose_backend(config.io_backend, config.smp)?;
    create_directory(&config.data_dir)?;
    let write_path = check_disk(&config.data_dir)?;
    if write_path == WriteMode::PageCache {
        tracing::warn!("the data directory has no direct I/O. {PAGE_CACHE_ADVICE}");
    }
    let locked = LockedDir::new(&config)?;
    check_no_rival_cluster(&config.data_dir)?;
    let mut listeners = bind(&config)?;
    // The ports are free, so the node's former process has ended and released its CPUs.
    let _pinned = (!config.overprovisioned).then(|| claim_cpus(&mut config));
    let clock = Clock::start();
    let ports = Ports {
        admin: listeners.admin.as_ref().map(TcpListener::try_clone).transpose()?,
        resp: listeners.resp.iter().map(|it| it.0.try_clone()).collect::<io::Result<_>>()?,
        security: config.security.clone(),
    };
    let reporter = StartupReporter::spawn(config.node, config.smp, clock, ports)?;
    if let Some(founding) = bootstrap::discovery_settings(&config, &locked)? {
        let peer_port = listeners.peer.as_ref().expect("no core has taken it");
        config = bootstrap::discover_cluster(config, founding, peer_port, &reporter, clock)?;
    }
    let data_dir = locked.open_or_format(&config)?;
    let mut fetched_map = choose_shard_map(&mut config)?;
    if let Some(own) = &config.advertised {
        record_addresses(&config.data_dir, own, data_dir.newly_formatted);
    }
    reporter.report_loading(config.shard_map.nodes.len());
    let (users, superblock) =
        (read_users(&config.data_dir, config.cluster)?, data_dir.superblock());
    let secrets = bootstrap::peer_secrets(&config, &users, superblock.is_born_closed);
    bootstrap::dial_founder(&config, superblock.incarnation, secrets, reporter.progress.clone())?;
    let mut incarnations = PeersFile(&config.data_dir).read()?;
    let skipped = persist_skipped_commands(&config.data_dir, skipped)?;
    let data_dir = migrate_layout(&config, data_dir, &reporter.progress)?;
    let wakers =
        (0..config.smp).map(|_| CoreWaker::new()).collect::<io::Result<Arc<[CoreWaker]>>>()?;
    let meshes = connect_cores(&wakers);
    let ram = RamWatcher::start()?;
    let node = Arc::new(StateSharedByCores::new(config, &data_dir, clock, reporter, wakers, ram));
    log_startup(&node, &listeners);
    let finished = started(node.clone())?;
    let write_queue_depth =
        write_path.write_depth(|| disk_profile::log_write_depth(&node.config.data_dir));
    let mut cores = Vec::new();
    for (id, mesh) in (0..).map(CoreId).zip(meshes) {
        let start = CoreStartup {
            id,
            node: node.clone(),
            directory: data_dir.layout().core_dir(id.0),
            write_queue_depth,
            mesh,
            fetched_map: fetched_map.take(),
            users: users.clone(),
            skipped_commands: skipped.clone(),
            listeners: listeners.for_core(id)?,
            peer_incarnations: std::mem::take(&mut incarnations),
        };
        let thread = thread::Builder::new().name(format!("core-{}", id.0)).spawn(|| start.run());
        cores.push(thread.map_err(|source| RunError::CoreStartFailed { core: id, source })?);
    }
    drop(listeners);
    let mut result = Ok(());
    for thread in cores {
        result = result.and(thread.join().expect("a panic ends the process"));
    }
    if node.needs_data_dir_reset() {
        data_dir.undo_format()?;
        result = result.and(Err(RunError::ClusterExists));
    }
    finished();
    tracing::info!(node = %node.config.node, "stopped");
    result
}

/// Puts the CPUs of the cores first in `config.cpuset`.
fn claim_cpus(config: &mut NodeConfig) -> PinnedCpus {
    let pinned = Topology::read(&config.cpuset).claim(config.smp);
    config.cpuset.clone_from(&pinned.order);
    tracing::info!(cpus = ?config.cpuset[..config.smp].to_vec(), "the cores are pinned");
    if let Some(warning) = pinned.warning() {
        tracing::warn!("{warning}");
    }
    pinned
}

/// Sets the map that the cores recover with, which is the stored one if possible. Returns the map that `--join` has
/// fetched, if the running cores are to adopt it.
///
/// Recovery suspects a loss if the log lacks a group that its map has this node found. So a group that was added while
/// the node was away must come later, like any new one.
fn choose_shard_map(config: &mut NodeConfig) -> Result<Option<ShardMap>, DataDirError> {
    let (directory, node) = (&config.data_dir, config.node);
    let stored = load_map(directory, config.cluster)?;
    let newest = newer_map(stored.clone(), &config.shard_map);
    if newest.node(node).is_none() {
        return Err(DataDirError::NodeRemoved {
            path: directory.clone(),
            node,
            epoch: newest.epoch,
        });
    }
    let stored = stored.filter(|stored| stored.node(node).is_some());
    if stored.is_none() && config.initial_groups == 0 {
        // A node that joins has no other way to find its cluster after a restart.
        StoredMap { cluster: config.cluster, map: newest.clone() }.write(directory)?;
    }
    config.shard_map = stored.unwrap_or_else(|| newest.clone());
    if config.advertised.is_none() && config.shard_map.node(node) != newest.node(node) {
        config.advertised = newest.node(node).cloned();
    }
    Ok((newest.epoch > config.shard_map.epoch).then_some(newest))
}

fn log_startup(node: &StateSharedByCores, listeners: &Listeners) {
    let address = |listener: &TcpListener| {
        listener.local_addr().map_or_else(|error| error.to_string(), |address| address.to_string())
    };
    tracing::info!(
        node = %node.config.node,
        cluster = format!("{:016x}", node.config.cluster.0),
        incarnation = %node.superblock.incarnation,
        epoch = node.config.shard_map.epoch,
        cores = node.config.smp,
        client = listeners.native_client.as_ref().map(address),
        resp = listeners.resp.iter().map(|it| address(&it.0)).collect::<Vec<_>>().join(","),
        peer = listeners.peer.as_ref().map(address),
        admin = listeners.admin.as_ref().map_or_else(String::new, address),
        data_dir = %node.config.data_dir.display(),
        formatted = node.is_first_start,
        "starting"
    );
    let own_info = node.config.own_info();
    if let Some(own_info) = own_info.filter(|_| listeners.resp.is_empty()) {
        let client = &own_info.client_address;
        tracing::info!(
            "to write a key: `sunstar put greeting hello --target {client}`. No Redis port is open: \
             `--resp-plain-addr 6379` opens one"
        );
    }
}

#[cfg(test)]
mod tests;
