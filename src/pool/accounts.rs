//! Counts what each part of a pool holds, and derives from that what it may still take.

use std::cell::Cell;
use std::cmp::Reverse;
use std::rc::Rc;

use sunstar_base::ConnectionId;
use sunstar_base::collections::ColdSort;

/// The pool of a core that has no share of `--memory`, or whose node is short of RAM.
const POOL_BYTES_MIN: usize = 64 << 20;

/// A pool grows by 1/N of its core's share of `--memory`.
const POOL_MEMORY_DIVISOR: usize = 8;

/// The request or reply that any connection may have, however full the pool is. The planned RAM has room for it.
const OWN_BYTES: usize = 1 << 10;

/// In a tight part, a connection may take 1/N of what is free.
const THRESHOLD_DIVISOR: usize = 8;

/// How much of a connection is read in a tight pool before the size of its command is known, unless little is free.
const FIRST_READ_BYTES: usize = 64 << 10;

/// The least that long commands and replies may take together, however little memory the node has.
const LONG_BYTES_MIN: usize = 32 << 20;

/// What bytes of a pool are used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Part {
    /// Entries in flight or being replayed, recent entries, and the links to other nodes.
    Raft,
    /// Clients' sockets, and their commands and replies of up to about 1 MiB.
    Short,
    /// Longer commands, replies and pipelines. The cores of a node share this part.
    Long,
    /// Subscriptions, messages for subscribers, and blocked clients' commands, which cannot wait in a socket.
    /// They count as [`Part::Long`] too.
    Pushed,
}

/// A handle to a core's pool.
#[derive(Clone, Debug)]
pub struct Pool(Rc<Accounts>);

#[derive(Debug)]
struct Accounts {
    /// The size of the pool while RAM is ample.
    planned_bytes: usize,
    own_bytes: usize,
    core_count: usize,
    /// The most that the node's long commands and replies may take even if RAM is free.
    long_bytes_max: usize,
    /// The charged bytes, by [`Part`].
    used: [Rc<Cell<usize>>; 4],
    /// The part of [`Part::Raft`] that the reactor held after its last turn. The links hold the rest.
    reactor_bytes: Cell<usize>,
    /// The bytes of [`Part::Long`] that the other cores held when the driver last looked.
    long_bytes_elsewhere: Cell<usize>,
    spare: Cell<SpareMemory>,
    /// Whether `can_fit` has returned false since this flag was last taken.
    was_exhausted: Cell<bool>,
}

/// What a node has to spare beside its data.
#[derive(Clone, Copy, Debug)]
struct SpareMemory {
    /// The part of `--memory` that the data does not use.
    unused_bytes: usize,
    free_ram_bytes: usize,
    is_ram_short: bool,
}

/// Bytes that count against a pool until this value is dropped.
#[derive(Debug, Default)]
pub struct MemoryCharge {
    part_used: Option<Rc<Cell<usize>>>,
    bytes: usize,
}

impl Pool {
    /// Creates the pool of one core of a node that has `memory_max` for its data.
    pub fn new(memory_max: u64, core_count: u16) -> Self {
        let share = saturate(memory_max / u64::from(core_count));
        let bytes = POOL_BYTES_MIN + share / POOL_MEMORY_DIVISOR;
        Self::with_sizes(memory_max, core_count, (bytes, OWN_BYTES))
    }

    /// For tests: creates a pool of any size, in which any connection may have `own_bytes`.
    pub fn with_sizes(memory_max: u64, core_count: u16, sizes: (usize, usize)) -> Self {
        let ((planned_bytes, own_bytes), unused_bytes) = (sizes, saturate(memory_max));
        let spare = SpareMemory { unused_bytes, free_ram_bytes: usize::MAX, is_ram_short: false };
        Self(Rc::new(Accounts {
            planned_bytes,
            own_bytes,
            core_count: core_count.into(),
            long_bytes_max: (unused_bytes / 2).max(LONG_BYTES_MIN),
            used: Default::default(),
            reactor_bytes: Cell::new(0),
            long_bytes_elsewhere: Cell::new(0),
            spare: Cell::new(spare),
            was_exhausted: Cell::new(false),
        }))
    }

    /// Records how much of `--memory` the node's data leaves unused, and how much RAM is free, if that is known.
    pub fn set_spare_memory(&self, unused: u64, free_ram: Option<u64>, is_ram_short: bool) {
        let free_ram_bytes = free_ram.map_or(usize::MAX, saturate);
        let unused_bytes = saturate(unused).min(free_ram_bytes);
        self.0.spare.set(SpareMemory { unused_bytes, free_ram_bytes, is_ram_short });
    }

