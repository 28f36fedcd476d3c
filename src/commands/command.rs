//! A row of the table, and what follows from it.

use std::fmt;

use sunstar_base::ClusterVersion;

use crate::{Access, Categories, Event, Flags, Id, Keys, Risk, Search};

/// A command, a subcommand, or a call that gateways compose.
#[non_exhaustive]
pub struct Command {
    /// What handlers are chosen by.
    pub id: Id,
    /// In lower case. That of a subcommand is as in `client|id`.
    pub name: &'static str,
    /// The number of arguments, including the names; if negative, at least that many.
    pub arity: i32,
    /// Its own and its family's.
    pub flags: Flags,
    /// Whether it is in `@dangerous`.
    pub risk: Risk,
    /// The version of Redis that brought it.
    pub since: &'static str,
    /// For `COMMAND DOCS`.
    pub summary: &'static str,
    /// Its family, as `COMMAND DOCS` calls it.
    pub group: &'static str,
    /// Its arguments, in the notation of `resp/commands/synopsis.rs`. Empty if it has none.
    pub synopsis: &'static str,
    /// Which arguments are keys.
    pub keys: &'static [Keys],
    /// What `COMMAND INFO` notes of them.
    pub key_notes: Option<&'static str>,
    /// What it does to keys with [`Access::VARIABLE_FLAGS`], if these arguments make that less.
    pub narrower: fn(&[&[u8]]) -> Option<Access>,
    /// Which arguments are channels that a user must have the right to.
    pub channels: Channels,
    /// Which arguments are shard channels. Cluster clients route by them as by keys.
    pub shard_channels: &'static [Keys],
    /// The categories that do not follow from flags and risk. A subcommand has those of its container.
    pub(crate) topics: Categories,
    /// For clients of a whole cluster.
    pub tips: &'static [Tip],
    /// Its keyspace events.
    pub event: Event,
    /// What `redis.call` makes of it.
    pub in_scripts: InScripts,
    /// Of a call that gateways compose: the command whose rights it needs, if that has another name.
    pub stands_for: Option<Id>,
    /// The cluster version that brought it. Entries of earlier versions find it unknown, as the programs of that time did.
    pub version: ClusterVersion,
    /// Empty unless it is a container, such as `CLIENT`.
    pub(crate) subcommands: &'static [Id],
    /// The container of a subcommand; otherwise its own id.
    pub(crate) container: Id,
}

/// Which arguments are channels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Channels {
    /// None.
    None,
    /// The first, to which it publishes.
    First,
    /// All.
    All,
    /// All, and they are patterns.
    Patterns,
}

/// What a script gets when it calls a command. Replicas decide by this, so it changes only with a cluster version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InScripts {
    /// The group executes it.
    Runs,
    /// The group executes this call instead.
    RunsAs(Id),
    /// An error, because it concerns a connection or a node, which replicas do not share.
    NotAllowed,
    /// The error of a command that does not exist.
    Unknown,
}

/// Advice for clients of a whole cluster: which nodes to ask, and what to make of their replies.
///
/// Source: "Command tips" in Redis' documentation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tip(pub &'static str);

impl Command {
    /// What a family starts from. Each row sets the fields up to `summary`, and `container`.
    pub(crate) const fn of_group(group: &'static str, topics: Categories) -> Self {
        Self {
            id: Id::PING,
            name: "",
            arity: 0,
            flags: Flags::empty(),
            risk: Risk::Dangerous,
            since: "",
            summary: "",
            group,
            synopsis: "",
            keys: &[],
            key_notes: None,
            narrower: |_| None,
            channels: Channels::None,
            shard_channels: &[],
            topics,
            tips: &[],
            event: Event::Silent,
            in_scripts: InScripts::NotAllowed,
            stands_for: None,
            version: ClusterVersion::FIRST,
            subcommands: &[],
            container: Id::PING,
        }
    }

    /// The same for commands that groups execute.
    pub(crate) const fn on_keys(group: &'static str, topics: Categories) -> Self {
        Self { in_scripts: InScripts::Runs, ..Self::of_group(group, topics) }
    }

    /// The same for the types that came with cluster version 3.
    pub(crate) const fn on_elements(group: &'static str, topics: Categories) -> Self {
        let version = ClusterVersion::THIRD;
        Self { flags: Flags::ELEMENTS, version, ..Self::on_keys(group, topics) }
    }

    /// Checks a row while the table is compiled, and adds the flags that follow from it.
    pub(crate) const fn completed(mut self) -> Self {
        let is_dangerous = matches!(self.risk, Risk::Dangerous);
        assert!(is_dangerous || !self.has(Flags::ADMIN), "administration is dangerous");
        let mut keys = self.keys;
        while let [first, rest @ ..] = keys {
            if !matches!(first.search, Search::Range) {
                self.flags = self.flags.union(Flags::MOVABLEKEYS);
            }
            keys = rest;
        }
        self
    }

