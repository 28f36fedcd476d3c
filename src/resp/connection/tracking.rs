//! Which keys a connection caches (`CLIENT TRACKING`), and where its invalidations go.

use std::collections::BTreeSet;
use std::ops::Bound::{Included, Unbounded};

use sunstar_base::collections::VecSet;
use sunstar_base::{GroupId, Index};
use sunstar_wire::resp::{Protocol, Writer};

use crate::protocol::WriteFields;

/// The most log positions of a client's own writes that are remembered for `NOLOOP`.
const OWN_MAX: usize = 4_096;

/// The most keys that are remembered as changed while a script runs. Beyond that, every key counts as changed.
const CHANGED_MAX: usize = 16_384;

/// Which keys a tracking client gets invalidations for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Mode {
    /// The keys that the client reads.
    #[default]
    Reads,
    /// The keys that the client reads right after `CLIENT CACHING YES`.
    OptIn,
    /// The keys that the client reads, but not right after `CLIENT CACHING NO`.
    OptOut,
    /// All keys with one of these prefixes, whoever reads them. No prefix begins with another, except with the empty one.
    Broadcast(BTreeSet<Vec<u8>>),
}

/// What `CLIENT TRACKING ON` asks for.
#[derive(Clone, Debug)]
pub(crate) struct TrackingOptions {
    pub(crate) mode: Mode,
    pub(crate) no_loop: bool,
    /// The ID of the client that gets the invalidations instead (`REDIRECT`).
    pub(crate) target: Option<u64>,
}

/// A connection's options of `CLIENT TRACKING`, and the keys that its commands in flight read.
#[derive(Debug, Default)]
pub(crate) struct Tracking {
    pub(crate) mode: Mode,
    pub(super) redirection: Option<Redirect>,
    /// The client gets no invalidations for its own writes (`NOLOOP`).
    pub(crate) no_loop: bool,
    /// The client has sent `CLIENT CACHING`, which concerns the next command, or the next transaction.
    pub(crate) has_caching: bool,
    /// The keys that the current command reads, or the commands since `MULTI`.
    named: Vec<Vec<u8>>,
    /// The keys that the commands in flight read. Their invalidations follow the replies, since either may have come first.
    pub(crate) reads: BTreeSet<Vec<u8>>,
    /// The keys that change while a script is in flight. Only the script's reply says which keys it has read.
    pub(crate) script: Option<ChangedKeys>,
    /// The keys that the client's last script has read, until the tracker takes them.
    pub(crate) untracked: Vec<Vec<u8>>,
    /// The keys of `reads` that may have changed.
    pub(super) stale: BTreeSet<Vec<u8>>,
    /// Any key of `reads` may have changed.
    pub(super) is_all_stale: bool,
    /// The log positions of the client's recent writes, if it has asked for `NOLOOP`.
    own: BTreeSet<(GroupId, Index, u32)>,
    pub(crate) writes: OwnWrites,
}

/// The keys that have changed since a script was sent.
#[derive(Debug, Default)]
pub(crate) struct ChangedKeys {
    keys: BTreeSet<Vec<u8>>,
    /// Any key may have changed.
    pub(super) is_any: bool,
}

impl ChangedKeys {
    pub(crate) fn add(&mut self, key: &[u8]) {
        self.is_any |= self.keys.len() >= CHANGED_MAX;
        self.keys.extend((!self.is_any).then(|| key.to_vec()));
    }
}

impl Tracking {
    pub(crate) fn new(TrackingOptions { mode, no_loop, target }: TrackingOptions) -> Self {
        let redirection = target.map(|target| Redirect { target, ..Redirect::default() });
        Self { mode, redirection, no_loop, ..Self::default() }
    }

    /// Whether the client tracks keys by prefix (`BCAST`), whoever reads them.
    pub(crate) const fn is_broadcast(&self) -> bool {
        matches!(self.mode, Mode::Broadcast(_))
    }

    /// Whether the target of `REDIRECT` was found to be gone.
    pub(super) fn is_broken(&self) -> bool {
        self.redirection.as_ref().is_some_and(|redirection| redirection.is_broken)
    }

    /// The number of the client's `BCAST` prefixes. A client that has named none has the empty one.
    pub(crate) fn prefixes(&self) -> usize {
        if let Mode::Broadcast(prefixes) = &self.mode { prefixes.len() } else { 0 }
    }

    /// Whether this key is tracked if the client reads it now.
    pub(crate) fn wants(&self, key: &[u8]) -> bool {
        match &self.mode {
            Mode::Reads => true,
            Mode::OptIn => self.has_caching,
            Mode::OptOut => !self.has_caching,
            Mode::Broadcast(prefixes) => prefix_of(prefixes, key).is_some(),
        }
    }

    /// Whether all keys that the current command reads are tracked, whichever they are.
    pub(crate) fn wants_reads(&self) -> bool {
        !self.is_broadcast() && self.wants(&[])
    }

