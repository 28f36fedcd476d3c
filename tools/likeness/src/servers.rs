//! A node and a redis-server, side by side.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::connection::Connection;
use crate::support::{Cluster, Shape, free_port, server, wait_until};

/// Why nothing can be compared.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Trouble {
    #[error("build without --release: a check that fails must clean up")]
    Built,
    #[error("`{}` is missing: run `cargo build` first", .0.display())]
    NoServer(PathBuf),
    #[error(
        "`{program}` cannot be run: install redis-server {VERSION}, or name one by --redis ({source})"
    )]
    NoRedis { program: String, source: std::io::Error },
    #[error("`{program}` is `{found}`: the answers compared are those of {VERSION}")]
    OtherRedis { program: String, found: String },
    #[error("a server does not answer: {0}")]
    Silent(#[from] std::io::Error),
    #[error("`{0}` is served, and neither in the grammar nor among what cannot be compared")]
    Uncovered(String),
}

/// The version whose words these are.
const VERSION: &str = "7.2";

/// Servers that run; they end when this is dropped.
#[derive(Debug)]
pub(crate) struct Servers {
    door: SocketAddr,
    cluster: Cluster,
    redis: Child,
    redis_address: SocketAddr,
}

impl Servers {
    /// Starts both, empty.
    ///
    /// # Errors
    /// If one is missing, or another version.
    pub(crate) fn start(program: &Path) -> Result<Self, Trouble> {
        // What was started is taken down as the stack unwinds.
        if cfg!(panic = "abort") {
            return Err(Trouble::Built);
        }
        let node = server();
        if !node.is_file() {
            return Err(Trouble::NoServer(node));
        }
        let name = program.display().to_string();
        let missing = |source| Trouble::NoRedis { program: name.clone(), source };
        let told = Command::new(program).arg("--version").output().map_err(missing)?;
        let found = String::from_utf8_lossy(&told.stdout).trim().to_owned();
        if !found.contains(&format!("v={VERSION}.")) {
            return Err(Trouble::OtherRedis { program: name, found });
        }
        let redis_address = free_port();
        let mut cluster = Cluster::prepare(Shape { nodes: 1, smp: 1 });
        let redis = Command::new(program)
            .args(["--port", &redis_address.port().to_string(), "--bind", "127.0.0.1"])
            .args(["--save", "", "--rdbcompression", "no", "--dir"])
            .arg(cluster.directory())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn()
            .map_err(missing)?;
        let door = free_port();
        // As a server by itself: what concerns several slots is answered, too.
        cluster.node(0).pass(&[&format!("--resp-addr={door}"), "--resp-forward"]);
        let mut servers = Self { door, cluster, redis, redis_address };
        servers.cluster.start_all();
        wait_until("the redis-server listens", || servers.redis().is_ok());
        // Some answers depend on it: see `schema/README.md`.
        wait_until("the node goes by the newest version of the cluster", || {
            let line = ["DUMP", "none"].map(|word| word.as_bytes().to_vec());
            let told = servers.node().and_then(|mut node| node.ask(&[line.to_vec()]));
            told.is_ok_and(|told| told[0] == b"$-1\r\n")
        });
        Ok(servers)
    }

    /// A connection to the node.
    pub(crate) fn node(&self) -> Result<Connection, Trouble> {
        Ok(Connection::open(self.door)?)
    }

    /// A connection to the redis-server.
    pub(crate) fn redis(&self) -> Result<Connection, Trouble> {
        Ok(Connection::open(self.redis_address)?)
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.redis.kill();
        let _ = self.redis.wait();
    }
}
