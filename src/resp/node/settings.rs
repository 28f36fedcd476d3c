//! The gateway's settings that are fixed while the node runs.

use std::net::SocketAddr;

use sunstar_base::{Micros, Time};

/// The version of Redis that this server reports to clients. Libraries choose commands by it, so
/// `tests/system/likeness` checks that its commands and options are served.
pub(crate) const REDIS_VERSION: &str = "7.4.0";

/// The configuration with which a gateway starts.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The number of this core.
    pub core: u16,
    /// How many cores the node has.
    pub core_count: u16,
    /// This node's native-protocol address in the shard map, to which other nodes connect as clients.
    pub native_address: String,
    /// The admin port; 0 if there is none.
    pub admin_port: u16,
    /// The addresses on which the node listens for Redis clients.
    pub listeners: Vec<SocketAddr>,
    /// Whether the `listeners` forward commands on slots that are led elsewhere, instead of answering `MOVED`.
    pub proxies_commands: bool,
    /// The timeout of a command, after which its client is told that the outcome is unknown. It starts anew whenever the
    /// command's group says that it is busy with long calls.
    pub command_timeout: Micros,
    /// The seed of the gateway's random numbers, such as retry backoffs, wait IDs and transaction nonces.
    pub seed: u64,
    /// When the node started.
    pub started_at: Time,
    /// The Unix time, in microseconds, at which the node's monotonic clock read zero, by its wall clock at startup.
    pub wall_clock_offset_us: u64,
    /// The most bytes of state that the node may hold (`--memory`).
    pub memory_max: u64,
    /// The ID of the node's process.
    pub process_id: u32,
    /// The `run_id` of `INFO`: forty hexadecimal digits, new at each start of the node.
    pub run_id: String,
    /// The node's data directory.
    pub directory: String,
    /// The initial `tcp-keepalive`: the seconds of silence after which TCP probes a client's connection.
    pub keepalive_seconds: u32,
    /// Fills a buffer with cryptographically secure random bytes.
    pub secure_random: fn(&mut [u8]),
}
