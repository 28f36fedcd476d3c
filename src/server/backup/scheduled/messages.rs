//! The protocol between a node and its backup worker process. Both run the same program, so this format has no version.
//!
//! A frame is a four-byte length followed by that many bytes. A request is two frames: an [`StoreOperation`] with a location
//! in JSON, then a backup part or an empty frame. A [`WorkerReply`] is one frame of JSON.

use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use sunstar_backup::FILE_BYTES_MAX;
use sunstar_base::ClusterId;

/// The subcommand that starts this program as a backup worker. Its argument is the parent node's process ID.
pub(super) const WORKER_SUBCOMMAND: &str = "backup-worker";

/// How long the cluster, backup store or worker process may be unresponsive; the default of `sunstar ctl backup` too.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_mins(1);

/// An operation that the worker performs on a backup location; see [`BackupStoreOperations`](sunstar_admin::BackupStoreOperations).
#[derive(Serialize, Deserialize)]
pub(super) enum StoreOperation {
    Name,
    /// Begins a backup, encrypted if there is a key file. That file must also have the key of the `earlier` backup.
    Create {
        key_file: Option<PathBuf>,
        earlier: Option<String>,
    },
    Write {
        number: u64,
        packs: bool,
    },
    Sync,
    Verify {
        cluster: ClusterId,
        key_file: Option<PathBuf>,
        allows_plain: bool,
    },
    Size,
    Delete,
}

#[derive(Serialize, Deserialize)]
pub(super) enum WorkerReply {
    /// A heartbeat: the worker process is still executing the request.
    Working,
    Done(Result<Value, String>),
    /// The child has panicked with this message, and exits.
    Panicked(String),
}

/// Sends a frame with a single write, so that short replies from two threads do not interleave.
pub(super) fn send_frame(mut socket: &UnixStream, bytes: &[u8]) -> io::Result<()> {
    let length = u32::try_from(bytes.len()).map_err(io::Error::other)?;
    socket.write_all(&[&length.to_le_bytes(), bytes].concat())
}

pub(super) fn receive_frame(mut socket: &UnixStream) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    socket.read_exact(&mut length)?;
    let length = u32::from_le_bytes(length);
    if u64::from(length) > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("a message of {length} bytes is too long")));
    }
    let mut bytes = vec![0; length as usize];
    socket.read_exact(&mut bytes).map(|()| bytes)
}
