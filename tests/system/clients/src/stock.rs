//! Runs real Redis servers as a control, to show that the test programs expect the right replies.

use std::net::SocketAddr;
use std::process::{Command, Stdio};

use sunstar_testbed::{Process, Testbed, free_address, wait_until};
use tempfile::TempDir;

use crate::layout::Layout;
use crate::programs::{Trouble, run};

/// Servers that run; they are killed when this is dropped.
#[derive(Debug)]
pub(crate) struct Redis {
    servers: Vec<(SocketAddr, Process)>,
    directory: TempDir,
}

/// Starts one Redis server, or a cluster of three.
///
/// # Errors
/// If they cannot be started.
///
/// # Panics
/// If the servers do not become ready.
pub(crate) fn start(testbed: &Testbed, layout: Layout) -> Result<Redis, Trouble> {
    let mut redis = Redis { servers: Vec::new(), directory: testbed.new_directory() };
    let count = if layout == Layout::Cluster { 3 } else { 1 };
    for _ in 0..count {
        redis.add(layout)?;
    }
    for (address, _) in &redis.servers {
        wait_until("a server of Redis answers", || ask(*address, &["ping"]).is_ok());
    }
    if layout == Layout::Cluster {
        let addresses = redis.servers.iter().map(|(address, _)| address.to_string());
        let mut create = Command::new("redis-cli");
        run(create.args(["--cluster", "create", "--cluster-yes"]).args(addresses))?;
        for (address, _) in &redis.servers {
            let is_whole = |info: String| info.starts_with("cluster_state:ok");
            wait_until("the cluster is whole", || {
                ask(*address, &["cluster", "info"]).is_ok_and(is_whole)
            });
        }
    }
    Ok(redis)
}

fn ask(server: SocketAddr, command: &[&str]) -> Result<String, Trouble> {
    run(Command::new("redis-cli").args(["-p", &server.port().to_string()]).args(command))
}

impl Redis {
    /// Where clients connect first.
    pub(crate) fn gateway(&self) -> SocketAddr {
        self.servers[0].0
    }

    fn add(&mut self, layout: Layout) -> Result<(), Trouble> {
        let address = free_address();
        let directory = self.directory.path().join(address.port().to_string());
        let not_run = |source| Trouble::NotRun { command: "redis-server".to_owned(), source };
        std::fs::create_dir(&directory).map_err(not_run)?;
        let mut server = Command::new("redis-server");
        server.args(["--port", &address.port().to_string(), "--save", "", "--dir"]).arg(&directory);
        if layout == Layout::Cluster {
            server.args(["--cluster-enabled", "yes"]);
            // The default bus port, 10,000 above the client port, is not reserved.
            server.args(["--cluster-port", &free_address().port().to_string()]);
        }
        let process = Process::spawn(server.stdin(Stdio::null()).stdout(Stdio::null()));
        self.servers.push((address, process.map_err(not_run)?));
        Ok(())
    }
}
