//! A core's listening sockets and its wake-up eventfd, behind one epoll.
//!
//! The ring polls the epoll and not the listeners, because a ring keeps polled files open for a while after its process
//! has ended, and a restarted node would find its ports in use.

use std::io;
use std::mem::MaybeUninit;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::{AsFd, OwnedFd};

use rustix::event::{Timespec, epoll};
use sunstar_base::{CoreId, Micros, Time};

use super::socket::DetachedSocket;
use crate::security::PortKind;
use crate::system::{EventFdNotifier, Interest, Ring, die, syscall_count};

/// The tag that identifies the epoll descriptor's I/O completions. No socket uses this value.
pub(super) const EPOLL_TAG: u64 = Ring::TAG_MAX;
const WAKEUP_TAG: u64 = 0;
const LISTENER_TAG: u64 = 1;

const ACCEPT_BATCH_MAX: usize = 256;
/// The shortest time between two log lines about connections that are not accepted.
const WARNING_INTERVAL: Micros = Micros::from_secs(10);

/// Listening sockets, all non-blocking.
#[derive(Debug, Default)]
pub(crate) struct Listeners {
    pub(crate) native_client: Option<TcpListener>,
    /// Each with the core that has it to itself, if any.
    pub(crate) resp: Vec<(TcpListener, Option<CoreId>)>,
    pub(crate) peer: Option<TcpListener>,
    pub(crate) admin: Option<TcpListener>,
}

impl Listeners {
    /// Returns the listeners for one core. Only the first call gets the peer and administration ports.
    pub(crate) fn for_core(&mut self, core: CoreId) -> io::Result<Self> {
        let resp = self.resp.iter().filter(|(_, owner)| owner.is_none_or(|it| it == core));
        Ok(Self {
            native_client: self.native_client.as_ref().map(TcpListener::try_clone).transpose()?,
            resp: resp
                .map(|(it, owner)| Ok((it.try_clone()?, *owner)))
                .collect::<io::Result<_>>()?,
            peer: self.peer.take(),
            admin: self.admin.take(),
        })
    }

    fn all(&self) -> impl Iterator<Item = (PortKind, &TcpListener, Option<CoreId>)> {
        let ports = [
            (PortKind::Client, &self.native_client),
            (PortKind::Peer, &self.peer),
            (PortKind::Admin, &self.admin),
        ];
        let others = ports.into_iter().filter_map(|(port, it)| Some((port, it.as_ref()?, None)));
        self.resp.iter().map(|(it, owner)| (PortKind::Resp, it, *owner)).chain(others)
    }
}

pub(super) struct Acceptor {
    epoll: OwnedFd,
    listeners: Listeners,
    /// Whether connections may be pending. The epoll is edge-triggered and reports them only once.
    has_pending: bool,
    pub(super) warning_limiter: WarningLimiter,
}

#[derive(Default)]
pub(super) struct WarningLimiter {
    last_warning: Option<Time>,
}

impl WarningLimiter {
    /// Logs a rate-limited warning that a connection was dropped for lack of descriptors.
    pub(super) fn warn_rejected(&mut self, now: Time, address: SocketAddr) {
        if self.try_acquire(now) {
            tracing::warn!(%address, "connections are refused: descriptors run out (ulimit -n)");
        }
    }

    fn try_acquire(&mut self, now: Time) -> bool {
        self.last_warning.take_if(|last| now.since(*last) >= WARNING_INTERVAL);
        self.last_warning.is_none().then(|| self.last_warning = Some(now)).is_some()
    }
}

impl Acceptor {
    pub(super) fn new(
        listeners: Listeners,
        bell: &EventFdNotifier,
        ring: &mut Ring,
    ) -> io::Result<Self> {
        let epoll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        let flags = epoll::EventFlags::IN | epoll::EventFlags::ET;
        let add = |fd, tag| epoll::add(&epoll, fd, epoll::EventData::new_u64(tag), flags);
        add(bell.as_fd(), WAKEUP_TAG)?;
        listeners.all().try_for_each(|(_, listener, _)| add(listener.as_fd(), LISTENER_TAG))?;
        ring.watch_fd(EPOLL_TAG, &epoll, Interest::Readable);
        Ok(Self { epoll, listeners, has_pending: true, warning_limiter: WarningLimiter::default() })
    }

    /// Drains the epoll's events and re-arms its watch in the ring.
    pub(super) fn drain_events(&mut self, ring: &mut Ring) {
        syscall_count::count_syscall();
        let mut buffer = [MaybeUninit::uninit(); 16];
        match epoll::wait(&self.epoll, &mut buffer, Some(&Timespec::default())) {
            Ok((events, _)) => {
                self.has_pending |= events.iter().any(|event| { event.data }.u64() == LISTENER_TAG);
            }
            Err(rustix::io::Errno::INTR) => {}
            Err(error) => die("asking for new connections", &error),
        }
        ring.watch_fd(EPOLL_TAG, &self.epoll, Interest::Readable);
    }

    pub(super) const fn has_pending(&self) -> bool {
        self.has_pending
    }

    /// Accepts connections on every port except `skipped_port`. A connection that `keep` rejects is closed at once, to
    /// free its descriptor. Each comes with the core that has its port to itself, if any.
    pub(super) fn accept(
        &mut self,
        now: Time,
        skipped_port: Option<PortKind>,
        mut keep: impl FnMut(PortKind, &mut DetachedSocket) -> bool,
    ) -> Vec<(PortKind, DetachedSocket, Option<CoreId>)> {
        let mut accepted = Vec::new();
        self.has_pending = skipped_port.is_some();
        let listeners = self.listeners.all().filter(|(port, ..)| Some(*port) != skipped_port);
        'listeners: for (port, listener, owner) in listeners {
            for _ in 0..ACCEPT_BATCH_MAX {
                syscall_count::count_syscall();
                match listener.accept() {
                    Ok((stream, address)) => {
                        let mut detached = DetachedSocket::new(stream, address);
                        if keep(port, &mut detached) {
                            accepted.push((port, detached, owner));
                        } else {
                            self.warning_limiter.warn_rejected(now, address);
                        }
                    }
                    Err(error) => match error.kind() {
                        io::ErrorKind::WouldBlock => continue 'listeners,
                        io::ErrorKind::Interrupted | io::ErrorKind::ConnectionAborted => {}
                        _ if self.warning_limiter.try_acquire(now) => {
                            tracing::warn!(%error, "cannot accept a connection");
                        }
                        _ => break,
                    },
                }
            }
            self.has_pending = true;
        }
        accepted
    }

    pub(super) fn close(&mut self) {
        self.listeners = Listeners::default();
    }
}
