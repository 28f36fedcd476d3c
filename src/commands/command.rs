//! A row of the command table, and the properties derived from it.

use std::fmt;

use sunstar_base::ClusterVersion;

use crate::{Access, Categories, Flags, Id, KeySearchMethod, KeySpec, KeyspaceEventRule, Risk};

/// A row of the command table: a command, a subcommand, or an internal call that gateways send.
#[non_exhaustive]
pub struct Command {
    /// The command's ID, which selects its handler.
    pub id: Id,
    /// The command's lowercase name. A subcommand includes its container, as in `client|id`.
    pub name: &'static str,
    /// The Redis arity: the argument count including command and subcommand names. `-n` means at least `n`.
    pub arity: i32,
    /// The command's flags, including those of its family.
    pub flags: Flags,
    /// Whether the command is in the ACL category `@dangerous`.
    pub acl_risk: Risk,
    /// The Redis version that introduced the command.
    pub since_redis_version: &'static str,
    /// The one-line description shown by `COMMAND DOCS`.
    pub summary: &'static str,
    /// The command's family, as named in `COMMAND DOCS`.
    pub group: &'static str,
    /// The command's argument syntax, in the notation of `resp/commands/synopsis.rs`. Empty if it takes no arguments.
    pub synopsis: &'static str,
    /// Which arguments are keys.
    pub keys: &'static [KeySpec],
    /// The `notes` field of the key specifications in `COMMAND INFO`.
    pub key_notes: Option<&'static str>,
    /// Returns the reduced access to keys with [`Access::VARIABLE_FLAGS`], if the given arguments restrict it.
    pub narrower: fn(&[&[u8]]) -> Option<Access>,
    /// Which arguments are channels for which the user needs permission.
    pub channels: ChannelArgs,
    /// Which arguments are shard channels. Cluster clients route by them as by keys.
    pub shard_channels: &'static [KeySpec],
    /// The ACL categories that are not derived from `flags` and `acl_risk`. A subcommand inherits its container's.
    pub(crate) topics: Categories,
    /// The Redis command tips, which tell cluster clients how to route the command.
    pub tips: &'static [CommandTip],
    /// The keyspace events that the command emits.
    pub event: KeyspaceEventRule,
    /// How `redis.call` handles the command.
    pub in_scripts: BehaviorInScripts,
    /// For an internal command: the client command whose ACL permissions apply, if their names differ.
    pub stands_for: Option<Id>,
    /// The cluster version that introduced the command. Log entries of earlier versions treat it as unknown.
    pub version: ClusterVersion,
    /// The command's subcommands, such as `CLIENT ID` for `CLIENT`; empty if it has none.
    pub(crate) subcommands: &'static [Id],
    /// The ID of the parent command if this is a subcommand; otherwise the command's own ID.
    pub(crate) container: Id,
}

/// Which arguments are channels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChannelArgs {
    /// No argument is a channel.
    None,
    /// The first argument is the channel that the command publishes to.
    First,
    /// All arguments are channels.
    All,
    /// All arguments are channel patterns.
    Patterns,
}

/// How a command behaves when a script calls it. Replicas must agree, so it changes only with a cluster version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BehaviorInScripts {
    /// The command is executed normally.
    Allowed,
    /// In a script, the given internal command is executed in place of this one.
    ReplacedByCommand(Id),
    /// The command is rejected, because it depends on a connection or node, which replicas do not share.
    NotAllowed,
    /// A script that calls the command gets an unknown-command error.
    UnknownCommand,
}

/// A hint for cluster clients: which nodes to send a command to, and how to combine their replies.
///
/// Source: "Command tips" in Redis' documentation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommandTip(pub &'static str);

impl Command {
    /// Returns a template table row for one family of commands. Each command then sets its own `container` and the
    /// fields from `id` to `summary`.
    pub(crate) const fn family_defaults(group: &'static str, topics: Categories) -> Self {
        Self {
            id: Id::PING,
            name: "",
            arity: 0,
            flags: Flags::empty(),
            acl_risk: Risk::Dangerous,
            since_redis_version: "",
            summary: "",
            group,
            synopsis: "",
            keys: &[],
            key_notes: None,
            narrower: |_| None,
            channels: ChannelArgs::None,
            shard_channels: &[],
            topics,
            tips: &[],
            event: KeyspaceEventRule::NoEvent,
            in_scripts: BehaviorInScripts::NotAllowed,
            stands_for: None,
            version: ClusterVersion::FIRST,
            subcommands: &[],
            container: Id::PING,
        }
    }

    /// Returns the default table entry for commands that operate on keys, and so may run in scripts.
    pub(crate) const fn key_command_defaults(group: &'static str, topics: Categories) -> Self {
        Self { in_scripts: BehaviorInScripts::Allowed, ..Self::family_defaults(group, topics) }
    }

    /// Returns the default table entry for commands on collections, which cluster version 3 introduced.
    pub(crate) const fn collection_defaults(group: &'static str, topics: Categories) -> Self {
        let version = ClusterVersion::THIRD;
        Self { flags: Flags::ELEMENTS, version, ..Self::key_command_defaults(group, topics) }
    }

