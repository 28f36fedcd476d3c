//! Valkey with its replicas, or a cluster of ours, behind one interface.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use tempfile::TempDir;

use crate::error::BenchError;
use crate::nodes::{Nodes, Shape};
use crate::redis::server::Redis;
use crate::rig::{Load, Rig};

/// A running system. Its servers are killed when it is dropped.
pub(crate) struct Contestant {
    pub(crate) name: String,
    /// The only load that it is measured under; `None` for all.
    pub(super) only: Option<Load>,
    servers: Servers,
    _directories: Vec<TempDir>,
}

enum Servers {
    /// The primary, then its replicas.
    Valkey(Vec<Redis>),
    Sunstar(Nodes, Via),
}

/// The node that clients connect to, by its role in the group with the most keys.
#[derive(Clone, Copy)]
pub(crate) enum Via {
    Leader,
    Follower,
}

impl Contestant {
    /// Starts a primary and two replicas, each with a synced log that it never rewrites.
    pub(crate) fn valkey(rig: &Rig) -> Result<Self, BenchError> {
        let (directories, servers): (_, Vec<_>) =
            (0..3).map(|_| rig.start_valkey()).collect::<Result<_, _>>()?;
        servers[0].replicate_to(&servers[1..], &rig.interrupt)?;
        let servers = Servers::Valkey(servers);
        Ok(Self { name: "Valkey".into(), only: None, servers, _directories: directories })
    }

    /// Starts a primary and two replicas that rewrite their synced logs as Valkey does by default.
    pub(crate) fn rewriting_valkey(rig: &Rig) -> Result<Self, BenchError> {
        let valkey = Self::valkey(rig)?;
        if let Servers::Valkey(servers) = &valkey.servers {
            servers.iter().try_for_each(Redis::allow_rewrites)?;
        }
        Ok(valkey)
    }

    /// Starts a cluster of the server `program`.
    pub(crate) fn sunstar(
        rig: &Rig,
        program: &Path,
        name: &str,
        shape: Shape,
        via: Via,
    ) -> Result<Self, BenchError> {
        let (directory, nodes) = rig.start_program(program, shape)?;
        let servers = Servers::Sunstar(nodes, via);
        Ok(Self { name: name.into(), only: None, servers, _directories: vec![directory] })
    }

    /// Where clients connect.
    pub(crate) fn address(&self) -> Result<SocketAddr, BenchError> {
        Ok(match &self.servers {
            Servers::Valkey(servers) => servers[0].address(),
            Servers::Sunstar(nodes, Via::Leader) => nodes.gateways()[nodes.leader()?],
            Servers::Sunstar(nodes, Via::Follower) => nodes.gateway_after(nodes.leader()?),
        })
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        match &self.servers {
            Servers::Valkey(servers) => servers.iter().map(Redis::pid).collect(),
            Servers::Sunstar(nodes, _) => nodes.pids(),
        }
    }

    /// The position in [`Self::pids`] of the primary, or of the leader of the group with the most keys.
    pub(crate) fn leader(&self) -> Result<usize, BenchError> {
        match &self.servers {
            Servers::Valkey(_) => Ok(0),
            Servers::Sunstar(nodes, _) => nodes.leader(),
        }
    }

    /// Fails if Valkey has dropped a replica, and so has done less work than it should.
    pub(crate) fn check_replicas(&self) -> Result<(), BenchError> {
        match &self.servers {
            Servers::Valkey(servers) if servers[0].replicas_online()? < servers.len() - 1 => {
                Err(BenchError::Failed("Valkey dropped a replica".into()))
            }
            _ => Ok(()),
        }
    }

    /// Waits until no server writes a snapshot or rewrites its log.
    pub(crate) fn await_snapshots(&self, rig: &Rig) -> Result<(), BenchError> {
        rig.interrupt.wait_until("snapshots end", SNAPSHOT_TIMEOUT, || match &self.servers {
            Servers::Valkey(servers) => {
                servers.iter().try_fold(true, |done, server| Ok(done && !server.is_rewriting()?))
            }
            Servers::Sunstar(nodes, _) => Ok(!nodes.cores()?.iter().any(|it| it.makes_snapshot)),
        })
    }

    pub(crate) fn kill(&mut self) {
        match &mut self.servers {
            Servers::Valkey(servers) => servers.iter_mut().for_each(Redis::kill),
            Servers::Sunstar(nodes, _) => nodes.kill(),
        }
    }

    /// Starts all servers on the files that they left. They may still be loading afterwards.
    pub(crate) fn restart(&mut self, rig: &Rig) -> Result<(), BenchError> {
        match &mut self.servers {
            Servers::Valkey(servers) => servers.iter_mut().try_for_each(Redis::restart),
            Servers::Sunstar(nodes, _) => nodes.restart(&rig.interrupt),
        }
    }

    /// Stops a cluster of ours: an idle node may still zero log segments, which would slow the disk for others.
    pub(super) fn suspend(&mut self) -> Result<(), BenchError> {
        match &mut self.servers {
            Servers::Valkey(_) => Ok(()),
            Servers::Sunstar(nodes, _) => nodes.suspend(),
        }
    }

    pub(super) fn resume(&self) -> Result<(), BenchError> {
        match &self.servers {
            Servers::Valkey(_) => Ok(()),
            Servers::Sunstar(nodes, _) => nodes.resume_serving(),
        }
    }

    /// How many groups serve slots.
    pub(super) fn groups(&self) -> Result<Option<usize>, BenchError> {
        Ok(match &self.servers {
            Servers::Valkey(_) => None,
            Servers::Sunstar(nodes, _) => Some(nodes.serving_groups()?.len()),
        })
    }
}

const SNAPSHOT_TIMEOUT: Duration = Duration::from_mins(2);
