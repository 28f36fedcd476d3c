//! Sends a Redis client the RDB file that it has asked for, as fast as it takes it.
//!
//! A core makes one file at a time, which does not depend on any client. It sends several at once, so no client waits for
//! another to read.

use sunstar_admin::{Roster, Source};
use sunstar_base::{ConnectionId, Micros, Time};
use sunstar_client::Credentials;

use super::core::Core;
use super::descriptors::Permit;
use super::role::CloseReason;
use super::sockets::Token;
use crate::exporting::{Chunk, Export};

/// Bytes that may wait in the client's socket.
const BACKLOG_MAX: usize = 1 << 20;

/// How often the client gets an empty line while its file is made, as from Redis: proxies close
/// silent connections.
const KEEPALIVE_INTERVAL: Micros = Micros::from_secs(1);

/// The most clients of a core that wait for a file or get one. Each that gets one holds a thread, a
/// file and some chunks.
const DOWNLOADS_MAX: usize = 8;

/// The descriptors of an export beside its connections to the groups: temporary files, and a client of the cluster.
const EXPORT_DESCRIPTORS: u64 = 8;

/// How long a client may read nothing before it is closed, as by Redis' `repl-timeout`. A newcomer
/// that finds no place displaces one after the shorter time.
const STALL_MAX: Micros = Micros::from_secs(60);
const CROWDED_STALL_MAX: Micros = Micros::from_secs(2);

/// One client's `SYNC`. It lasts while its file is being made, also if the client has left.
pub(super) struct Download {
    /// The file being made or sent; `None` while the client waits for its turn.
    export: Option<Export>,
    /// The descriptors that the export's thread opens, which no ceiling bounds.
    permit: Option<Permit>,
    ticket: u64,
    connection: ConnectionId,
    /// When the last empty line was sent; `None` once the file has begun.
    keepalive_at: Option<Time>,
    stall: Stall,
}

/// Since when a client has taken nothing.
struct Stall {
    backlog: usize,
    since: Time,
}

impl Stall {
    /// Notes that the socket holds `backlog` bytes. Nothing is added to a full one, so there any
    /// change means that the client reads.
    fn observe(&mut self, backlog: usize, now: Time) {
        if std::mem::replace(&mut self.backlog, backlog) != backlog || backlog < BACKLOG_MAX {
            self.since = now;
        }
    }

    fn has_lasted(&self, time: Micros, now: Time) -> bool {
        now.since(self.since) >= time
    }
}

impl Download {
    fn is_making(&self) -> bool {
        self.export.as_ref().is_some_and(Export::is_making)
    }
}

impl Core {
    pub(super) fn begin_export(&mut self, ticket: u64, connection: ConnectionId) {
        let now = self.now;
        if self.downloads.len() >= DOWNLOADS_MAX {
            let is_stalled =
                |it: &Download| !it.is_making() && it.stall.has_lasted(CROWDED_STALL_MAX, now);
            let Some(at) = self.downloads.iter().position(is_stalled) else {
                let cause =
                    format!("{DOWNLOADS_MAX} other clients are getting one: try again later");
                return self.tell_exported(ticket, Err(cause));
            };
            let stalled = self.downloads.remove(at);
            self.close_stalled(&stalled);
            self.tell_exported(stalled.ticket, Ok(()));
        }
        let stall = Stall { backlog: 0, since: now };
        self.downloads.push(Download {
            export: None,
            permit: None,
            ticket,
            connection,
            keepalive_at: Some(now),
            stall,
        });
    }

    fn start_export(&self) -> Result<(Export, Permit), String> {
        let exporter = self.node.config.exporter.ok_or("this node makes none")?;
        let source = self.source();
        // Both ends of a connection may be in this process.
        let count = EXPORT_DESCRIPTORS + 2 * self.peering.map().owning_groups().len() as u64;
        let permit = self.node.permits.take(count, self.descriptor_budget());
        let permit = permit.ok_or_else(|| CloseReason::NoDescriptor.to_string())?;
        Ok((Export::start(move || exporter(&source)).map_err(|error| error.to_string())?, permit))
    }