    /// Whether it has one of these flags.
    #[inline]
    pub const fn has(&self, flags: Flags) -> bool {
        self.flags.intersects(flags)
    }

    /// Whether it has the flag `READONLY`.
    #[inline]
    pub const fn reads(&self) -> bool {
        self.has(Flags::READONLY)
    }

    /// The only position that can hold a key, as with most commands. That saves searching [`Self::keys`].
    ///
    /// A container such as `MEMORY` may have fewer arguments than that.
    #[inline]
    pub const fn only_key(&self) -> Option<usize> {
        match *self.keys {
            [Keys { search: Search::Range, first, last, .. }] if first == last => {
                Some(first.unsigned_abs() as usize)
            }
            _ => None,
        }
    }

    /// Whether its arity permits `count` arguments.
    #[inline]
    pub const fn accepts(&self, count: usize) -> bool {
        accepts(self.arity, count)
    }

    /// Whether it is `EVAL`, `FCALL` or one of their variants.
    #[inline]
    pub const fn runs_script(&self) -> bool {
        matches!(self.id, Id::Scripting(_)) && !self.keys.is_empty()
    }

    /// Whether it is `PUBLISH` or `SPUBLISH`.
    #[inline]
    pub const fn publishes(&self) -> bool {
        matches!(self.channels, Channels::First)
    }

    /// Whether it is one of the three kinds of `UNSUBSCRIBE`.
    pub const fn unsubscribes(&self) -> bool {
        matches!(self.id, Id::UNSUBSCRIBE | Id::PUNSUBSCRIBE | Id::SUNSUBSCRIBE)
    }

    /// The container of a subcommand; otherwise the command itself.
    #[inline]
    pub fn container(&'static self) -> &'static Self {
        if self.is_subcommand() { self.container.command() } else { self }
    }

    /// Whether it has a container.
    #[inline]
    pub fn is_subcommand(&self) -> bool {
        self.container != self.id
    }

    /// Whether it has subcommands.
    #[inline]
    pub const fn is_container(&self) -> bool {
        !self.subcommands.is_empty()
    }

    /// In the order of their rows.
    pub fn subcommands(&self) -> impl ExactSizeIterator<Item = &'static Self> + Clone + use<> {
        self.subcommands.iter().map(|id| id.command())
    }

    /// The subcommand called `name`, in any case.
    pub fn subcommand(&self, name: &[u8]) -> Option<&'static Self> {
        self.subcommands().find(|it| it.own_name().as_bytes().eq_ignore_ascii_case(name))
    }

    /// What a group executes if `word` follows its name: a subcommand such as `XGROUP CREATE`, or else itself.
    #[inline]
    #[must_use]
    pub fn narrowed(&'static self, word: Option<&[u8]>) -> &'static Self {
        let word = word.filter(|_| self.is_container() && self.id.is_keyed());
        word.and_then(|word| self.subcommand(word)).unwrap_or(self)
    }

    /// Its name without that of its container.
    pub fn own_name(&self) -> &'static str {
        self.name.split_once('|').map_or(self.name, |(_, own)| own)
    }

    /// What it does to some of its keys when it has these arguments.
    pub fn access_to(&self, keys: &Keys, args: &[&[u8]]) -> Access {
        if !keys.access.contains(Access::VARIABLE_FLAGS) {
            return keys.access;
        }
        (self.narrower)(args).unwrap_or(keys.access - Access::VARIABLE_FLAGS)
    }

    /// All its categories.
    pub fn categories(&'static self) -> Categories {
        // As in Redis, a container that cannot be called alone has no topic.
        let is_abstract = self.is_container() && !self.accepts(1);
        let implied = [
            (self.container().topics, !is_abstract),
            (Categories::WRITE, self.has(Flags::WRITE)),
            (Categories::READ, self.reads() && !self.runs_script()),
            (Categories::ADMIN, self.has(Flags::ADMIN)),
            (Categories::PUBSUB, self.has(Flags::PUBSUB)),
            (Categories::BLOCKING, self.has(Flags::BLOCKING)),
            (Categories::DANGEROUS, self.risk == Risk::Dangerous),
            (Categories::FAST, self.has(Flags::FAST)),
            (Categories::SLOW, !self.has(Flags::FAST)),
        ];
        implied.into_iter().filter_map(|(category, holds)| holds.then_some(category)).collect()
    }
}

impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

/// Whether `count` arguments satisfy `arity`.
#[inline]
pub const fn accepts(arity: i32, count: usize) -> bool {
    let least = arity.unsigned_abs() as usize;
    if arity < 0 { count >= least } else { count == least }
}
