//! Status messages for a systemd unit of `Type=notify`. Source: `sd_notify(3)`.

use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

/// How far each progress report postpones the unit's start timeout.
const EXTENSION: Duration = Duration::from_mins(1);
/// How long a full socket may block the sender.
const SEND_TIME: Duration = Duration::from_secs(5);

/// Reports progress, so that a recovery of any length outlasts the start timeout.
pub(crate) fn recovering(progress: &str) {
    notify(&format!("STATUS={progress}\nEXTEND_TIMEOUT_USEC={}", EXTENSION.as_micros()));
}

/// Reports that the node has done what it can alone. It does not wait for a quorum: `systemctl start` on the first host
/// would block until the operator had started the others.
pub(crate) fn ready(status: &str) {
    notify(&format!("READY=1\nSTATUS={status}"));
}

pub(crate) fn stopping() {
    notify("STOPPING=1\nSTATUS=transferring leaderships");
}

fn notify(message: &str) {
    if let Some(name) = std::env::var_os("NOTIFY_SOCKET")
        && let Err(error) = send(&name, message)
    {
        tracing::warn!(socket = %name.display(), %error, "cannot notify the service manager");
    }
}

fn send(name: &OsStr, message: &str) -> io::Result<()> {
    let address = match name.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(name)?,
    };
    let socket = UnixDatagram::unbound()?;
    socket.set_write_timeout(Some(SEND_TIME))?;
    socket.send_to_addr(message.as_bytes(), &address).map(drop)
}
