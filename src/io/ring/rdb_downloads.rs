//! Streams requested RDB files to Redis clients, as fast as each client reads.
//!
//! A core creates one file at a time, which no client can delay. It sends several concurrently, so a slow client does
//! not block others.

use sunstar_admin::{BackupSource, ExportSpace, UsersAndSettings};
use sunstar_base::{ConnectionId, Micros, Time};
use sunstar_client::Credentials;

use super::core::CoreLoop;
use super::descriptors::FdReservation;
use super::role::CloseReason;
use super::sockets::Token;
use crate::rdb_export::{Chunk, RdbExport};

/// The unsent bytes on a client's socket at which sending the RDB file pauses.
const UNSENT_BYTES_MAX: usize = 1 << 20;

/// How often a newline is sent while the RDB file is being created. Redis does this too, because proxies close idle
/// connections.
const KEEPALIVE_INTERVAL: Micros = Micros::from_secs(1);

/// The maximum number of queued or active RDB downloads per core. Each active one uses a thread, a file and some chunks.
const DOWNLOADS_MAX: usize = 8;

/// The descriptors that an export needs for temporary files and its cluster client, excluding connections to groups.
const FDS_PER_EXPORT: u64 = 8;

/// How long a client may read nothing before it is closed, like Redis' `repl-timeout`. The shorter timeout applies when
/// a new client arrives at the download limit.
const STALL_TIMEOUT: Micros = Micros::from_secs(60);
const STALL_TIMEOUT_WHEN_FULL: Micros = Micros::from_secs(2);

/// One client's `SYNC`. It outlives a disconnected client until the file has been created.
pub(super) struct RdbDownload {
    /// The RDB file being created or sent; `None` while the download is queued.
    export: Option<RdbExport>,
    /// The file descriptors reserved for the RDB export thread. The ports' connection limits do not cover them.
    fd_reservation: Option<FdReservation>,
    request_id: u64,
    connection: ConnectionId,
    /// When the last keepalive newline was sent; `None` once the transfer has started.
    last_keepalive_at: Option<Time>,
    stall_detector: StallDetector,
}

/// Tracks how long a client has not read from its socket.
struct StallDetector {
    unsent_bytes: usize,
    last_progress: Time,
}

impl StallDetector {
    /// Records the socket's unsent bytes. Nothing is added to a full socket, so any change in its backlog means that
    /// the client is reading.
    fn record_unsent_bytes(&mut self, backlog: usize, now: Time) {
        if std::mem::replace(&mut self.unsent_bytes, backlog) != backlog
            || backlog < UNSENT_BYTES_MAX
        {
            self.last_progress = now;
        }
    }

    fn is_stalled_for(&self, time: Micros, now: Time) -> bool {
        now.since(self.last_progress) >= time
    }
}

impl RdbDownload {
    fn is_creating_file(&self) -> bool {
        self.export.as_ref().is_some_and(RdbExport::is_creating_file)
    }
}

impl CoreLoop {
    pub(super) fn queue_export(&mut self, request_id: u64, connection: ConnectionId) {
        let now = self.now;
        if self.rdb_downloads.len() >= DOWNLOADS_MAX {
            let is_stalled = |it: &RdbDownload| {
                !it.is_creating_file()
                    && it.stall_detector.is_stalled_for(STALL_TIMEOUT_WHEN_FULL, now)
            };
            let Some(at) = self.rdb_downloads.iter().position(is_stalled) else {
                let cause =
                    format!("{DOWNLOADS_MAX} other clients are getting one: try again later");
                return self.finish_export(request_id, Err(cause));
            };
            let stalled = self.rdb_downloads.remove(at);
            self.close_stalled_download(&stalled);
            self.finish_export(stalled.request_id, Ok(()));
        }
        self.rdb_downloads.push(RdbDownload {
            export: None,
            fd_reservation: None,
            request_id,
            connection,
            last_keepalive_at: Some(now),
            stall_detector: StallDetector { unsent_bytes: 0, last_progress: now },
        });
    }

    fn start_export(&self) -> Result<(RdbExport, FdReservation), String> {
        let exporter = self.node.config.rdb_exporter.ok_or("this node makes none")?;
        let source = self.export_source();
        let space = if self.node.config.exports_in_data_dir {
            let directory = self.node.config.data_dir.clone();
            ExportSpace { directory, reserved_bytes: self.reactor.needed_disk_bytes() }
        } else {
            ExportSpace::default()
        };
        // The export connects to each group. Count two descriptors for each, since both ends may be in this process.
        let count = FDS_PER_EXPORT + 2 * self.peering.map().owning_groups().len() as u64;
        let permit = self.node.fd_reservations.try_acquire(count, self.descriptor_budget());
        let permit = permit.ok_or_else(|| CloseReason::NoDescriptor.to_string())?;
        let export = RdbExport::start(move || exporter(&source, &space));
        Ok((export.map_err(|error| error.to_string())?, permit))
    }

