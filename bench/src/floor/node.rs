//! One node of the floor, as a process.
//!
//! It prints two JSON lines: its port once it listens, and its counters once a connection has closed.

use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Instant;

use serde_json::json;
use sunstar::io::bench::{BaselineRing, RingCounters, SocketBuffers};

use super::protocol::{FOLLOWERS, Follower, Leader, Next};
use super::report::Counters;
use crate::child::Driver;
use crate::error::BenchError;

const LOG_BYTES: u64 = 32 << 20;

/// Which node to be.
#[derive(Debug, clap::Args)]
pub(crate) struct Node {
    /// The log file; created if it is missing.
    #[arg(long)]
    log: PathBuf,
    /// Connections to accept.
    #[arg(long)]
    accept: usize,
    /// Lead the followers on these loopback ports.
    #[arg(long, num_args = FOLLOWERS)]
    followers: Vec<u16>,
}

/// Starts two followers and a leader for so many clients. Returns them, and the leader's port.
pub(super) fn start_cluster(
    directory: &Path,
    clients: usize,
) -> Result<([Driver; 3], u16), BenchError> {
    let start = |name: &str, accept: usize, more: &[&str]| {
        let log = directory.join(name).display().to_string();
        let common = ["floor-node", "--log", &log, "--accept", &accept.to_string()];
        let mut node = Driver::start(common.iter().chain(more))?;
        node.result::<u16>().map(|port| (node, port))
    };
    let (first, first_port) = start("follower-1", 1, &[])?;
    let (second, second_port) = start("follower-2", 1, &[])?;
    let followers = ["--followers", &first_port.to_string(), &second_port.to_string()];
    let (leader, port) = start("leader", clients, &followers)?;
    Ok(([leader, first, second], port))
}

impl Node {
    /// Serves until a connection closes.
    ///
    /// # Errors
    /// If the system refuses the ring, a socket or the log.
    pub(crate) fn run(&self) -> Result<(), BenchError> {
        let RingCounters { poll_count: turns, system_calls, writes_started, .. } =
            self.serve().map_err(BenchError::io("a node of the floor, which needs Linux 6.1"))?;
        let counters =
            Counters { turns, log_writes: writes_started as u64, system_calls: Some(system_calls) };
        println!("{}", json!(counters));
        Ok(())
    }

    fn serve(&self) -> io::Result<RingCounters> {
        let log = open_log(&self.log)?;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        println!("{}", listener.local_addr()?.port());
        let followers =
            self.followers.iter().map(|&port| TcpStream::connect((Ipv4Addr::LOCALHOST, port)));
        let sockets: Vec<_> =
            followers.chain(listener.incoming().take(self.accept)).collect::<Result<_, _>>()?;
        let mut mailboxes = vec![SocketBuffers::default(); sockets.len()];
        let mut ring = BaselineRing::new(sockets, Some(log))?;
        let mut role = if self.followers.is_empty() {
            Role::Follower(Follower::default())
        } else {
            Role::Leader(Leader::new(self.accept))
        };
        let start = Instant::now();
        loop {
            let next = match &mut role {
                Role::Leader(leader) => leader.step(start.elapsed(), &mut mailboxes, ring.counts()),
                Role::Follower(follower) => follower.step(&mut mailboxes[0], ring.counts()),
            };
            let open = match next {
                Next::Wait => ring.poll(&mut mailboxes, None, 1, None),
                Next::Write(record) => ring.poll(&mut mailboxes, Some(record), 1, None),
                Next::Gather(clients, time) => ring.poll(&mut mailboxes, None, clients, Some(time)),
            }?;
            if !open {
                return Ok(ring.counts());
            }
        }
    }
}

enum Role {
    Leader(Leader),
    Follower(Follower),
}

/// Opens the log and fills a new one with zeros, so that no later write allocates a block.
fn open_log(path: &Path) -> io::Result<File> {
    const BLOCK: usize = 4096;
    const CHUNK: usize = 1 << 20;
    let mut options = File::options();
    options.create(true).truncate(false).write(true).custom_flags(libc::O_DIRECT | libc::O_DSYNC);
    let file = options.open(path)?;
    let zeros = vec![0_u8; CHUNK + BLOCK];
    let zeros = &zeros[zeros.as_ptr().align_offset(BLOCK)..][..CHUNK];
    for offset in (file.metadata()?.len()..LOG_BYTES).step_by(CHUNK) {
        file.write_all_at(zeros, offset)?;
    }
    Ok(file)
}
