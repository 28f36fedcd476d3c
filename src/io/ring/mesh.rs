//! How the cores of one node talk: a ring for each ordered pair, and a bell for each core.
//!
//! Letters are pushed during a turn and the receivers woken once, at its end. A core that is awake
//! is not rung: it looks at its rings before it sleeps. A full ring queues at the sender and never
//! makes it wait. Clients' requests are refused when too many bytes are in flight.
//!
//! The bell's protocol is Dekker's: the sleeper announces itself, then looks at the rings; the sender
//! pushes, then looks for the announcement. With a full fence on both sides at least one of them sees
//! the other.

use std::collections::VecDeque;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering, fence};
use std::sync::{Arc, OnceLock};

use rtrb::{Consumer, Producer, PushError, RingBuffer};
use sunstar_base::CoreId;
use sunstar_base::limits::CLIENT_FRAME_BODY_MAX;

use super::letter::Letter;
use crate::system::{Bell, Ring};

/// How one core is woken; shared by all.
pub(crate) struct Sleeper {
    pub(super) bell: Arc<Bell>,
    /// The core's `io_uring`, if that takes messages: they cost no system call. Set before the core
    /// first sleeps.
    address: OnceLock<OwnedFd>,
    /// The core sleeps or is about to; whoever resets this must wake it.
    asleep: AtomicBool,
}

impl Sleeper {
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self { bell: Bell::new()?, address: OnceLock::new(), asleep: AtomicBool::new(false) })
    }

    /// Wakes core number `core` if it sleeps. The letters for it must have been pushed before.
    fn wake(&self, core: u64, ring: &mut Ring) {
        fence(Ordering::SeqCst);
        if self.asleep.load(Ordering::Relaxed) && self.asleep.swap(false, Ordering::SeqCst) {
            match self.address.get() {
                Some(address) if ring.features().messages => ring.wake(core, address),
                _ => self.bell.ring(),
            }
        }
    }
}

/// One core's ends of all its rings.
pub(crate) struct Mesh {
    me: CoreId,
    sleepers: Arc<[Sleeper]>,
    /// The rings from other cores, by sender; `None` for this core.
    incoming: Vec<Option<Inlet>>,
    /// The rings to other cores, by receiver; `None` for this core.
    outgoing: Vec<Option<Outlet>>,
    /// Whether some outlet has letters pushed or waiting since the last `publish`.
    any_sent: bool,
    /// Letters sent so far.
    pub(super) sent: u64,
}

/// The sending end of the ring to one other core.
struct Outlet {
    ring: Producer<Letter>,
    /// The letters that the ring had no room for, oldest first; none overtakes them.
    waiting: VecDeque<Letter>,
    /// A letter was pushed since the last `publish`.
    pushed: bool,
    /// Clients' bytes in `ring` and `waiting` together.
    load: Arc<AtomicUsize>,
}

/// The receiving end of the ring from one other core.
struct Inlet {
    ring: Consumer<Letter>,
    /// The sender's `Outlet::load`, which receiving lowers.
    load: Arc<AtomicUsize>,
}

/// The most letters in the ring between two cores; further ones wait at the sender. All rings of a
/// node together hold a bounded number.
fn ring_capacity(cores: usize) -> usize {
    (16_384 / cores).clamp(64, 1_024)
}

/// The most bytes of clients' frames in flight between two cores. A single frame may exceed it.
fn load_max(cores: usize) -> usize {
    ((64 << 20) / cores).max(CLIENT_FRAME_BODY_MAX)
}

/// The meshes of all cores of a node with these `sleepers`.
pub(crate) fn mesh(sleepers: &Arc<[Sleeper]>) -> Vec<Mesh> {
    let cores = sleepers.len();
    let mut meshes: Vec<Mesh> = (0..cores).map(|core| Mesh::unconnected(core, sleepers)).collect();
    for from in 0..cores {
        for to in (0..cores).filter(|&to| to != from) {
            let (ring, consumer) = RingBuffer::new(ring_capacity(cores));
            let load = Arc::new(AtomicUsize::new(0));
            meshes[to].incoming[from] = Some(Inlet { ring: consumer, load: load.clone() });
            meshes[from].outgoing[to] =
                Some(Outlet { ring, waiting: VecDeque::new(), pushed: false, load });
        }
    }
    meshes
}

impl Mesh {
    fn unconnected(core: usize, sleepers: &Arc<[Sleeper]>) -> Self {
        let cores = sleepers.len();
        Self {
            me: CoreId(u16::try_from(core).expect("preflight limits the number of cores")),
            sleepers: sleepers.clone(),
            incoming: (0..cores).map(|_| None).collect(),
            outgoing: (0..cores).map(|_| None).collect(),
            any_sent: false,
            sent: 0,
        }
    }

