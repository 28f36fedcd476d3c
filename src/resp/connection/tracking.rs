//! Which keys a connection caches (`CLIENT TRACKING`), and where its invalidations go.

use std::collections::BTreeSet;
use std::ops::Bound::{Included, Unbounded};

use sunstar_base::collections::VecSet;
use sunstar_base::{GroupId, Index};
use sunstar_wire::resp::{Protocol, Writer};

/// Places of a client's own writes that are remembered, at most.
const OWN_MAX: usize = 4_096;

/// So many keys that change while a script runs are told apart.
const CHANGED_MAX: usize = 16_384;

/// Of which keys a client is told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// Those that it reads.
    Reads,
    /// Those that it reads right after `CLIENT CACHING YES`.
    OptIn,
    /// Those that it reads, but not right after `CLIENT CACHING NO`.
    OptOut,
    /// All that begin with one of these, whoever reads them. None of them begins with another, but for the empty one.
    Broadcast(BTreeSet<Vec<u8>>),
}

/// What `CLIENT TRACKING ON` asks for.
#[derive(Clone, Debug)]
pub(crate) struct TrackingOptions {
    pub(crate) mode: Mode,
    pub(crate) no_loop: bool,
    /// The ID of the client that is told instead.
    pub(crate) target: Option<u64>,
}

/// What a client wishes to be told, and what it reads just now.
#[derive(Debug)]
pub(crate) struct Tracking {
    pub(crate) mode: Mode,
    pub(super) redirection: Option<Redirect>,
    /// Not of what it changed itself.
    pub(crate) no_loop: bool,
    /// `CLIENT CACHING` was said: it concerns the next command, or the next transaction.
    pub(crate) is_said: bool,
    /// What the current command reads, or those since `MULTI`.
    named: Vec<Vec<u8>>,
    /// What the commands in flight read. The client is told of changes behind the replies: nobody knows which
    /// came first.
    pub(crate) reads: BTreeSet<Vec<u8>>,
    /// While a script is in flight, whose keys only its reply tells.
    pub(crate) script: Option<Meanwhile>,
    /// What its last script has read, until the tracker knows.
    pub(crate) untracked: Vec<Vec<u8>>,
    /// Of what they read, what may have changed.
    pub(super) stale: BTreeSet<Vec<u8>>,
    /// Anything may have.
    pub(super) is_all_stale: bool,
    /// Where it wrote lately, if it is not to be told of that.
    own: BTreeSet<(GroupId, Index, u32)>,
    pub(crate) writes: OwnWrites,
}

/// What has changed since a script was sent.
#[derive(Debug, Default)]
pub(crate) struct Meanwhile {
    keys: BTreeSet<Vec<u8>>,
    /// Any key may have.
    pub(super) is_any: bool,
}

impl Meanwhile {
    pub(crate) fn add(&mut self, key: &[u8]) {
        self.is_any |= self.keys.len() >= CHANGED_MAX;
        self.keys.extend((!self.is_any).then(|| key.to_vec()));
    }
}

impl Tracking {
    pub(crate) fn new(TrackingOptions { mode, no_loop, target }: TrackingOptions) -> Self {
        Self {
            mode,
            redirection: target.map(|target| Redirect {
                target,
                is_broken: false,
                owed: Vec::new(),
            }),
            no_loop,
            is_said: false,
            named: Vec::new(),
            reads: BTreeSet::new(),
            script: None,
            untracked: Vec::new(),
            stale: BTreeSet::new(),
            is_all_stale: false,
            own: BTreeSet::new(),
            writes: OwnWrites::default(),
        }
    }

    /// Whether it is told of keys whoever reads them.
    pub(crate) const fn is_broadcast(&self) -> bool {
        matches!(self.mode, Mode::Broadcast(_))
    }

    /// Whether the client that is told instead was found to be gone.
    pub(super) fn is_broken(&self) -> bool {
        self.redirection.as_ref().is_some_and(|redirection| redirection.is_broken)
    }

    /// How many prefixes it named; one that is empty stands for none.
    pub(crate) fn prefixes(&self) -> usize {
        if let Mode::Broadcast(prefixes) = &self.mode { prefixes.len() } else { 0 }
    }

    /// Whether it is told of this key if it reads it now.
    pub(crate) fn wants(&self, key: &[u8]) -> bool {
        match &self.mode {
            Mode::Reads => true,
            Mode::OptIn => self.is_said,
            Mode::OptOut => !self.is_said,
            Mode::Broadcast(prefixes) => prefix_of(prefixes, key).is_some(),
        }
    }