    /// Notes the keys that the client's script has read, now that it has ended. `None`: too many to be named.
    pub(crate) fn end_script(&mut self, keys: Option<Vec<&[u8]>>) {
        let changed = self.script.take().unwrap_or_default();
        self.is_all_stale |= keys.is_none();
        for key in keys.into_iter().flatten() {
            if changed.is_any || changed.keys.contains(key) {
                self.stale.insert(key.to_vec());
            } else if self.reads.insert(key.to_vec()) {
                self.untracked.push(key.to_vec());
            }
        }
    }

    /// Notes that the current command reads `key`.
    pub(crate) fn name(&mut self, key: &[u8]) {
        if self.wants(key) {
            self.named.push(key.to_vec());
        }
    }

    /// Takes the keys that the current command or transaction reads. `keeps_caching`: `CLIENT CACHING` stays in force.
    pub(crate) fn take_named(&mut self, keeps_caching: bool) -> Vec<Vec<u8>> {
        self.has_caching &= keeps_caching;
        std::mem::take(&mut self.named)
    }

    /// Notes that a group has executed one of the client's commands.
    pub(crate) fn note(&mut self, Executed { by, is_named }: Executed) {
        if !is_named {
            self.stale.extend(self.reads.iter().cloned());
            self.script.iter_mut().for_each(|changed| changed.is_any = true);
        }
        if let Some(place) = by.filter(|_| self.no_loop) {
            // The client then gets invalidations for the writes that are forgotten here, which is safe.
            if self.own.len() >= OWN_MAX {
                self.own.clear();
            }
            self.own.insert(place);
        }
    }

    /// Whether the write at this log position is the client's own, and `NOLOOP` spares it the invalidation.
    pub(crate) fn did(&self, by: Option<(GroupId, Index, u32)>) -> bool {
        by.is_some_and(|place| self.own.contains(&place))
    }

    /// The flags that `CLIENT TRACKINGINFO` lists.
    pub(crate) fn flags(&self) -> Vec<&'static str> {
        let (mode, said) = match self.mode {
            Mode::Reads => (None, ""),
            Mode::OptIn => (Some("optin"), "caching-yes"),
            Mode::OptOut => (Some("optout"), "caching-no"),
            Mode::Broadcast(_) => (Some("bcast"), ""),
        };
        let said = (self.has_caching && mode.is_some()).then_some(said);
        let no_loop = self.no_loop.then_some("noloop");
        let broken = self.is_broken().then_some("broken_redirect");
        ["on"].into_iter().chain(mode).chain(said).chain(no_loop).chain(broken).collect()
    }
}

/// The prefix with which `key` begins. Unless it is the empty one, it is the last that does not sort behind the key.
pub(crate) fn prefix_of<'a>(prefixes: &'a BTreeSet<Vec<u8>>, key: &[u8]) -> Option<&'a Vec<u8>> {
    let nearest = prefixes.range::<[u8], _>((Unbounded, Included(key))).next_back();
    prefixes.first().into_iter().chain(nearest).find(|prefix| key.starts_with(prefix))
}

/// The writes of a burst whose invalidations may still be on their way.
#[derive(Debug, Default)]
pub(crate) struct OwnWrites {
    /// The groups that have executed the writes.
    pub(crate) groups: VecSet<GroupId>,
    /// Multi-step commands that have their reply and still change other groups, by number.
    pub(crate) unfinished: BTreeSet<u64>,
    /// It is unknown when the invalidations will come, so the client has to drop its whole cache.
    pub(crate) is_in_doubt: bool,
    /// The number of the barrier that waits for these writes, once there is one.
    pub(crate) barrier: Option<u64>,
    /// An empty place behind the first write's reply. Later replies queue behind it, and invalidations pass them.
    pub(super) gap: Option<u64>,
    /// The burst has all its outcomes. Nothing is sent or executed until the barrier ends.
    pub(super) is_waiting: bool,
}

/// What client tracking needs to know of a command that a group has executed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Executed {
    /// The command's log position, if it may have changed something.
    pub(crate) by: Option<(GroupId, Index, u32)>,
    /// Whether this node learns which keys change in the command's group.
    pub(crate) is_named: bool,
}

/// The keys that a client is to drop from its cache; `None` for all.
pub(crate) type Stale = Option<BTreeSet<Vec<u8>>>;

/// Where a client's invalidations go.
#[derive(Debug, Default)]
pub(crate) struct Redirect {
    /// The ID of the client that gets the invalidations.
    pub(crate) target: u64,
    /// The target was found to be gone.
    pub(crate) is_broken: bool,
    /// The invalidations that are not passed on to the target yet.
    pub(crate) owed: Vec<Stale>,
}

/// Writes an invalidation: a push in RESP3, and a Pub/Sub message in RESP2.
pub(crate) fn write_invalidation(stale: &Stale, writer: &mut Writer<'_>) {
    if writer.protocol() == Protocol::Resp2 {
        writer.array(3);
        writer.text("message");
        writer.text("__redis__:invalidate");
    } else {
        writer.push(2);
        writer.text("invalidate");
    }
    match stale {
        Some(keys) => writer.texts(keys),
        None => writer.null(),
    }
}