    /// Sends `letter` to `to` when the turn is published.
    ///
    /// # Panics
    /// If `to` is this core or none of this node's.
    pub(super) fn send(&mut self, to: CoreId, letter: Letter) {
        let me = self.me;
        let outlet = self.outgoing[usize::from(to.0)]
            .as_mut()
            .unwrap_or_else(|| panic!("core {me} sent a letter to itself"));
        self.any_sent = true;
        self.sent += 1;
        outlet.send(letter);
    }

    /// Whether `bytes` more for core `to` would exceed the limit. Letters that cannot be refused
    /// are still queued.
    pub(super) fn is_full(&self, to: CoreId, bytes: usize) -> bool {
        let outlet = self.outgoing[usize::from(to.0)].as_ref();
        let load = outlet.map_or(0, |outlet| outlet.load.load(Ordering::Relaxed));
        load > 0 && load + bytes > load_max(self.cores())
    }

    /// Sends what `letter` makes to every other core.
    pub(super) fn broadcast(&mut self, mut letter: impl FnMut() -> Letter) {
        for outlet in self.outgoing.iter_mut().flatten() {
            self.any_sent = true;
            self.sent += 1;
            outlet.send(letter());
        }
    }

    /// Wakes every core that was sent something and sleeps.
    pub(super) fn publish(&mut self, ring: &mut Ring) {
        if !std::mem::take(&mut self.any_sent) {
            return;
        }
        for ((outlet, sleeper), core) in self.outgoing.iter_mut().zip(self.sleepers.iter()).zip(0..)
        {
            let Some(outlet) = outlet else { continue };
            outlet.push_waiting();
            self.any_sent |= !outlet.waiting.is_empty();
            if std::mem::take(&mut outlet.pushed) {
                sleeper.wake(core, ring);
            }
        }
    }

    /// Whether the other cores have taken all letters of this one.
    pub(super) fn is_delivered(&self) -> bool {
        self.outgoing.iter().flatten().all(|outlet| {
            outlet.waiting.is_empty() && outlet.ring.slots() == outlet.ring.buffer().capacity()
        })
    }

    /// The next letter from `from`, if there is one.
    pub(super) fn receive(&mut self, from: usize) -> Option<Letter> {
        let inlet = self.incoming[from].as_mut()?;
        let letter = inlet.ring.pop().ok()?;
        inlet.load.fetch_sub(letter.bytes(), Ordering::Relaxed);
        Some(letter)
    }

    /// How many cores there are.
    pub(super) fn cores(&self) -> usize {
        self.incoming.len()
    }

    pub(super) fn has_letters(&self) -> bool {
        self.incoming.iter().flatten().any(|inlet| !inlet.ring.is_empty())
    }

    /// Has other cores wake this one through `ring`, if the kernel can do that.
    pub(super) fn listen_on(&self, ring: &Ring) -> io::Result<()> {
        if let Some(address) = ring.address()? {
            self.sleepers[usize::from(self.me.0)]
                .address
                .set(address)
                .expect("a core has one ring");
        }
        Ok(())
    }

    /// Announces that this core sleeps, so that senders wake it from now on. Returns `false` if a
    /// letter came before.
    pub(super) fn fall_asleep(&self) -> bool {
        self.sleepers[usize::from(self.me.0)].asleep.store(true, Ordering::Relaxed);
        fence(Ordering::SeqCst);
        !self.has_letters()
    }

    /// Announces that this core is awake, so that senders need not wake it.
    pub(super) fn wake_up(&self) {
        self.sleepers[usize::from(self.me.0)].asleep.store(false, Ordering::Relaxed);
    }
}

impl Outlet {
    fn send(&mut self, letter: Letter) {
        self.load.fetch_add(letter.bytes(), Ordering::Relaxed);
        if self.waiting.is_empty() {
            self.push(letter);
        } else {
            self.waiting.push_back(letter);
        }
    }

    fn push(&mut self, letter: Letter) {
        match self.ring.push(letter) {
            Ok(()) => self.pushed = true,
            Err(PushError::Full(letter)) => self.waiting.push_front(letter),
        }
    }

    fn push_waiting(&mut self) {
        while !self.ring.is_full()
            && let Some(letter) = self.waiting.pop_front()
        {
            self.push(letter);
        }
    }
}

#[cfg(test)]
mod tests;
