//! Starts a node and a redis-server side by side.

use std::net::SocketAddr;
use std::path::Path;

use sunstar_testbed::{Cluster, Process, Shape, Testbed, free_address, process, wait_until};

use crate::connection::{Connection, words};
use crate::reference::Reference;

pub(crate) type Result<T, E = Trouble> = std::result::Result<T, E>;

/// An error that prevents the comparison.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Trouble {
    #[error("{0}")]
    NoServer(std::io::Error),
    #[error("`{program}` cannot be run: install Redis 7.4, or name a server by --redis ({source})")]
    NoRedis { program: String, source: std::io::Error },
    #[error("`{program}` is `{found}`: name Redis 7.4, Redis 8.8 or Valkey 9 by --redis")]
    OtherRedis { program: String, found: String },
    #[error("a server does not answer: {0}")]
    Silent(#[from] std::io::Error),
    #[error("`{0}` is served, and neither in the grammar nor among what cannot be compared")]
    Uncovered(String),
    #[error("`commands.txt` has no rule `{0}` for this server: name another by --families")]
    NoFamily(String),
}

/// Servers that run; they end when this is dropped.
#[derive(Debug)]
pub(crate) struct Servers {
    pub(crate) reference: Reference,
    node_address: SocketAddr,
    redis_address: SocketAddr,
    is_untagged: bool,
    _redis: Process,
    _cluster: Cluster,
}

impl Servers {
    /// Starts an empty node and an empty reference server.
    ///
    /// # Errors
    /// If one is missing, or another version.
    pub(crate) fn start(server: Option<&Path>, program: &Path, groups: u32) -> Result<Self> {
        let testbed = Testbed::locate(server).map_err(Trouble::NoServer)?;
        let name = program.display().to_string();
        let missing = |source| Trouble::NoRedis { program: name.clone(), source };
        let told = process::command(program).arg("--version").output().map_err(missing)?;
        let found = String::from_utf8_lossy(&told.stdout).trim().to_owned();
        let Some(reference) = Reference::of_version(&found) else {
            return Err(Trouble::OtherRedis { program: name, found });
        };
        let mut cluster = testbed.prepare(Shape { nodes: 1, smp: 1 });
        let (redis_address, mut redis) = (free_address(), process::command(program));
        redis
            .args(["--bind", &redis_address.ip().to_string()])
            .args(["--port", &redis_address.port().to_string()])
            .args(["--save", "", "--rdbcompression", "no", "--dir"])
            .arg(cluster.directory());
        let log = cluster.directory().join("redis.log");
        let redis = Process::spawn_logged(&mut redis, &log).map_err(missing)?;
        let node_address = cluster.serve_resp()[0];
        // As a single Redis: any keys can be used together, so `CROSSSLOT` is never right.
        cluster.set("resp-forward", true);
        cluster.set("groups", groups);
        cluster.start_all();
        let servers = Self {
            reference,
            node_address,
            redis_address,
            is_untagged: groups > 1,
            _redis: redis,
            _cluster: cluster,
        };
        wait_until("the redis-server listens", || servers.redis().is_ok());
        // Some replies depend on the cluster version: see `schema/README.md`.
        wait_until("the node goes by the newest version of the cluster", || {
            let told = Connection::open(node_address, false)
                .and_then(|mut it| it.ask(&[words("DUMP none")]));
            told.is_ok_and(|told| told[0] == b"$-1\r\n")
        });
        Ok(servers)
    }

    /// A connection to the node.
    pub(crate) fn node(&self) -> Result<Connection> {
        Ok(Connection::open(self.node_address, self.is_untagged)?)
    }

    /// A connection to the redis-server.
    pub(crate) fn redis(&self) -> Result<Connection> {
        Ok(Connection::open(self.redis_address, self.is_untagged)?)
    }
}