    /// The addresses and credentials with which a thread of this node reads the cluster.
    pub(super) fn source(&self) -> Source {
        let nodes =
            self.peering.map().nodes.iter().map(|it| (it.id, it.client_address.clone())).collect();
        let guard = self.auth.guard.borrow();
        let (name, key) = guard.node_credentials();
        let roster =
            Roster::of(guard.users(), self.reactor.cluster_version().rules().has_settings());
        let tls = self.auth.security.outgoing().cloned();
        Source {
            cluster: self.node.config.cluster,
            nodes,
            credentials: Credentials::new(name, key),
            tls,
            roster,
            backup_rate: self.node.config.backup_rate,
        }
    }

    /// At each tick: goes on with every download, and reports those that have ended.
    pub(super) fn pump_exports(&mut self) {
        let mut is_making = self.downloads.iter().any(Download::is_making);
        for mut download in std::mem::take(&mut self.downloads) {
            match self.pump_export(&mut download, is_making) {
                None => {
                    is_making |= download.is_making();
                    self.downloads.push(download);
                }
                Some(result) => {
                    if result.is_err() && download.keepalive_at.is_none() {
                        let reason =
                            CloseReason::Export("its RDB file could not be read to the end");
                        self.close(Token(download.connection.0), &reason);
                    }
                    self.tell_exported(download.ticket, result);
                }
            }
        }
    }

    /// Sends a download's next chunks. Returns how it has ended, if it has. `must_wait`: another
    /// file is being made.
    fn pump_export(
        &mut self,
        download: &mut Download,
        must_wait: bool,
    ) -> Option<Result<(), String>> {
        loop {
            let Some(socket) = self.sockets.get(Token(download.connection.0)) else {
                return (!download.is_making()).then_some(Ok(()));
            };
            download.stall.observe(socket.unsent(), self.now);
            if socket.unsent() >= BACKLOG_MAX {
                if !download.stall.has_lasted(STALL_MAX, self.now) {
                    return None;
                }
                self.close_stalled(download);
                continue;
            }
            if download.export.is_none() && !must_wait {
                match self.start_export() {
                    Ok((export, permit)) => {
                        (download.export, download.permit) = (Some(export), Some(permit));
                    }
                    Err(cause) => return Some(Err(cause)),
                }
            }
            match download.export.as_ref().and_then(Export::poll) {
                Some(Chunk::Bytes(bytes)) => {
                    download.keepalive_at = None;
                    self.reply(download.connection, bytes);
                }
                Some(Chunk::End(result)) => return Some(result),
                None => {
                    if download
                        .keepalive_at
                        .is_some_and(|at| self.now.since(at) >= KEEPALIVE_INTERVAL)
                    {
                        download.keepalive_at = Some(self.now);
                        self.reply(download.connection, b"\n".to_vec());
                    }
                    return None;
                }
            }
        }
    }

    fn close_stalled(&mut self, download: &Download) {
        let reason = CloseReason::Export("it has stopped reading its RDB file");
        self.close(Token(download.connection.0), &reason);
    }

    fn tell_exported(&mut self, ticket: u64, result: Result<(), String>) {
        let listener = self.resp.as_mut().expect("it has asked");
        listener.transport.gateway.exported(ticket, result, self.now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_full_socket_from_which_nothing_is_taken_stalls() {
        let mut stall = Stall { backlog: 0, since: Time(0) };
        let full = BACKLOG_MAX + 9;
        let seen = [
            (100, 0),
            (200, 5),
            (300, 5),
            (301, full),
            (360, full - 1),
            (419, full - 1),
            (420, full - 1),
        ];
        let stalled = seen.into_iter().filter(|&(seconds, backlog)| {
            let now = Time(seconds * 1_000_000);
            stall.observe(backlog, now);
            stall.has_lasted(STALL_MAX, now)
        });
        assert_eq!(stalled.collect::<Vec<_>>(), [(420, full - 1)]);
    }
}