    /// Counts bytes against a part, even if that exceeds it.
    #[inline]
    pub fn charge(&self, part: Part, bytes: usize) -> MemoryCharge {
        let used = &self.0.used[part as usize];
        used.set(used.get() + bytes);
        MemoryCharge { part_used: Some(used.clone()), bytes }
    }

    /// Records the bytes of [`Part::Raft`] that the reactor holds.
    #[inline]
    pub fn set_reactor_bytes(&self, bytes: usize) {
        let before = self.0.reactor_bytes.replace(bytes);
        self.0.used[Part::Raft as usize].update(|used| used - before + bytes);
    }

    /// The bytes in the buffers of connections to and from other nodes.
    pub fn link_bytes(&self) -> usize {
        self.used(Part::Raft) - self.0.reactor_bytes.get()
    }

    /// Whether a link with `waiting` unsent bytes is over its share, if the core has `links` links.
    pub fn is_link_over_share(&self, waiting: usize, links: usize) -> bool {
        let bytes_max = self.size() / 2;
        self.link_bytes() > bytes_max && waiting > bytes_max / links.max(1)
    }

    /// The size of the pool at present.
    #[inline]
    pub fn size(&self) -> usize {
        let planned = self.0.planned_bytes;
        if self.0.spare.get().is_ram_short { planned.min(POOL_BYTES_MIN) } else { planned }
    }

    /// The bytes that this core holds in all parts. They exceed the size while long things borrow.
    pub fn total_used(&self) -> usize {
        self.0.used.iter().map(|used| used.get()).sum()
    }

    /// The bytes that this core holds in a part.
    #[inline]
    pub fn used(&self, part: Part) -> usize {
        let pushed = if part == Part::Long { self.0.used[Part::Pushed as usize].get() } else { 0 };
        self.0.used[part as usize].get() + pushed
    }

    /// The size to which a part may grow, given what the others hold. That of [`Part::Long`] is for the whole node.
    pub fn limit(&self, part: Part) -> usize {
        let (size, unused) = (self.size(), self.0.spare.get().unused_bytes);
        let long = self.used(Part::Long).saturating_sub(unused / self.0.core_count);
        let left_by = |others: [usize; 2]| {
            let claimed: usize = others.map(|it| it.clamp(size / 4, size / 2)).iter().sum();
            size.saturating_sub(claimed).max(size / 4)
        };
        let (raft, short) = (self.used(Part::Raft), self.used(Part::Short));
        let for_long = || {
            let own = left_by([raft, short]).saturating_mul(self.0.core_count);
            own.saturating_add(unused).min(self.0.long_bytes_max)
        };
        match part {
            Part::Raft => left_by([short, long]),
            Part::Short => left_by([raft, long]),
            Part::Long => for_long(),
            Part::Pushed => {
                let others = self.node_used(Part::Long) - self.used(Part::Pushed);
                for_long().saturating_sub(others).max(size / 2)
            }
        }
    }

    /// Whether a part is more than half full, so that connections must ask before they take more.
    #[inline]
    pub fn is_tight(&self, part: Part) -> bool {
        // The short part's limit is never below a quarter of the pool, so most calls end at the first comparison.
        let used = self.node_used(part);
        (part != Part::Short || used > self.size() / 8) && used > self.limit(part) / 2
    }

    /// Whether clients' sockets must be asked for before they are read. A long command begins like any other.
    #[inline]
    pub fn limits_reading(&self) -> bool {
        self.is_tight(Part::Short)
            || self.node_used(Part::Long) > self.size() / 8 && self.is_tight(Part::Long)
    }

    /// The most bytes of a part that one connection may take now.
    pub fn threshold(&self, part: Part) -> usize {
        self.threshold_after(part, 0)
    }

    /// How much of a connection may be read while the pool is tight and the size of its next request is unknown.
    pub fn first_read_bytes(&self) -> usize {
        let has_room = self.threshold(Part::Short) / THRESHOLD_DIVISOR >= FIRST_READ_BYTES;
        if has_room { FIRST_READ_BYTES } else { self.0.own_bytes }
    }

    /// The bytes of [`Part::Short`] above which clients that do not take their replies are closed.
    pub fn short_bytes_max(&self) -> usize {
        self.size() / 8 * 5
    }

    /// By how many bytes a part is beyond what waiting can cure.
    #[inline]
    pub fn excess(&self, part: Part) -> usize {
        let max = if part == Part::Short { self.short_bytes_max() } else { self.limit(part) };
        self.used(part).saturating_sub(max)
    }

