//! Sends a Redis client the RDB file that it has asked for, as fast as it takes it.

use sunstar_base::{ConnectionId, Micros, Time};
use sunstar_client::Credentials;

use super::core::Core;
use super::role::CloseReason;
use super::socket::Socket;
use super::sockets::Token;
use crate::archiver::{Roster, Source};
use crate::exporting::{Chunk, Export};

/// Bytes that may wait in the client's socket.
const BACKLOG_MAX: usize = 4 << 20;

/// While the file is made, the client gets an empty line so often, as from Redis: proxies close silent connections.
const SIGN_OF_LIFE: Micros = Micros::from_secs(1);

/// A core's only export. It lasts as long as its thread has work, also if the client has left.
pub(super) struct Sending {
    export: Export,
    ticket: u64,
    connection: ConnectionId,
    /// When the last sign of life was sent; `None` once the file has begun.
    signed_at: Option<Time>,
}

impl Core {
    pub(super) fn begin_export(&mut self, ticket: u64, connection: ConnectionId) {
        match self.start_export() {
            Ok(export) => {
                self.sending =
                    Some(Sending { export, ticket, connection, signed_at: Some(self.now) });
            }
            Err(cause) => self.tell_exported(ticket, Err(cause)),
        }
    }

    fn start_export(&self) -> Result<Export, String> {
        let exporter = self.node.config.exporter.ok_or("this node makes none")?;
        if self.sending.is_some() {
            return Err("another client is getting one: try again later".to_owned());
        }
        let source = self.source();
        Export::start(move || exporter(source)).map_err(|error| error.to_string())
    }

    /// How a thread of this node reads the cluster.
    pub(super) fn source(&self) -> Source {
        let nodes =
            self.peering.map().nodes.iter().map(|it| (it.id, it.client_address.clone())).collect();
        let guard = self.auth.guard.borrow();
        let (name, key) = guard.node_credentials();
        let roster = Roster::of(guard.users(), self.reactor.cluster_version().has_settings());
        let tls = self.auth.security.outgoing().cloned();
        Source { nodes, credentials: Credentials::new(name, key), tls, roster }
    }

    /// At each tick.
    pub(super) fn pump_export(&mut self) {
        while let Some(sending) = &mut self.sending {
            let (connection, token) = (sending.connection, Token(sending.connection.0));
            let backlog = self.sockets.get(token).map(Socket::backlog);
            let is_quiet = sending.signed_at.is_some_and(|at| self.now.since(at) >= SIGN_OF_LIFE);
            let result =
                match (backlog.unwrap_or(0) < BACKLOG_MAX).then(|| sending.export.poll()).flatten()
                {
                    Some(Chunk::Bytes(bytes)) if backlog.is_some() => {
                        sending.signed_at = None;
                        self.reply(connection, bytes);
                        continue;
                    }
                    Some(Chunk::Bytes(_)) => Ok(()),
                    Some(Chunk::End(result)) => result,
                    None if is_quiet => {
                        sending.signed_at = Some(self.now);
                        return self.reply(connection, b"\n".to_vec());
                    }
                    None => return,
                };
            let Sending { ticket, signed_at, .. } = self.sending.take().expect("looked at above");
            if result.is_err() && signed_at.is_none() {
                self.close(
                    token,
                    &CloseReason::Gateway("its RDB file could not be read to the end"),
                );
            }
            self.tell_exported(ticket, result);
        }
    }

    fn tell_exported(&mut self, ticket: u64, result: Result<(), String>) {
        let listener = self.resp.as_mut().expect("it has asked");
        listener.transport.gateway.exported(ticket, result, self.now);
    }
}
