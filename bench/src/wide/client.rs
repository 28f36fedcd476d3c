//! Sends pipelines to one server, in Redis' protocol or through the Rust client.

use std::io;
use std::net::{SocketAddr, TcpStream};

use sunstar::base::call::call_of;
use sunstar::client::{self, Access, ClientTls, Effect, blocking};
use sunstar::commands::Command;
use sunstar::tls::Stream;
use sunstar_testbed::resp::{Connection, Reply};

use super::data::{Arguments, split};
use crate::error::BenchError;

/// Commands that are sent at once.
const PIPELINE: usize = 32;

/// A connection in Redis' protocol.
pub(super) struct Resp(Connection<Box<dyn Stream>>);

impl Resp {
    /// # Errors
    /// If nobody listens.
    pub(super) fn connect(
        address: SocketAddr,
        tls: Option<&ClientTls>,
    ) -> Result<Self, BenchError> {
        let socket = Connection::try_connect(address).and_then(|mut it| it.stream().try_clone());
        socket.and_then(|it| Self::over(it, tls)).map_err(BenchError::io(address.to_string()))
    }

    /// Subscribes to the rows' channel, and reads its messages in a thread that ends with the server.
    ///
    /// # Errors
    /// If the server refuses.
    pub(super) fn subscribe(
        address: SocketAddr,
        tls: Option<&ClientTls>,
    ) -> Result<(), BenchError> {
        // This socket has no timeout, because most rows publish nothing.
        let subscriber = TcpStream::connect(address).and_then(|it| Self::over(it, tls));
        let mut subscriber = subscriber.map_err(BenchError::io(address.to_string()))?;
        subscriber
            .send(&["SUBSCRIBE channel", "SSUBSCRIBE channel", "PSUBSCRIBE chan*"].map(split))?;
        std::thread::spawn(move || while subscriber.0.receive().is_ok() {});
        Ok(())
    }

    /// Sends `commands` in pipelines, and returns their replies.
    ///
    /// # Errors
    /// If the connection fails, or a reply has an error.
    pub(super) fn send(&mut self, commands: &[Arguments]) -> Result<Vec<Reply>, BenchError> {
        self.send_in(commands, PIPELINE)
    }

    /// Like `send`, with pipelines of `depth` commands.
    pub(super) fn send_in(
        &mut self,
        commands: &[Arguments],
        depth: usize,
    ) -> Result<Vec<Reply>, BenchError> {
        let mut replies = Vec::new();
        for pipeline in commands.chunks(depth) {
            self.0.send_all(pipeline).map_err(BenchError::io("sending"))?;
            for _ in pipeline {
                let reply = self.0.receive().map_err(BenchError::io("receiving"))?;
                let mut parts = std::iter::once(&reply).chain(reply.elements());
                if let Some(Reply::Error(text)) = parts.find(|it| matches!(it, Reply::Error(_))) {
                    return Err(BenchError::Failed(text.clone()));
                }
                replies.push(reply);
            }
        }
        Ok(replies)
    }

    fn over(socket: TcpStream, tls: Option<&ClientTls>) -> io::Result<Self> {
        let stream = match tls {
            Some(tls) => tls.connect(&socket.peer_addr()?.to_string())?.over(socket),
            None => Box::new(socket),
        };
        Ok(Self(Connection::over(stream)))
    }
}

/// The Rust client.
pub(super) struct Native(blocking::Client);

impl Native {
    /// # Errors
    /// If the node does not answer.
    pub(super) fn connect(address: &str, tls: Option<&ClientTls>) -> Result<Self, BenchError> {
        let mut access = Access::default();
        access.tls = tls.cloned();
        let client =
            blocking::Client::connect_with(&[address], client::Options::default(), &access);
        client.map(Self).map_err(failed)
    }

    /// Executes the equivalents of `commands`, as many at once as a pipeline has. Of a call's reply it returns only
    /// an integer or the lack of a value, because others have another shape than in RESP2.
    ///
    /// # Errors
    /// If one fails.
    pub(super) fn send(&mut self, commands: &[Arguments]) -> Result<Vec<Reply>, BenchError> {
        let mut replies = Vec::new();
        for pipeline in commands.chunks(PIPELINE) {
            let tickets =
                pipeline.iter().map(|it| self.submit(it)).collect::<Result<Vec<_>, _>>()?;
            for (ticket, is_call) in tickets {
                let answer = self.0.wait(ticket).map_err(failed)?;
                let reply = is_call.then(|| client::Reply::read(&answer.value)).flatten();
                replies.push(match reply {
                    Some(client::Reply::Error(text)) => return Err(failed(text)),
                    Some(client::Reply::Integer(number)) => Reply::Integer(number),
                    Some(client::Reply::Null) => Reply::Null,
                    Some(client::Reply::Array(all)) if all.is_empty() => Reply::Null,
                    _ if answer.effect != Effect::Done => Reply::Null,
                    _ => Reply::Simple("OK".into()),
                });
            }
        }
        Ok(replies)
    }

    /// Submits the client's own operation if it has one, and otherwise a call, as its typed collections do.
    /// Also returns whether it is a call.
    fn submit(&mut self, arguments: &Arguments) -> Result<(blocking::Ticket, bool), BenchError> {
        use client::Command::{Append, Call, CompareAndSet, Delete, Get, Increment, Put};
        let words: Vec<&[u8]> = arguments.iter().map(Vec::as_slice).collect();
        let call;
        let operation = match words[..] {
            [b"GET", key] => Get { key },
            [b"SET", key, value] => Put { key, value },
            [b"SET", key, value, b"IFEQ", old] => CompareAndSet { key, expected: Some(old), value },
            [b"APPEND", key, value] => Append { key, value },
            [b"DEL", key] => Delete { key },
            [b"INCR", key] => Increment { key, delta: 1 },
            _ => {
                let command = Command::from_args(&words).expect("rows come from the table");
                let mut keys = command.keys[0].positions(words.len(), |at| words[at]);
                call = call_of(&words);
                let key = words[keys.next().expect("a command on keys")];
                Call { key, call: &call, reads: command.is_read() }
            }
        };
        Ok((self.0.submit(operation).map_err(failed)?, matches!(operation, Call { .. })))
    }
}

pub(super) fn failed(error: impl std::fmt::Display) -> BenchError {
    BenchError::Failed(error.to_string())
}
