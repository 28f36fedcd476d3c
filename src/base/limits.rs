//! Limits of the wire and disk formats, shared by writers and readers. Each is checked before allocation.

/// The maximum bytes of a client frame's body, which bounds a server's input buffer per connection.
pub const CLIENT_FRAME_BODY_MAX: usize = 4 << 20;

/// The maximum bytes of a peer frame's body. It fits an entry with the largest client frame, plus overhead.
pub const PEER_FRAME_BODY_MAX: usize = 16 << 20;

/// The maximum bytes of a handshake frame's body. It is small because the sender is not yet trusted.
pub const HANDSHAKE_BODY_MAX: usize = 4 << 10;

/// The maximum bytes of a ping's body, which lists every node that was ever replaced.
pub const PING_BODY_MAX: usize = 64 << 10;

/// The maximum bytes of a key in a frame, and of any key before cluster version 4.
pub const KEY_MAX: usize = 16 << 10;

/// The maximum bytes of a value in a frame, and of any value before cluster version 4.
pub const VALUE_MAX: usize = 1 << 20;

/// The maximum bytes of a key since cluster version 4, which also allows empty keys.
pub const LONG_KEY_MAX: usize = 60 << 10;

/// The maximum bytes of a string, element or message since cluster version 4.
pub const LONG_VALUE_MAX: usize = 512 << 20;

/// The maximum bytes of an encoded command since cluster version 4. Above [`CALL_MAX`], it is sent in pieces.
pub const LONG_CALL_MAX: usize = 1 << 30;

/// The most bytes of replies that a gateway's core asks for at once. They take longer on a link of 1 Gbit/s than a round
/// trip of 80 ms. Nodes of earlier releases close a connection with 16 MiB of unsent replies.
pub const READ_WINDOW_BYTES_MAX: usize = 15 << 20;

/// The number of databases, as in Redis' default configuration.
pub const DATABASES: u8 = 16;

/// The maximum bytes of an encoded command in a frame, including length prefixes.
pub const CALL_MAX: usize = (3 << 20) + (512 << 10);

/// The maximum number of commands in one client frame.
pub const FRAME_COMMANDS_MAX: usize = 16 << 10;

/// The maximum number of requests per session with unacknowledged results, which is the deduplication window.
pub const SESSION_WINDOW_MAX: u64 = 64 << 10;

/// The maximum bytes of a command's reply in a frame. A longer reply is fetched in pieces.
pub const CALL_REPLY_MAX: usize = 2 << 20;

/// The maximum total bytes of the replies to one frame of writes.
pub const FRAME_REPLIES_MAX: usize = 3 << 20;

/// The limit on the reply bytes that a session caches. One reply may overshoot it.
pub const SESSION_REPLIES_MAX: usize = 4 << 20;

/// The maximum number of sessions per group.
pub const SESSIONS_MAX: usize = 16 << 10;

/// The maximum bytes of commands in one log entry, unless a single frame is larger.
pub const ENTRY_BYTES_MAX: usize = 1 << 20;

/// The maximum bytes of auxiliary data that the code hosting a state machine may store in its state.
pub const ANNEX_MAX: usize = 14 << 20;

/// The maximum bytes of the user table: about 5,000 users with one password and a few rules each.
pub const USER_TABLE_MAX: usize = 1 << 20;

/// The maximum length in bytes of the author's name that the shard map history records for a change.
pub const AUTHOR_MAX: usize = 128;

/// The maximum number of nodes in a cluster.
pub const NODES_MAX: usize = 256;

/// The maximum number of nodes under cluster version 1. Only larger clusters use sparse peer connections, which older
/// releases do not support.
pub const FIRST_NODES_MAX: usize = 64;

/// The maximum number of shard map epochs in the history, including the latest.
pub const EPOCHS_MAX: usize = 4_096;

/// The maximum bytes of a node's `host:port` address. DNS names have at most 253 bytes.
pub const ADDRESS_MAX: usize = 262;

/// The maximum number of cores per node.
pub const CORES_MAX: usize = 256;

const _: () = assert!(KEY_MAX + 2 * VALUE_MAX < CLIENT_FRAME_BODY_MAX, "any command fits a frame");
const _: () = assert!(KEY_MAX + CALL_MAX < CLIENT_FRAME_BODY_MAX - 1_024, "any call fits a frame");
const _: () = assert!(
    ENTRY_BYTES_MAX + CLIENT_FRAME_BODY_MAX < PEER_FRAME_BODY_MAX,
    "any entry fits a frame to a peer"
);
