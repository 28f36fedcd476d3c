//! `CLIENT TRACKING`: a client that keeps copies of values says which, and is told when they may have changed
//! (`copies`).
//!
//! It is told on its own connection, in RESP3, or on another one (`redirection`).

use std::collections::BTreeSet;
use std::ops::Bound::{Included, Unbounded};

use sunstar_base::{GroupId, Index};

use super::connection::Connection;
use super::copies::CarriedOut;
use super::data::{NOT_AN_INTEGER, integer};
use super::gateway::Gateway;
use super::redirection::Redirection;
use super::table::{Args, Verdict};

const SYNTAX: &str = "ERR syntax error";

/// Places of a client's own writes that are remembered, at most.
const OWN_MAX: usize = 4_096;

/// Of which keys a client is told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Mode {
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
pub(super) struct Wish {
    mode: Mode,
    no_loop: bool,
    /// The ID of the client that is told instead.
    pub(super) target: Option<u64>,
}

/// What a client wishes to be told, and what it reads just now.
#[derive(Debug)]
pub(super) struct Tracking {
    mode: Mode,
    pub(super) redirection: Option<Redirection>,
    /// Not of what it changed itself.
    no_loop: bool,
    /// `CLIENT CACHING` was said: it concerns the next command, or the next transaction.
    is_said: bool,
    /// What the current command reads, or those since `MULTI`.
    named: Vec<Vec<u8>>,
    /// What the commands under way read. The client is told of changes behind the replies: nobody knows which
    /// came first.
    pub(super) reads: BTreeSet<Vec<u8>>,
    /// Of that, what may have changed.
    pub(super) stale: BTreeSet<Vec<u8>>,
    /// Anything may have.
    pub(super) is_all_stale: bool,
    /// Where it wrote lately, if it is not to be told of that.
    own: BTreeSet<(GroupId, Index, u32)>,
}

impl Tracking {
    pub(super) fn new(Wish { mode, no_loop, target }: Wish) -> Self {
        Self {
            mode,
            redirection: target.map(|target| Redirection {
                target,
                is_broken: false,
                owed: Vec::new(),
            }),
            no_loop,
            is_said: false,
            named: Vec::new(),
            reads: BTreeSet::new(),
            stale: BTreeSet::new(),
            is_all_stale: false,
            own: BTreeSet::new(),
        }
    }

    /// Whether it is told of keys whoever reads them.
    pub(super) const fn is_broadcast(&self) -> bool {
        matches!(self.mode, Mode::Broadcast(_))
    }

    /// Whether the client that is told instead was found to be gone.
    pub(super) fn is_broken(&self) -> bool {
        self.redirection.as_ref().is_some_and(|redirection| redirection.is_broken)
    }

    /// How many prefixes it named; one that is empty stands for none.
    pub(super) fn prefixes(&self) -> usize {
        if let Mode::Broadcast(prefixes) = &self.mode { prefixes.len() } else { 0 }
    }

    /// Whether it is told of this key if it reads it now.
    pub(super) fn wants(&self, key: &[u8]) -> bool {
        match &self.mode {
            Mode::Reads => true,
            Mode::OptIn => self.is_said,
            Mode::OptOut => !self.is_said,
            Mode::Broadcast(prefixes) => prefix_of(prefixes, key).is_some(),
        }
    }

    /// The command being carried out reads a key.
    pub(super) fn name(&mut self, key: &[u8]) {
        if self.wants(key) {
            self.named.push(key.to_vec());
        }
    }

    /// The keys that it reads, or that a transaction did. `keeps_word`: what was said by `CLIENT CACHING`
    /// concerns the next one too.
    pub(super) fn take_named(&mut self, keeps_word: bool) -> Vec<Vec<u8>> {
        self.is_said &= keeps_word;
        std::mem::take(&mut self.named)
    }

