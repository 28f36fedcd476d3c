//! Status messages for a systemd unit of `Type=notify`. Source: `sd_notify(3)`.

use std::sync::mpsc::channel;
use std::time::Duration;

use libsystemd::daemon::NotifyState::{self, Other, Ready, Status, Stopping};

use super::threads;

/// How far each recovery progress report extends systemd's start timeout.
const TIMEOUT_EXTENSION: Duration = Duration::from_mins(1);

/// How long a stop waits for its notification to be sent.
const STOP_DELAY_MAX: Duration = Duration::from_secs(5);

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

/// A notification blocks while the manager's socket is full, which must not keep the node from stopping.
pub(crate) fn notify_stopping() {
    let (sender, sent) = channel();
    _ = threads::spawn("notifying", move || {
        notify(&[Stopping, Status("transferring leaderships".into())]);
        _ = sender.send(());
    });
    _ = sent.recv_timeout(STOP_DELAY_MAX);
}

fn notify(states: &[NotifyState]) {
    if let Err(error) = libsystemd::daemon::notify(false, states) {
        tracing::warn!(%error, "cannot notify the service manager at NOTIFY_SOCKET");
    }
}
