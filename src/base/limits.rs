//! Bounds that both sides of a wire or a disk must agree on; each is checked before allocation.

/// Bytes of a client frame's body, at most: what one connection can make a server hold at once.
pub const CLIENT_FRAME_BODY_MAX: usize = 4 << 20;

/// Bytes of a peer frame's body, at most: an entry of one largest client frame fits, and envelope.
pub const PEER_FRAME_BODY_MAX: usize = 16 << 20;

/// Bytes of a handshake frame's body, at most: before it a peer has proved nothing.
pub const HANDSHAKE_BODY_MAX: usize = 4 << 10;

/// Bytes of a ping's body, at most: it names every node that was ever replaced.
pub const PING_BODY_MAX: usize = 64 << 10;

/// Bytes of a key in a frame, at most, and of any key before cluster version 4.
pub const KEY_MAX: usize = 16 << 10;

/// Bytes of a value in a frame, at most, and of any value before cluster version 4.
pub const VALUE_MAX: usize = 1 << 20;

/// Bytes of a key from cluster version 4 on, at most. It may be empty.
pub const LONG_KEY_MAX: usize = 60 << 10;

/// Bytes of a string, an element or a message from cluster version 4 on, at most.
pub const LONG_VALUE_MAX: usize = 512 << 20;

/// Bytes of a call from cluster version 4 on, at most. One beyond [`CALL_MAX`] is staged in pieces.
pub const LONG_CALL_MAX: usize = 1 << 30;

/// Numbered databases, as Redis has by default.
pub const DATABASES: u8 = 16;

/// Bytes of a call in a frame, at most: its arguments with their lengths.
pub const CALL_MAX: usize = (3 << 20) + (512 << 10);

/// Commands in one client frame, at most.
pub const FRAME_COMMANDS_MAX: usize = 16 << 10;

/// Requests of one session that may be without an acknowledged result, at most: the window within
/// which sequences are remembered.
pub const SESSION_WINDOW_MAX: u64 = 64 << 10;

/// Bytes of a call's reply in a frame, at most. A longer one is fetched in pieces.
pub const CALL_REPLY_MAX: usize = 2 << 20;

/// Bytes of the replies to the calls of one frame of writes, at most.
pub const FRAME_REPLIES_MAX: usize = 3 << 20;

/// Bytes of replies to calls that one session remembers, at most, one call's more.
pub const SESSION_REPLIES_MAX: usize = 4 << 20;

/// Sessions in one group, at most.
pub const SESSIONS_MAX: usize = 16 << 10;

/// Bytes of commands in one log entry, at most, unless a single frame is larger.
pub const ENTRY_BYTES_MAX: usize = 1 << 20;

/// Bytes that the host of a state machine keeps in its state, at most.
pub const ANNEX_MAX: usize = 14 << 20;

/// Bytes of the table of users, at most: about 5,000 users with one password and a few rules each.
pub const USER_TABLE_MAX: usize = 1 << 20;

/// Bytes that the history of epochs keeps of who asked for a change.
pub const AUTHOR_MAX: usize = 128;

/// Nodes in a cluster, at most.
pub const NODES_MAX: usize = 256;

/// The same under cluster version 1. Only larger clusters use the sparse mesh, which older programs do not know.
pub const FIRST_NODES_MAX: usize = 64;

/// Epochs of the shard map that are remembered, at most, the latest included.
pub const EPOCHS_MAX: usize = 4_096;

/// Bytes of a node's address, `host:port`, at most: the longest name that DNS allows has 253.
pub const ADDRESS_MAX: usize = 262;

/// Cores of one node, at most.
pub const CORES_MAX: usize = 256;

const _: () = assert!(KEY_MAX + 2 * VALUE_MAX < CLIENT_FRAME_BODY_MAX, "any command fits a frame");
const _: () = assert!(KEY_MAX + CALL_MAX < CLIENT_FRAME_BODY_MAX - 1_024, "any call fits a frame");
const _: () = assert!(
    ENTRY_BYTES_MAX + CLIENT_FRAME_BODY_MAX < PEER_FRAME_BODY_MAX,
    "any entry fits a frame to a peer"
);