    /// Whether it is told of what the command being executed reads, whichever keys those are.
    pub(crate) fn wants_reads(&self) -> bool {
        !self.is_broadcast() && self.wants(&[])
    }

    /// Its script has ended, and has read these keys. `None`: too many to be named.
    pub(crate) fn end_script(&mut self, keys: Option<Vec<&[u8]>>) {
        let meanwhile = self.script.take().unwrap_or_default();
        self.is_all_stale |= keys.is_none();
        for key in keys.into_iter().flatten() {
            if meanwhile.is_any || meanwhile.keys.contains(key) {
                self.stale.insert(key.to_vec());
            } else if self.reads.insert(key.to_vec()) {
                self.untracked.push(key.to_vec());
            }
        }
    }

    /// The command being executed reads a key.
    pub(crate) fn name(&mut self, key: &[u8]) {
        if self.wants(key) {
            self.named.push(key.to_vec());
        }
    }

    /// The keys that it reads, or that a transaction did. `keeps_word`: what was said by `CLIENT CACHING`
    /// concerns the next one too.
    pub(crate) fn take_named(&mut self, keeps_word: bool) -> Vec<Vec<u8>> {
        self.is_said &= keeps_word;
        std::mem::take(&mut self.named)
    }

    /// One of its commands was executed.
    pub(crate) fn note(&mut self, CarriedOut { by, is_named }: CarriedOut) {
        if !is_named {
            self.stale.extend(self.reads.iter().cloned());
            self.script.iter_mut().for_each(|meanwhile| meanwhile.is_any = true);
        }
        if let Some(place) = by.filter(|_| self.no_loop) {
            // Of what is forgotten here, it is told.
            if self.own.len() >= OWN_MAX {
                self.own.clear();
            }
            self.own.insert(place);
        }
    }

    /// Whether it is not to be told of what the command of this place did.
    pub(crate) fn did(&self, by: Option<(GroupId, Index, u32)>) -> bool {
        by.is_some_and(|place| self.own.contains(&place))
    }

    /// As `CLIENT TRACKINGINFO` says it.
    pub(crate) fn flags(&self) -> Vec<&'static str> {
        let (mode, said) = match self.mode {
            Mode::Reads => (None, ""),
            Mode::OptIn => (Some("optin"), "caching-yes"),
            Mode::OptOut => (Some("optout"), "caching-no"),
            Mode::Broadcast(_) => (Some("bcast"), ""),
        };
        let said = (self.is_said && mode.is_some()).then_some(said);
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
    /// Where they were executed.
    pub(crate) groups: VecSet<GroupId>,
    /// Multi-step commands that have their reply and still change other groups, by number.
    pub(crate) unfinished: BTreeSet<u64>,
    /// Nobody can tell when the invalidations will come.
    pub(crate) is_in_doubt: bool,
    /// The number of their barrier, once it has one.
    pub(crate) barrier: Option<u64>,
    /// An empty place behind the first write's reply. Later replies queue behind it, and invalidations pass them.
    pub(super) gap: Option<u64>,
    /// The burst has all its outcomes. Nothing is sent or executed until the barrier ends.
    pub(super) is_waiting: bool,
}

/// What a command in flight that was executed means for copies.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CarriedOut {
    /// Its place, if it may have changed something.
    pub(crate) by: Option<(GroupId, Index, u32)>,
    /// Whether changes of its group are named.
    pub(crate) is_named: bool,
}

/// Keys to forget; `None` for all.
pub(crate) type Stale = Option<BTreeSet<Vec<u8>>>;

/// Where a client's invalidations go.
#[derive(Debug)]
pub(crate) struct Redirect {
    /// A client ID.
    pub(crate) target: u64,
    /// The target was found to be gone.
    pub(crate) is_broken: bool,
    /// Not passed on yet.
    pub(crate) owed: Vec<Stale>,
}

/// In RESP2, an invalidation is a Pub/Sub message.
pub(crate) fn write_invalidation(stale: &Stale, writer: &mut Writer<'_>) {
    if writer.protocol() == Protocol::Resp2 {
        writer.array(3);
        writer.text("message");
        writer.text("__redis__:invalidate");
    } else {
        writer.push(2);
        writer.text("invalidate");
    }
    let Some(keys) = stale else { return writer.null() };
    writer.array(keys.len());
    for key in keys {
        writer.bulk(key);
    }
}
