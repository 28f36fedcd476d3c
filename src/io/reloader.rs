//! Reloads settings and certificates. A single dedicated thread does so, which allows blocking and delivers results to
//! core 0 in order.
//!
//! Certificate, key and CA files are polled every two seconds, and used once they have been stable for one more poll.
//! That works with Kubernetes secrets too. Files that fail the check are logged once, and the old ones stay in use.

use std::time::Duration;
use std::{fmt, io};

use flume::{Receiver, RecvTimeoutError, Sender};
use sunstar_admin::UnappliedSetting;

use crate::security::Security;
use crate::system::threads;

/// How often the certificates' files are checked for changes.
const WATCH_INTERVAL: Duration = Duration::from_secs(2);

type ReloadResult = Result<Vec<UnappliedSetting>, String>;

enum ReloaderRequest {
    Reload(Sender<ReloadResult>),
    SetLogFilter(&'static str),
}

/// A source of reloadable node settings.
pub trait SettingsSource: Send + 'static {
    /// Reads the settings and certificates again.
    ///
    /// # Errors
    /// If the reload fails. The current settings stay in effect.
    fn reload(&mut self) -> Result<(Security, Vec<UnappliedSetting>), String>;

    /// Called every few seconds. Returns new settings if the certificates' files have changed and can be used.
    fn renew(&mut self) -> Option<Security>;

    /// Applies the log filter that a client has chosen. It overrides the node's settings, also
    /// after a reload.
    fn set_log_filter(&mut self, _filter: &str) {}
}

/// A handle of the thread that reloads settings. The thread ends with the last handle.
#[derive(Clone)]
pub struct Reloader {
    requests: Sender<ReloaderRequest>,
    /// The channel from which core 0 receives reloaded settings.
    security_updates: Receiver<Security>,
}

impl Reloader {
    /// Starts the thread that reloads settings from `source`.
    ///
    /// # Errors
    /// If the thread cannot be spawned.
    pub fn spawn(mut source: impl SettingsSource) -> io::Result<Self> {
        let ((requests, inbox), (publish, security_updates)) =
            (flume::unbounded::<ReloaderRequest>(), flume::unbounded());
        let serve = move || {
            loop {
                match inbox.recv_timeout(WATCH_INTERVAL) {
                    Ok(ReloaderRequest::SetLogFilter(filter)) => source.set_log_filter(filter),
                    Ok(ReloaderRequest::Reload(responder)) => {
                        let outcome = source.reload().map(|(security, unchanged)| {
                            _ = publish.send(security);
                            unchanged
                        });
                        _ = responder.send(outcome);
                    }
                    Err(RecvTimeoutError::Timeout) => {
                        if let Some(security) = source.renew() {
                            _ = publish.send(security);
                        }
                    }
                    Err(RecvTimeoutError::Disconnected) => return,
                }
            }
        };
        threads::spawn("reloads", serve)?;
        Ok(Self { requests, security_updates })
    }

    /// Reloads the settings, and returns the ones that were not applied. Core 0 applies the rest at its next tick, and
    /// before it answers another query.
    ///
    /// # Errors
    /// If the reload fails. The current settings stay in effect.
    pub fn reload(&self) -> ReloadResult {
        let (responder, answer) = flume::bounded(1);
        _ = self.requests.send(ReloaderRequest::Reload(responder));
        answer.recv().unwrap_or_else(|_| Err("this node has no settings to read".to_owned()))
    }

    /// Sets the log filter asynchronously on the reload thread, because that takes a lock.
    pub(super) fn set_log_filter(&self, filter: &'static str) {
        _ = self.requests.send(ReloaderRequest::SetLogFilter(filter));
    }

    pub(super) fn poll(&self) -> Option<Security> {
        self.security_updates.try_iter().last()
    }
}

/// A reloader without a thread, whose reloads fail.
impl Default for Reloader {
    fn default() -> Self {
        Self { requests: flume::unbounded().0, security_updates: flume::unbounded().1 }
    }
}

impl fmt::Debug for Reloader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Reloader")
    }
}