    /// The addresses and credentials with which a thread of this node reads the cluster.
    pub(super) fn export_source(&self) -> BackupSource {
        let client_addresses =
            self.peering.map().nodes.iter().map(|it| (it.id, it.client_address.clone())).collect();
        let acl = self.auth.acl.borrow();
        let (name, key) = acl.node_credentials();
        BackupSource {
            cluster: self.node.config.cluster,
            client_addresses,
            credentials: Credentials::new(name, &key[..]),
            tls: self.auth.security.outbound_tls().cloned(),
            users_and_settings: UsersAndSettings::from_user_table(acl.users()),
            backup_rate: self.node.config.backup_rate,
            backup_key_file: self.node.config.backup_key_file.clone(),
        }
    }

    /// Advances every RDB download and reports finished ones to the gateway. Runs on each tick.
    pub(super) fn advance_rdb_downloads(&mut self) {
        let mut is_creating = self.rdb_downloads.iter().any(RdbDownload::is_creating_file);
        for mut download in std::mem::take(&mut self.rdb_downloads) {
            match self.advance_rdb_download(&mut download, is_creating) {
                None => {
                    is_creating |= download.is_creating_file();
                    self.rdb_downloads.push(download);
                }
                Some(result) => {
                    if result.is_err() && download.last_keepalive_at.is_none() {
                        let reason =
                            CloseReason::ExportFailed("its RDB file could not be read to the end");
                        self.close(Token(download.connection.0), &reason);
                    }
                    self.finish_export(download.request_id, result);
                }
            }
        }
    }

    /// Sends a download's next chunks, and returns its result once finished. `must_wait` is set while another file is
    /// being created.
    fn advance_rdb_download(
        &mut self,
        download: &mut RdbDownload,
        must_wait: bool,
    ) -> Option<Result<(), String>> {
        loop {
            let Some(socket) = self.sockets.get(Token(download.connection.0)) else {
                return (!download.is_creating_file()).then_some(Ok(()));
            };
            download.stall_detector.record_unsent_bytes(socket.unsent_bytes(), self.now);
            if socket.unsent_bytes() >= UNSENT_BYTES_MAX {
                if !download.stall_detector.is_stalled_for(STALL_TIMEOUT, self.now) {
                    return None;
                }
                self.close_stalled_download(download);
                continue;
            }
            if download.export.is_none() && !must_wait {
                match self.start_export() {
                    Ok((export, permit)) => {
                        (download.export, download.fd_reservation) = (Some(export), Some(permit));
                    }
                    Err(cause) => return Some(Err(cause)),
                }
            }
            match download.export.as_ref().and_then(RdbExport::poll) {
                Some(Chunk::Bytes(bytes)) => {
                    download.last_keepalive_at = None;
                    self.reply(download.connection, bytes);
                }
                Some(Chunk::End(result)) => return Some(result),
                None => {
                    let is_due = |at| self.now.since(at) >= KEEPALIVE_INTERVAL;
                    if download.last_keepalive_at.is_some_and(is_due) {
                        download.last_keepalive_at = Some(self.now);
                        self.reply(download.connection, b"\n".to_vec());
                    }
                    return None;
                }
            }
        }
    }

    fn close_stalled_download(&mut self, download: &RdbDownload) {
        let reason = CloseReason::ExportFailed("it has stopped reading its RDB file");
        self.close(Token(download.connection.0), &reason);
    }

    fn finish_export(&mut self, ticket: u64, result: Result<(), String>) {
        let listener = self.gateway.as_mut().expect("it has asked");
        listener.transport.gateway.on_rdb_exported(ticket, result, self.now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_full_socket_without_progress_is_stalled() {
        let mut stall = StallDetector { unsent_bytes: 0, last_progress: Time(0) };
        let (full, less) = (UNSENT_BYTES_MAX + 9, UNSENT_BYTES_MAX + 8);
        let seen =
            [(100, 0), (200, 5), (300, 5), (301, full), (360, less), (419, less), (420, less)];
        let stalled = seen.into_iter().filter(|&(seconds, backlog)| {
            let now = Time(seconds * 1_000_000);
            stall.record_unsent_bytes(backlog, now);
            stall.is_stalled_for(STALL_TIMEOUT, now)
        });
        assert_eq!(stalled.collect::<Vec<_>>(), [(420, less)]);
    }
}