    /// Validates a command table entry at compile time, and adds its derived flags.
    pub(crate) const fn with_derived_flags(mut self) -> Self {
        let is_dangerous = matches!(self.acl_risk, Risk::Dangerous);
        assert!(is_dangerous || !self.has(Flags::ADMIN), "administration is dangerous");
        let mut keys = self.keys;
        while let [first, rest @ ..] = keys {
            if !matches!(first.search, KeySearchMethod::FixedArgumentRange) {
                self.flags = self.flags.union(Flags::MOVABLEKEYS);
            }
            keys = rest;
        }
        self
    }

    /// Returns whether the command has any of `flags`.
    #[inline]
    pub const fn has(&self, flags: Flags) -> bool {
        self.flags.intersects(flags)
    }

    /// Returns whether the command has the `READONLY` flag.
    #[inline]
    pub const fn is_read(&self) -> bool {
        self.has(Flags::READONLY)
    }

    /// Returns the key's position if only one argument can be a key, which avoids searching [`Self::keys`].
    ///
    /// A command with subcommands, such as `MEMORY`, may have too few arguments to reach that position.
    #[inline]
    pub const fn single_key_position(&self) -> Option<usize> {
        use KeySearchMethod::FixedArgumentRange;
        match *self.keys {
            [KeySpec { search: FixedArgumentRange, first, last, .. }] if first == last => {
                Some(first.unsigned_abs() as usize)
            }
            _ => None,
        }
    }

    /// Returns whether the command's arity permits `count` arguments.
    #[inline]
    pub const fn arity_ok(&self, count: usize) -> bool {
        matches_arity(self.arity, count)
    }

    /// Returns whether the command is `EVAL`, `FCALL` or one of their variants.
    #[inline]
    pub const fn runs_script(&self) -> bool {
        matches!(self.id, Id::Scripting(_)) && !self.keys.is_empty()
    }

    /// Returns whether the command is `PUBLISH` or `SPUBLISH`.
    #[inline]
    pub const fn publishes(&self) -> bool {
        matches!(self.channels, ChannelArgs::First)
    }

    /// Returns whether the command is `UNSUBSCRIBE`, `PUNSUBSCRIBE` or `SUNSUBSCRIBE`.
    pub const fn unsubscribes(&self) -> bool {
        matches!(self.id, Id::UNSUBSCRIBE | Id::PUNSUBSCRIBE | Id::SUNSUBSCRIBE)
    }

    /// Returns a subcommand's parent, such as `CLIENT` for `CLIENT ID`, or otherwise the command itself.
    #[inline]
    pub fn container(&'static self) -> &'static Self {
        if self.is_subcommand() { self.container.command() } else { self }
    }

    /// Returns whether this is a subcommand, such as `CLIENT ID`.
    #[inline]
    pub fn is_subcommand(&self) -> bool {
        self.container != self.id
    }

    /// Returns whether the command has subcommands.
    #[inline]
    pub const fn is_container(&self) -> bool {
        !self.subcommands.is_empty()
    }

    /// Iterates over the command's subcommands in table order.
    pub fn subcommands(&self) -> impl ExactSizeIterator<Item = &'static Self> + Clone + use<> {
        self.subcommands.iter().map(|id| id.command())
    }

    /// Looks up a subcommand by its case-insensitive name.
    pub fn subcommand(&self, name: &[u8]) -> Option<&'static Self> {
        self.subcommands().find(|it| it.short_name().as_bytes().eq_ignore_ascii_case(name))
    }

    /// Returns the subcommand `word` of a command on keys, such as `XGROUP CREATE`; otherwise returns `self`.
    #[inline]
    #[must_use]
    pub fn resolve_subcommand(&'static self, word: Option<&[u8]>) -> &'static Self {
        let word = word.filter(|_| self.is_container() && self.id.is_keyed());
        word.and_then(|word| self.subcommand(word)).unwrap_or(self)
    }

    /// Returns the name without its parent command: `id` for `client|id`.
    pub fn short_name(&self) -> &'static str {
        self.name.split_once('|').map_or(self.name, |(_, short)| short)
    }

    /// Returns how the command accesses the keys of the specification `keys`, given its arguments.
    pub fn key_access(&self, keys: &KeySpec, args: &[&[u8]]) -> Access {
        if !keys.access.contains(Access::VARIABLE_FLAGS) {
            return keys.access;
        }
        (self.narrower)(args).unwrap_or(keys.access - Access::VARIABLE_FLAGS)
    }

    /// Returns all ACL categories of the command.
    pub fn categories(&'static self) -> Categories {
        // As in Redis, a command that requires a subcommand does not get its command family's ACL categories.
        let is_abstract = self.is_container() && !self.arity_ok(1);
        let implied = [
            (self.container().topics, !is_abstract),
            (Categories::WRITE, self.has(Flags::WRITE)),
            (Categories::READ, self.is_read() && !self.runs_script()),
            (Categories::ADMIN, self.has(Flags::ADMIN)),
            (Categories::PUBSUB, self.has(Flags::PUBSUB)),
            (Categories::BLOCKING, self.has(Flags::BLOCKING)),
            (Categories::DANGEROUS, self.acl_risk == Risk::Dangerous),
            (Categories::FAST, self.has(Flags::FAST)),
            (Categories::SLOW, !self.has(Flags::FAST)),
        ];
        implied.into_iter().filter_map(|(category, applies)| applies.then_some(category)).collect()
    }
}

impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

/// Whether `count` arguments satisfy `arity`.
#[inline]
pub(crate) const fn matches_arity(arity: i32, count: usize) -> bool {
    let least = arity.unsigned_abs() as usize;
    if arity < 0 { count >= least } else { count == least }
}
