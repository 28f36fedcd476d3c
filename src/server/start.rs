//! `sunstar start`: one node, until a signal ends it.

use std::net::SocketAddr;
use std::process::ExitCode;

use rustix::process::{Signal, getppid, set_parent_process_death_signal};

use super::config::Config;
use super::failure::Failure;
use super::membership::{FirstNodes, Membership};
use super::{first_contact, http, joining, logging};
use crate::base::ClusterId;
use crate::io::{self, KeptMap, NodeConfig, Reloader, RespConfig, RespDoor, Security};
use crate::placement::ShardMap;

/// Runs the node that `config` describes. With `parent`, a process id, it stops when that process
/// is gone. `read_again`: the settings as they are by now.
pub(crate) fn start(
    config: &Config,
    parent: Option<i32>,
    read_again: impl Fn() -> Result<Config, Failure> + Send + Sync + 'static,
) -> Result<ExitCode, Failure> {
    if let Some(parent) = parent {
        follow(parent).map_err(Failure::failed)?;
    }
    let refilter = logging::start(&config.log_level, config.log_format);
    let (security, access) = config.security.load().map_err(Failure::usage)?;
    http::use_access(access);
    let reloader = Reloader::new(move || {
        let config = read_again().map_err(|failure| failure.text)?;
        let (security, _) = config.security.load()?;
        refilter(&config.log_level);
        Ok(security)
    });
    let on_signal = reloader.clone();
    io::on_hangup(move || match on_signal.reload() {
        Ok(()) => {
            tracing::info!(
                "SIGHUP: reloaded the log level, [security] and [tls], and nothing else"
            );
        }
        Err(error) => tracing::error!(error, "SIGHUP: the settings stay as they were"),
    })
    .map_err(Failure::failed)?;
    let config = &first_contact::agreed(config)?;
    let node = match &config.membership {
        Membership::First(_) => node_config(config)?,
        Membership::Joining(joining) => joining::join(config, joining)?,
    };
    io::run(NodeConfig { security, reloader, ..node }).map_err(Failure::failed)?;
    Ok(ExitCode::SUCCESS)
}

/// Has the kernel send SIGTERM when the parent dies.
fn follow(parent: i32) -> Result<(), String> {
    set_parent_process_death_signal(Some(Signal::TERM))
        .map_err(|error| format!("cannot follow process {parent}: {error}"))?;
    // It may have died before it was asked for.
    match getppid() {
        Some(found) if found.as_raw_nonzero().get() == parent => Ok(()),
        _ => Err(format!("process {parent}, which started this one, is gone already")),
    }
}

/// What `io` needs to know of it. Of a node that joined, its data directory says to which cluster it
/// belongs.
pub(crate) fn node_config(config: &Config) -> Result<NodeConfig, Failure> {
    let home = match &config.membership {
        Membership::First(first) => {
            let FirstNodes { cluster, groups, shard_map, .. } = *first.clone();
            Home { cluster, groups, shard_map }
        }
        Membership::Joining(_) => {
            let kept = KeptMap::read(&config.data_dir).map_err(Failure::failed)?;
            let KeptMap { cluster, map } = kept.ok_or_else(|| {
                let directory = config.data_dir.display();
                Failure::failed(format!("`{directory}` holds no shard map: the node never joined"))
            })?;
            Home { cluster, groups: 0, shard_map: map }
        }
    };
    node_of(config, home).map_err(Failure::usage)
}

/// The cluster that a node belongs to.
pub(crate) struct Home {
    pub(crate) cluster: ClusterId,
    /// Groups at its first start; 0 if the node joined later.
    pub(crate) groups: u32,
    pub(crate) shard_map: ShardMap,
}

/// What `io` needs to know of a node of that cluster.
///
/// # Errors
/// If there is no such path.
pub(crate) fn node_of(config: &Config, home: Home) -> Result<NodeConfig, String> {
    let data_dir = std::path::absolute(&config.data_dir)
        .map_err(|error| format!("node.data_dir = `{}`: {error}", config.data_dir.display()))?;
    let doors = config.resp_addr.iter().enumerate().map(|(number, &addr)| {
        let advertised = config.resp_advertised.get(number).cloned();
        let advertised = advertised.unwrap_or_else(|| advertised_by(config, addr, &home.shard_map));
        RespDoor { addr, advertised }
    });
    let doors: Vec<RespDoor> = doors.collect();
    let resp = (!doors.is_empty()).then_some(RespConfig {
        doors,
        forward: config.resp_forward,
        refuses_cross_group: config.resp_refuses_cross_group,
    });
    Ok(NodeConfig {
        node: config.node,
        cluster: home.cluster,
        data_dir,
        client_addr: config.client_addr,
        peer_addr: config.peer_addr,
        admin_addr: config.admin_addr,
        smp: config.smp,
        cpuset: config.cpuset.clone(),
        overprovisioned: config.overprovisioned,
        memory: config.memory,
        shard_map: home.shard_map,
        groups: home.groups,
        version_max: config.version_max,
        election_timeout: config.election_timeout,
        heartbeat_interval: config.heartbeat_interval,
        lease_drift_percent: config.lease_drift_percent,
        segment_bytes: config.segment_bytes,
        idle_poll_time_us: config.idle_poll_time_us,
        reactor_backend: config.reactor_backend,
        task_quota_ms: config.task_quota_ms,
        blocked_reactor_notify_ms: config.blocked_reactor_notify_ms,
        resp,
        security: Security::default(),
        reloader: Reloader::default(),
    })
}

/// Where clients of Redis reach a node that listens for them at `addr`, unless it is said.
fn advertised_by(config: &Config, addr: SocketAddr, map: &ShardMap) -> String {
    let host = map.node(config.node).and_then(|node| node.client_address.rsplit_once(':'));
    match host {
        Some((host, _)) if addr.ip().is_unspecified() => format!("{host}:{}", addr.port()),
        _ => addr.to_string(),
    }
}
