//! Status messages for a systemd unit of `Type=notify`. Source: `sd_notify(3)`.

use std::time::Duration;

use libsystemd::daemon::NotifyState::{self, Other, Ready, Status, Stopping};

/// How far each recovery progress report extends systemd's start timeout.
const TIMEOUT_EXTENSION: Duration = Duration::from_mins(1);

/// Reports recovery progress and extends systemd's start timeout, so that recovery never times out.
pub(crate) fn notify_recovering(progress: &str) {
    let extension = format!("EXTEND_TIMEOUT_USEC={}", TIMEOUT_EXTENSION.as_micros());
    notify(&[Status(progress.into()), Other(extension)]);
}

/// Reports readiness once local startup is complete. Readiness does not wait for a quorum: `systemctl start` on the
/// first host would block until the operator had started the others.
pub(crate) fn notify_ready(status: &str) {
    notify(&[Ready, Status(status.into())]);
}

pub(crate) fn notify_stopping() {
    notify(&[Stopping, Status("transferring leaderships".into())]);
}

fn notify(states: &[NotifyState]) {
    if let Err(error) = libsystemd::daemon::notify(false, states) {
        tracing::warn!(%error, "cannot notify the service manager at NOTIFY_SOCKET");
    }
}
