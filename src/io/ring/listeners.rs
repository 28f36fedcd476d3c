//! A core's listening sockets and its bell, behind one epoll.
//!
//! The ring polls the epoll and not the listeners, because a ring holds on to what it polls for a while after its
//! process has ended, and a restarted node would find its ports in use.

use std::io;
use std::mem::MaybeUninit;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use rustix::event::{Timespec, epoll};
use sunstar_base::{Micros, Time};

use super::socket::Handed;
use crate::security::Port;
use crate::system::{Bell, Interest, Ring, calls, die};

/// The epoll's tag in the ring. No socket has it.
pub(super) const EPOLL: u64 = Ring::TAG_MAX;
const BELL: u64 = 0;
const LISTENER: u64 = 1;

/// Connections accepted from one listener in a row, at most.
const ACCEPTS_MAX: usize = 256;
/// The shortest time between two log lines about connections that are not accepted.
const COMPLAINT_INTERVAL: Micros = Micros::from_secs(10);

/// Listening sockets, all non-blocking.
#[derive(Debug, Default)]
pub(crate) struct Listeners {
    pub(crate) client: Option<TcpListener>,
    pub(crate) resp: Vec<TcpListener>,
    pub(crate) peer: Option<TcpListener>,
    pub(crate) admin: Option<TcpListener>,
}

impl Listeners {
    /// A core's share of the node's listeners. The first share includes the peer and administration ports.
    pub(crate) fn share(&mut self) -> io::Result<Self> {
        Ok(Self {
            client: self.client.as_ref().map(TcpListener::try_clone).transpose()?,
            resp: self.resp.iter().map(TcpListener::try_clone).collect::<io::Result<_>>()?,
            peer: self.peer.take(),
            admin: self.admin.take(),
        })
    }

    fn all(&self) -> impl Iterator<Item = (Port, &TcpListener)> {
        let ports = [
            (Port::Client, self.client.as_slice()),
            (Port::Resp, self.resp.as_slice()),
            (Port::Peer, self.peer.as_slice()),
            (Port::Admin, self.admin.as_slice()),
        ];
        ports.into_iter().flat_map(|(port, listeners)| listeners.iter().map(move |it| (port, it)))
    }
}

pub(super) struct Listening {
    epoll: OwnedFd,
    listeners: Listeners,
    /// Connections may be waiting. The epoll is edge-triggered and does not report them twice.
    is_due: bool,
    pub(super) complaints: Complaints,
}

/// Keeps the log's lines about refused connections rare.
#[derive(Default)]
pub(super) struct Complaints {
    last: Option<Time>,
}

impl Complaints {
    /// Logs that a connection with `address` was given up for want of descriptors, unless that was said lately.
    pub(super) fn note_refusal(&mut self, now: Time, address: SocketAddr) {
        if self.maybe_begin(now) {
            tracing::warn!(%address, "connections are refused: descriptors run out (ulimit -n)");
        }
    }

    fn maybe_begin(&mut self, now: Time) -> bool {
        self.last.take_if(|last| now.since(*last) >= COMPLAINT_INTERVAL);
        self.last.is_none().then(|| self.last = Some(now)).is_some()
    }
}

impl Listening {
    pub(super) fn new(listeners: Listeners, bell: &Bell, ring: &mut Ring) -> io::Result<Self> {
        let epoll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        let add = |what: BorrowedFd<'_>, data| {
            epoll::add(
                &epoll,
                what,
                epoll::EventData::new_u64(data),
                epoll::EventFlags::IN | epoll::EventFlags::ET,
            )
        };
        add(bell.as_fd(), BELL)?;
        listeners.all().try_for_each(|(_, listener)| add(listener.as_fd(), LISTENER))?;
        ring.watch(EPOLL, &epoll, Interest::Readable);
        Ok(Self { epoll, listeners, is_due: true, complaints: Complaints::default() })
    }

    /// Takes the epoll's events, and watches it again.
    pub(super) fn acknowledge(&mut self, ring: &mut Ring) {
        calls::count();
        let mut room = [MaybeUninit::uninit(); 16];
        match epoll::wait(&self.epoll, &mut room, Some(&Timespec::default())) {
            Ok((events, _)) => {
                self.is_due |= events.iter().any(|event| { event.data }.u64() == LISTENER);
            }
            Err(rustix::io::Errno::INTR) => {}
            Err(error) => die("asking for new connections", &error),
        }
        ring.watch(EPOLL, &self.epoll, Interest::Readable);
    }

    pub(super) const fn is_due(&self) -> bool {
        self.is_due
    }

    /// Accepts at every port but `not_yet`. `keep` sees each connection before the next takes a descriptor.
    pub(super) fn accept(
        &mut self,
        now: Time,
        not_yet: Option<Port>,
        mut keep: impl FnMut(Port, &mut Handed) -> bool,
    ) -> Vec<(Port, Handed)> {
        let mut accepted = Vec::new();
        self.is_due = not_yet.is_some();
        'listeners: for (port, listener) in
            self.listeners.all().filter(|(port, _)| Some(*port) != not_yet)
        {
            for _ in 0..ACCEPTS_MAX {
                calls::count();
                match listener.accept() {
                    Ok((stream, address)) => {
                        let mut handed = Handed::new(stream, address);
                        if keep(port, &mut handed) {
                            accepted.push((port, handed));
                        } else {
                            self.complaints.note_refusal(now, address);
                        }
                    }
                    Err(error) => match error.kind() {
                        io::ErrorKind::WouldBlock => continue 'listeners,
                        io::ErrorKind::Interrupted | io::ErrorKind::ConnectionAborted => {}
                        _ if self.complaints.maybe_begin(now) => {
                            tracing::warn!(%error, "cannot accept a connection");
                        }
                        _ => break,
                    },
                }
            }
            self.is_due = true;
        }
        accepted
    }

    pub(super) fn close(&mut self) {
        self.listeners = Listeners::default();
    }
}
