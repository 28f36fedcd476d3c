//! What does not change while a node runs.

use std::net::SocketAddr;

use sunstar_base::{Micros, Time};

/// The version of Redis that clients take this for. Libraries choose commands by it, so `tools/likeness` checks that its
/// commands and options are served.
pub(crate) const REDIS_VERSION: &str = "7.4.0";

/// What a gateway is told of its node once.
#[derive(Clone, Debug)]
pub struct Settings {
    /// This core, and how many there are.
    pub core: u16,
    /// Cores of the node.
    pub smp: u16,
    /// Where other nodes' native clients reach this node, as the shard map has it.
    pub client_address: String,
    /// Where the node listens for clients of Redis.
    pub doors: Vec<SocketAddr>,
    /// Whether those listeners forward commands on slots that are led elsewhere, instead of answering `MOVED`.
    pub forward: bool,
    /// How long a command may take before its client is told that its outcome is unknown. It starts anew whenever
    /// the command's group says that it is busy with long calls.
    pub patience: Micros,
    /// Seeds the pauses between attempts.
    pub seed: u64,
    /// When the node started.
    pub started: Time,
    /// Microseconds since 1970 at the node's time zero: what its wall clock says at the start.
    pub wall_offset: u64,
    /// Bytes of state the node may hold.
    pub memory: u64,
    /// The process.
    pub process: u32,
    /// Another one for each start of the node: forty hexadecimal digits.
    pub run: String,
    /// Where its data are.
    pub directory: String,
    /// After how many seconds of silence a client's system is asked whether it is still there, until `CONFIG SET` changes it.
    pub keepalive_seconds: u32,
    /// Fills bytes with what nobody can guess.
    pub unguessable: fn(&mut [u8]),
}
