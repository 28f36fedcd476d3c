//! New connections. A native client is greeted, and moves to the core of the group that it names.

use std::io::Write;
use std::net::{Shutdown, TcpStream};
use std::os::fd::AsRawFd;

use rustix::process::{Resource, getrlimit};

use super::core::Core;
use super::letter::Letter;
use super::listeners::Port;
use super::role::Role;
use super::socket::Handed;
use super::sockets::Token;
use crate::base::AlignedBuf;
use crate::peering::Ending;
use crate::wire::frame::Frame;

/// Descriptors that clients leave to the node itself, at most: for its log, snapshots, other nodes and administrators.
const DESCRIPTORS_KEPT_MAX: u64 = 128;

const TOO_MANY: &str = "max number of clients reached";

impl Core {
    /// Accepts whoever waits at any port.
    pub(super) fn accept(&mut self) {
        // Until every core can be asked, `admin::Starting` answers there.
        let not_yet = (!self.node.starting.progress.is_done()).then_some(Port::Admin);
        let keep = |port, mut stream: &TcpStream| {
            let refusal = match port {
                Port::Client if is_one_too_many(stream) => {
                    self.peering.client_reply(self.id, Some(TOO_MANY.to_owned()))
                }
                Port::Resp if is_one_too_many(stream) => {
                    format!("-ERR {TOO_MANY}\r\n").into_bytes()
                }
                _ => return true,
            };
            // A new socket takes it at once, unless its client has left.
            let _ = stream.set_nonblocking(true).and_then(|()| stream.write_all(&refusal));
            let _ = stream.shutdown(Shutdown::Write);
            false
        };
        for (port, stream, address) in self.listening.accept(self.now, not_yet, keep) {
            let role = match port {
                Port::Client => Role::ClientGreeting,
                Port::Resp => Role::Resp,
                Port::Peer => Role::Peer,
                Port::Admin => {
                    self.admit_administrator(stream);
                    continue;
                }
            };
            match self.sockets.insert(Handed { stream, address, rest: AlignedBuf::new() }, role) {
                Some(token) if role == Role::Resp => self.resp_connected(token),
                Some(token) if role == Role::Peer => self.peering.accepted(self.now, token),
                Some(token) => self.deadlines.begin(self.now, token),
                None => {}
            }
        }
    }

    /// A client's first frame. `rest` is what was read behind it.
    pub(super) fn greet_client(
        &mut self,
        token: Token,
        frame: &Frame<'_>,
        rest: &[u8],
    ) -> Result<(), Ending> {
        let home = self.peering.greet_client(frame).inspect_err(|ending| {
            if let Ending::Refused(why) = ending {
                self.send(token, self.peering.client_reply(self.id, Some(why.clone())));
            }
        })?;
        match self.sockets.hand_over(token, rest) {
            Some(handed) if home == self.id => self.adopt_client(handed),
            Some(handed) => self.mesh.send(home, Letter::Client(handed)),
            None => {}
        }
        Ok(())
    }

    pub(super) fn adopt_client(&mut self, handed: Handed) {
        if let Some(token) = self.sockets.insert(handed, Role::Client) {
            self.send(token, self.peering.client_reply(self.id, None));
        }
    }

    /// Closes clients that neither greeted nor left in time.
    pub(super) fn expire_clients(&mut self) {
        while let Some(token) = self.deadlines.pop_due(self.now) {
            self.close(token, &Ending::Silent.into());
        }
    }
}

/// Whether so many descriptors are in use that the rest is for the node itself.
fn is_one_too_many(stream: &TcpStream) -> bool {
    let Some(max) = getrlimit(Resource::Nofile).current else { return false };
    // The system gives out the lowest that is free.
    let number = u64::try_from(stream.as_raw_fd()).expect("descriptors count from 0");
    number >= max - (max / 8).min(DESCRIPTORS_KEPT_MAX)
}