    /// One of its commands was carried out.
    pub(super) fn note(&mut self, CarriedOut { by, is_named }: CarriedOut) {
        if !is_named {
            self.stale.extend(self.reads.iter().cloned());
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
    pub(super) fn did(&self, by: Option<(GroupId, Index, u32)>) -> bool {
        by.is_some_and(|place| self.own.contains(&place))
    }

    /// As `CLIENT TRACKINGINFO` says it.
    fn flags(&self) -> Vec<&'static str> {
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

/// What follows `CLIENT TRACKING ON` or `OFF`.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a word of the command")]
struct Options<'a> {
    broadcast: bool,
    opt_in: bool,
    opt_out: bool,
    no_loop: bool,
    target: Option<u64>,
    prefixes: Vec<&'a [u8]>,
}

impl<'a> Options<'a> {
    fn read(args: Args<'a>) -> Result<Self, String> {
        let mut options = Self::default();
        let mut at = 3;
        while at < args.len() {
            let has_more = at + 1 < args.len();
            if args.is(at, "redirect") && has_more {
                at += 1;
                if options.target.is_some() {
                    return Err(
                        "ERR A client can only redirect to a single other client".to_owned()
                    );
                }
                options.target = Some(integer(args.at(at)).ok_or(NOT_AN_INTEGER)?.cast_unsigned());
            } else if args.is(at, "prefix") && has_more {
                at += 1;
                options.prefixes.push(args.at(at));
            } else if args.is(at, "bcast") {
                options.broadcast = true;
            } else if args.is(at, "optin") {
                options.opt_in = true;
            } else if args.is(at, "optout") {
                options.opt_out = true;
            } else if args.is(at, "noloop") {
                options.no_loop = true;
            } else {
                return Err(SYNTAX.to_owned());
            }
            at += 1;
        }
        Ok(options)
    }

    /// The mode that is wished, `present` being the one that there is.
    fn mode(&self, present: Option<&Mode>) -> Result<Mode, String> {
        let switch = |what: &str| {
            format!(
                "ERR You can't switch {what} before disabling tracking for this client, and then \
                 re-enabling it with a different mode."
            )
        };
        let was_broadcast = matches!(present, Some(Mode::Broadcast(_)));
        if !self.broadcast && !self.prefixes.is_empty() {
            return Err("ERR PREFIX option requires BCAST mode to be enabled".to_owned());
        }
        if present.is_some() && was_broadcast != self.broadcast {
            return Err(switch("BCAST mode on/off"));
        }
        if self.broadcast && (self.opt_in || self.opt_out) {
            return Err("ERR OPTIN and OPTOUT are not compatible with BCAST".to_owned());
        }
        if self.opt_in && self.opt_out {
            return Err("ERR You can't specify both OPTIN mode and OPTOUT mode".to_owned());
        }
        match present {
            Some(Mode::OptOut) if self.opt_in => Err(switch("OPTIN/OPTOUT mode")),
            Some(Mode::OptIn) if self.opt_out => Err(switch("OPTIN/OPTOUT mode")),
            Some(Mode::Broadcast(prefixes)) => self.add_prefixes(prefixes.clone()),
            _ if self.broadcast => self.add_prefixes(BTreeSet::new()),
            _ if self.opt_in => Ok(Mode::OptIn),
            _ if self.opt_out => Ok(Mode::OptOut),
            _ => Ok(Mode::Reads),
        }
    }

    /// The prefixes named here, beside those that there are. No two of them may have a key in common.
    fn add_prefixes(&self, mut prefixes: BTreeSet<Vec<u8>>) -> Result<Mode, String> {
        let error = |one: &[u8], which: &str, other: &[u8]| {
            let [one, other] = [one, other].map(String::from_utf8_lossy);
            format!(
                "ERR Prefix '{one}' overlaps with {which} prefix '{other}'. Prefixes for a single client \
                 must not overlap."
            )
        };
        let overlapping = overlapping(&self.prefixes);
        for (at, &own) in self.prefixes.iter().enumerate() {
            let longer = prefixes.range::<[u8], _>((Included(own), Unbounded)).next();
            if let Some(other) =
                prefix_of(&prefixes, own).or(longer.filter(|it| it.starts_with(own)))
            {
                return Err(error(own, "an existing", other));
            }
            let mut later = self.prefixes[at + 1..].iter();
            if overlapping.contains(own)
                && let Some(other) = later.find(|it| it.starts_with(own) || own.starts_with(it))
            {
                return Err(error(own, "another provided", other));
            }
        }
        prefixes.extend(self.prefixes.iter().map(|prefix| prefix.to_vec()));
        if self.prefixes.is_empty() {
            prefixes.insert(Vec::new());
        }
        Ok(Mode::Broadcast(prefixes))
    }
}

/// The prefix with which `key` begins. Unless it is the empty one, it is the last that does not sort behind the key.
fn prefix_of<'a>(prefixes: &'a BTreeSet<Vec<u8>>, key: &[u8]) -> Option<&'a Vec<u8>> {
    let nearest = prefixes.range::<[u8], _>((Unbounded, Included(key))).next_back();
    prefixes.first().into_iter().chain(nearest).find(|prefix| key.starts_with(prefix))
}

