//! Reloads a transport's certificates when their files change. A thread does the reading, as the mount may be slow.
//!
//! Changing a symbolic link to a file works too. Open connections are replaced without losing a frame. If the new files
//! cannot be used, the old certificates stay, and a warning is logged every minute.

use std::cell::RefCell;
use std::fs;
use std::io;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use sunstar_tls::NodeTls;

use super::config::TlsConfig;
use super::session::Session;
use crate::api::error::Error;
use crate::api::members::Address;
use crate::io::affinity::leave_pinned_cpu;
use crate::io::os_error::os_error;

/// How often the certificate files are checked for changes.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The number of polls between two warnings about unusable certificate files.
const FILE_POLLS_BETWEEN_WARNINGS: u32 = 60;

/// The contents of each certificate or key file, or `None` for an unreadable file.
type FileContents = Vec<Option<Vec<u8>>>;

/// The certificates with which a transport begins its sessions.
pub(crate) struct Certificates {
    current: RefCell<NodeTls>,
    renewal_receiver: mpsc::Receiver<NodeTls>,
    _stop_on_drop: mpsc::Sender<()>,
}

struct CertificateWatcher {
    config: TlsConfig,
    address: Address,
    /// The contents of the TLS files just before the current certificates were loaded, to detect changes.
    loaded: FileContents,
    /// The number of consecutive failures to reload the certificates, modulo [`FILE_POLLS_BETWEEN_WARNINGS`].
    failure_count: u32,
}

impl Certificates {
    /// Loads the certificates of the host at `address`, and begins to watch their files.
    pub(crate) fn watch(config: &TlsConfig, address: &Address) -> Result<Self, Error> {
        let (mut watcher, current) = CertificateWatcher::new(config, address)?;
        let ((sender, renewal_receiver), (running, rest)) = (mpsc::channel(), mpsc::channel());
        let watch = move || {
            leave_pinned_cpu();
            while rest.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                if let Some(tls) = watcher.reload_if_changed() {
                    _ = sender.send(tls);
                }
            }
        };
        thread::Builder::new().name("raft-tls".to_owned()).spawn(watch).map_err(|error| {
            os_error(format!("cannot start the thread that renews certificates: {error}"))
        })?;
        Ok(Self { current: current.into(), renewal_receiver, _stop_on_drop: running })
    }

    /// Switches to the newest certificates, if their files have changed.
    pub(crate) fn maybe_renew(&self) -> bool {
        self.renewal_receiver.try_iter().last().map(|tls| self.current.replace(tls)).is_some()
    }

    /// Starts a TLS session: as the client for an outgoing connection, or as the server for an accepted one.
    pub(crate) fn begin_session(&self, dialled: Option<&Address>) -> io::Result<Session> {
        let tls = self.current.borrow();
        Ok(Session::new(match dialled {
            Some(address) => tls.connector.connect(address.as_str())?,
            None => tls.accept_node(),
        }))
    }
}

impl CertificateWatcher {
    fn new(config: &TlsConfig, address: &Address) -> Result<(Self, NodeTls), Error> {
        let (loaded, tls) = (read_tls_files(config), config.load(Some(address))?);
        for warning in &tls.diagnostics().warnings {
            tracing::warn!(host = %address, "{warning}");
        }
        Ok((
            Self { config: config.clone(), address: address.clone(), loaded, failure_count: 0 },
            tls,
        ))
    }

    /// Returns new certificates if the files have changed and can be used.
    fn reload_if_changed(&mut self) -> Option<NodeTls> {
        if read_tls_files(&self.config) == self.loaded {
            self.failure_count = 0;
            return None;
        }
        match Self::new(&self.config, &self.address) {
            Ok((watcher, tls)) => {
                tracing::info!(host = %self.address, "the certificates are renewed");
                *self = watcher;
                Some(tls)
            }
            Err(error) => {
                // Warn only on the second failure, because the first may fall between the writes of a certificate and
                // its key.
                if self.failure_count == 1 {
                    tracing::warn!(host = %self.address, "the old certificates stay in use: {error}");
                }
                self.failure_count = (self.failure_count + 1) % FILE_POLLS_BETWEEN_WARNINGS;
                None
            }
        }
    }
}

fn read_tls_files(config: &TlsConfig) -> FileContents {
    config.paths().map(|path| fs::read(path).ok()).collect()
}

#[cfg(test)]
mod tests {
    use sunstar_test_authority::Authority;

    use super::*;

    #[test]
    fn only_files_that_have_changed_and_are_usable_replace_the_certificates() {
        let directory = tempfile::tempdir().unwrap();
        let authority = Authority::new(directory.path(), "ca");
        let own = authority.issue("own", &["db1"]);
        let config = TlsConfig::from_pem_files(&own, &own, &authority.file).unwrap();
        let (mut watcher, _) = CertificateWatcher::new(&config, &"db1:7".into()).unwrap();
        assert!(watcher.reload_if_changed().is_none());
        fs::remove_file(&own).unwrap();
        assert!(watcher.reload_if_changed().is_none());
        let cases = [("db2", 2100, false), ("db1", 2001, false), ("db1", 2100, true)];
        for (host, year, is_usable) in cases {
            authority.issue_until("own", &[host], year);
            assert_eq!(watcher.reload_if_changed().is_some(), is_usable, "{host} until {year}");
        }
        assert!(watcher.reload_if_changed().is_none());
    }
}
