//! Status messages for a systemd unit of `Type=notify`. Source: `sd_notify(3)`.

use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

/// How far each recovery progress report extends systemd's start timeout.
const TIMEOUT_EXTENSION: Duration = Duration::from_mins(1);
/// How long sending a notification may block while systemd's socket is full.
const SEND_TIMEOUT: Duration = Duration::from_secs(5);

/// Reports recovery progress and extends systemd's start timeout, so that recovery never times out.
pub(crate) fn notify_recovering(progress: &str) {
    notify(&format!("STATUS={progress}\nEXTEND_TIMEOUT_USEC={}", TIMEOUT_EXTENSION.as_micros()));
}

/// Reports readiness once local startup is complete. Readiness does not wait for a quorum: `systemctl start` on the
/// first host would block until the operator had started the others.
pub(crate) fn notify_ready(status: &str) {
    notify(&format!("READY=1\nSTATUS={status}"));
}

pub(crate) fn notify_stopping() {
    notify("STOPPING=1\nSTATUS=transferring leaderships");
}

fn notify(message: &str) {
    if let Some(name) = std::env::var_os("NOTIFY_SOCKET")
        && let Err(error) = send_notification(&name, message)
    {
        tracing::warn!(socket = %name.display(), %error, "cannot notify the service manager");
    }
}

fn send_notification(name: &OsStr, message: &str) -> io::Result<()> {
    let address = match name.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(name)?,
    };
    let socket = UnixDatagram::unbound()?;
    socket.set_write_timeout(Some(SEND_TIMEOUT))?;
    socket.send_to_addr(message.as_bytes(), &address).map(drop)
}