    /// Chooses whom to close for an excess, given the bytes that each client has left untaken. The largest go first.
    pub fn choose_to_close(
        &self,
        part: Part,
        mut untaken: Vec<(usize, ConnectionId)>,
        is_subscriber: impl Fn(ConnectionId) -> bool,
    ) -> Vec<(usize, ConnectionId)> {
        untaken.cold_sort_by_key(|&it| Reverse(it));
        let total: usize = untaken.iter().map(|&(bytes, _)| bytes).sum();
        // Within a quarter of the pool these clients are not the cause.
        let mut excess = self.excess(part).min(total.saturating_sub(self.size() / 4));
        // A message is freed only with its last subscriber, so those that lag about as far go together.
        let largest = untaken.first().filter(|&&(_, id)| excess > 0 && is_subscriber(id));
        let companions_above = largest.map_or(usize::MAX, |&(bytes, _)| bytes / 2);
        untaken.retain(|&(bytes, id)| {
            let is_needed = excess > 0;
            excess = excess.saturating_sub(bytes);
            is_needed || bytes > companions_above && is_subscriber(id)
        });
        untaken
    }

    /// Whether a part is beyond what waiting can cure.
    #[inline]
    pub fn has_excess(&self) -> bool {
        self.excess(Part::Short) > 0 || self.excess(Part::Pushed) > 0
    }

    /// The request or reply that any connection may have, however full the pool is.
    #[inline]
    pub fn own_bytes(&self) -> usize {
        self.0.own_bytes
    }

    /// The most that the node's long commands and replies may take even if RAM is free.
    pub fn long_bytes_max(&self) -> usize {
        self.0.long_bytes_max
    }

    /// Records the bytes of [`Part::Long`] that the other cores hold.
    pub fn set_long_bytes_elsewhere(&self, bytes: usize) {
        self.0.long_bytes_elsewhere.set(bytes);
    }

    /// The bytes that long things may take before the next ones wait. One that finds the part half empty may borrow.
    pub fn long_room(&self) -> usize {
        if self.is_tight(Part::Long) { self.free(Part::Long) } else { self.long_bytes_left() }
    }

    /// The bytes that long things may take before they are refused. Beyond the pool they borrow RAM that is free.
    pub fn long_bytes_left(&self) -> usize {
        let by_setting = self.0.long_bytes_max.saturating_sub(self.node_used(Part::Long));
        by_setting.min(self.free(Part::Long).max(self.0.spare.get().free_ram_bytes))
    }

    /// Whether `bytes` more fit [`Self::long_bytes_left`]. If not, idle clients that hold some of it are closed soon.
    pub fn can_fit(&self, bytes: usize) -> bool {
        let fits = bytes <= self.long_bytes_left();
        self.0.was_exhausted.update(|was| was || !fits);
        fits
    }

    /// Whether [`Self::can_fit`] has returned false since the last call.
    pub fn take_was_exhausted(&self) -> bool {
        self.0.was_exhausted.take()
    }

    /// Whether a part can take an overdraft besides those that slow clients have not repaid. The last room is for a second one.
    pub(super) fn has_room_for_another_overdraft(&self, part: Part, is_second: bool) -> bool {
        let max = match part {
            Part::Short if is_second => self.short_bytes_max() / 8 * 7,
            Part::Short => self.short_bytes_max() / 4 * 3,
            _ => self.limit(part),
        };
        self.node_used(part) < max
    }

    /// Returns the threshold once `promised` bytes more are taken.
    pub(super) fn threshold_after(&self, part: Part, promised: usize) -> usize {
        let (used, mut limit) = (self.node_used(part).saturating_add(promised), self.limit(part));
        if part == Part::Long {
            // A long command also needs working memory in its group, which refuses what does not fit.
            limit = limit.min(self.0.spare.get().unused_bytes);
        }
        if used <= limit / 2 {
            return usize::MAX;
        }
        (limit.saturating_sub(used) / THRESHOLD_DIVISOR).max(self.0.own_bytes)
    }

    /// The bytes that a part may still take.
    pub fn free(&self, part: Part) -> usize {
        self.limit(part).saturating_sub(self.node_used(part))
    }

    #[inline]
    fn node_used(&self, part: Part) -> usize {
        self.used(part) + if part == Part::Long { self.0.long_bytes_elsewhere.get() } else { 0 }
    }
}

impl MemoryCharge {
    /// The bytes that are charged.
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Changes the bytes that are charged.
    #[inline]
    pub fn set(&mut self, bytes: usize) {
        if let Some(used) = self.part_used.as_ref().filter(|_| bytes != self.bytes) {
            used.set(used.get() - self.bytes + bytes);
        }
        self.bytes = bytes;
    }

    /// Charges another `bytes` to the same part as `self`.
    #[inline]
    #[must_use]
    pub fn new_charge(&self, bytes: usize) -> Self {
        let mut charge = Self { part_used: self.part_used.clone(), bytes: 0 };
        charge.set(bytes);
        charge
    }
}

impl Drop for MemoryCharge {
    #[inline]
    fn drop(&mut self) {
        self.set(0);
    }
}

fn saturate(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}