/// Those that begin with another, or with which another begins.
fn overlapping<'a>(prefixes: &[&'a [u8]]) -> BTreeSet<&'a [u8]> {
    let (mut sorted, mut found) = (prefixes.to_vec(), BTreeSet::new());
    sorted.sort_unstable();
    let mut shortest = None;
    for prefix in sorted {
        match shortest {
            Some(shortest) if prefix.starts_with(shortest) => found.extend([shortest, prefix]),
            _ => shortest = Some(prefix),
        }
    }
    found
}

pub(super) fn tracking(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let options = match Options::read(args) {
        Ok(options) => options,
        Err(error) => return gateway.refuse(state, &error),
    };
    if args.is(2, "off") {
        gateway.end_tracking(state.id);
        state.tracking = None;
        state.ok();
        return Verdict::Done;
    }
    if !args.is(2, "on") {
        return gateway.refuse(state, SYNTAX);
    }
    match options.mode(state.tracking.as_ref().map(|tracking| &tracking.mode)) {
        Err(error) => gateway.refuse(state, &error),
        Ok(mode) => gateway
            .begin_tracking(state, Wish { mode, no_loop: options.no_loop, target: options.target }),
    }
}

pub(super) fn tracking_info(_: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let flags = state.tracking.as_ref().map_or_else(|| vec!["off"], |tracking| tracking.flags());
    let prefixes = match state.tracking.as_ref().map(|tracking| &tracking.mode) {
        Some(Mode::Broadcast(prefixes)) => prefixes.clone(),
        _ => BTreeSet::new(),
    };
    let redirection = state.redirection();
    state.reply(|writer| {
        writer.map(3);
        writer.text("flags");
        writer.set(flags.len());
        for flag in &flags {
            writer.text(flag);
        }
        writer.text("redirect");
        writer.integer(redirection);
        writer.text("prefixes");
        writer.array(prefixes.len());
        for prefix in &prefixes {
            writer.bulk(prefix);
        }
    });
    Verdict::Done
}

pub(super) fn get_redirection(_: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let redirection = state.redirection();
    state.reply(|writer| writer.integer(redirection));
    Verdict::Done
}

pub(super) fn caching(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let Some(tracking) = &mut state.tracking else {
        return gateway.refuse(
            state,
            "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or \
             OPTOUT mode enabled",
        );
    };
    let (wanted, error) = if args.is(2, "yes") {
        let error = "ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.";
        (Mode::OptIn, error)
    } else if args.is(2, "no") {
        let error = "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.";
        (Mode::OptOut, error)
    } else {
        return gateway.refuse(state, SYNTAX);
    };
    if tracking.mode != wanted {
        return gateway.refuse(state, error);
    }
    tracking.is_said = true;
    state.ok();
    Verdict::Done
}

impl Connection {
    /// The client that is told in its place: 0 if it is told itself, -1 if nobody is.
    pub(super) fn redirection(&self) -> i64 {
        let Some(tracking) = &self.tracking else { return -1 };
        tracking.redirection.as_ref().map_or(0, |redirection| redirection.target.cast_signed())
    }
}
