//! A selector: a set of commands, together with the keys and channels that they may touch.

use std::collections::BTreeSet;

use sunstar_base::glob::Budget;
use sunstar_commands::rights::{self, KeyAccess, Need};
use sunstar_commands::{Categories, Command, Id};

use crate::patterns::Patterns;

/// Looks up a lower-case `command` or `command|subcommand`, and says whether it has subcommands.
pub type Catalogue = fn(&[u8]) -> Option<bool>;

/// A command that somebody wants to run.
#[derive(Clone, Copy, Debug)]
pub struct Demand<'a> {
    /// In lower case.
    pub command: &'a str,
    /// Its subcommand, if it has those.
    pub first_argument: Option<&'a [u8]>,
    /// Of the subcommand, if there is one.
    pub categories: Categories,
}

/// One selector. The default permits nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selector {
    /// The verdict if no rule matches.
    all_commands: bool,
    /// The last one that matches decides.
    commands: Vec<CommandRule>,
    all_keys: bool,
    keys: Patterns,
    all_channels: bool,
    channels: Patterns,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct CommandRule {
    allows: bool,
    /// `@category`, `command` or `command|argument`, in lower case.
    target: Vec<u8>,
    category: Option<Categories>,
}

pub(crate) const SYNTAX: &str = "Syntax error";
const UNKNOWN: &str = "Unknown command or category name in ACL";
const AFTER_ALL_KEYS: &str = "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not \
    have any effect. Try 'resetkeys' to start with an empty list of patterns";
const AFTER_ALL_CHANNELS: &str = "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and \
    does not have any effect. Try 'resetchannels' to start with an empty list of channels";

impl Demand<'_> {
    /// That of a command or subcommand, whatever its arguments.
    pub fn of(command: &'static Command) -> Self {
        Self {
            command: command.container().name,
            first_argument: command.is_subcommand().then(|| command.own_name().as_bytes()),
            categories: command.categories(),
        }
    }

    /// Administration that is no Redis command. It has the categories of `CONFIG SET`, and no rule can name it.
    pub fn administration() -> Self {
        Self { command: "", first_argument: None, ..Self::of(Id::CONFIG_SET.command()) }
    }
}

impl rights::Patterns for Selector {
    fn meet(&self, need: Need<'_>, budget: &mut Budget) -> Option<bool> {
        match need {
            Need::Key(..) if self.all_keys => Some(true),
            Need::Key(key, access) => self.keys.admit(key, access, budget),
            Need::AllKeys(_) => Some(self.grants_all_keys(KeyAccess::READ)),
            Need::Channel(_) | Need::Channels(_) if self.all_channels => Some(true),
            Need::Channel(name) => self.channels.admit(name, KeyAccess::ALL, budget),
            Need::Channels(pattern) => Some(self.channels.contains(pattern, KeyAccess::ALL)),
        }
    }
}

impl Selector {
    /// Whether it permits the command, on some keys at least.
    pub fn permits(&self, demand: Demand<'_>) -> bool {
        let last = self.commands.iter().rfind(|rule| rule.matches(demand));
        last.map_or(self.all_commands, |rule| rule.allows)
    }

    pub(crate) fn grants_all_keys(&self, wanted: KeyAccess) -> bool {
        self.all_keys || self.keys.contains(b"*", wanted)
    }

    pub(crate) const fn grants_all_channels(&self) -> bool {
        self.all_channels
    }

    pub(crate) fn permits_everything(&self) -> bool {
        self.all_keys && self.all_commands && self.commands.iter().all(|rule| rule.allows)
    }

    /// Applies one rule. Without a catalogue any command name is accepted. [`settle`](Self::settle) must follow the last.
    pub(crate) fn apply(
        &mut self,
        rule: &[u8],
        catalogue: Option<Catalogue>,
    ) -> Result<(), &'static str> {
        match &rule.to_ascii_lowercase()[..] {
            b"allkeys" | b"~*" => (self.all_keys, self.keys) = (true, Patterns::default()),
            b"resetkeys" => (self.all_keys, self.keys) = (false, Patterns::default()),
            b"allchannels" | b"&*" => {
                (self.all_channels, self.channels) = (true, Patterns::default());
            }
            b"resetchannels" => (self.all_channels, self.channels) = (false, Patterns::default()),
            b"allcommands" | b"+@all" => (self.all_commands, self.commands) = (true, Vec::new()),
            b"nocommands" | b"-@all" => (self.all_commands, self.commands) = (false, Vec::new()),
            [b'~' | b'%', ..] => self.add_keys(rule)?,
            [b'&', ..] => self.add_channels(&rule[1..])?,
            [sign @ (b'+' | b'-'), target @ ..] => {
                self.commands.push(CommandRule::new(*sign == b'+', target, catalogue)?);
            }
            _ => return Err(SYNTAX),
        }
        Ok(())
    }

    /// Drops the rules that later ones repeat or replace. Doing that for each rule would take quadratic time.
    pub(crate) fn settle(&mut self) {
        self.keys.settle();
        self.channels.settle();
        let mut later = BTreeSet::new();
        self.commands.reverse();
        self.commands.retain(|CommandRule { target, .. }| {
            let is_replaced =
                split_once(target, b'|').is_some_and(|(command, _)| later.contains(command));
            !is_replaced && later.insert(target.clone())
        });
        self.commands.reverse();
    }

    fn add_keys(&mut self, rule: &[u8]) -> Result<(), &'static str> {
        if self.all_keys {
            return Err(AFTER_ALL_KEYS);
        }
        let (prefix, pattern) = split_once(rule, b'~').unwrap_or((rule, &[]));
        let access = match prefix {
            [] => KeyAccess::ALL,
            [_] => return Err(SYNTAX),
            [_, letters @ ..] => {
                letters.iter().try_fold(KeyAccess::default(), |access, letter| match letter {
                    b'R' | b'r' => Ok(access.and(KeyAccess::READ)),
                    b'W' | b'w' => Ok(access.and(KeyAccess::WRITE)),
                    _ => Err(SYNTAX),
                })?
            }
        };
        if has_spaces(pattern) {
            return Err(SYNTAX);
        }
        self.keys.push(pattern, access);
        Ok(())
    }

    fn add_channels(&mut self, pattern: &[u8]) -> Result<(), &'static str> {
        if self.all_channels {
            return Err(AFTER_ALL_CHANNELS);
        }
        if has_spaces(pattern) {
            return Err(SYNTAX);
        }
        self.channels.push(pattern, KeyAccess::ALL);
        Ok(())
    }

    /// The rules that make this selector of an empty one.
    pub(crate) fn rules(&self) -> Vec<Vec<u8>> {
        let reset = if self.all_channels { Vec::new() } else { vec![b"resetchannels".to_vec()] };
        [self.key_rules(), reset, self.channel_rules(), self.command_rules()].concat()
    }

    /// Its rules for commands.
    pub fn command_rules(&self) -> Vec<Vec<u8>> {
        let signed = |allows, target: &[u8]| [if allows { b"+" } else { b"-" }, target].concat();
        let rules = self.commands.iter().map(|rule| signed(rule.allows, &rule.target));
        [signed(self.all_commands, b"@all")].into_iter().chain(rules).collect()
    }

    /// Its rules for keys.
    pub fn key_rules(&self) -> Vec<Vec<u8>> {
        let rules = self.keys.iter().map(|(pattern, access)| {
            let prefix = match *access {
                KeyAccess::READ => "%R~",
                KeyAccess::WRITE => "%W~",
                // `~*` would read back as `allkeys`, which no pattern may follow.
                _ if pattern == b"*" => "%RW~",
                _ => "~",
            };
            [prefix.as_bytes(), pattern].concat()
        });
        rules.chain(self.all_keys.then(|| b"~*".to_vec())).collect()
    }

    /// Its rules for channels.
    pub fn channel_rules(&self) -> Vec<Vec<u8>> {
        let rules = self.channels.iter().map(|(pattern, _)| [b"&", &pattern[..]].concat());
        rules.chain(self.all_channels.then(|| b"&*".to_vec())).collect()
    }
}

impl CommandRule {
    fn new(
        allows: bool,
        target: &[u8],
        catalogue: Option<Catalogue>,
    ) -> Result<Self, &'static str> {
        let category = target
            .strip_prefix(b"@")
            .map(|name| Categories::named(name).ok_or(UNKNOWN))
            .transpose()?;
        if let (None, Some(catalogue)) = (category, catalogue) {
            check_command(allows, target, catalogue)?;
        }
        Ok(Self { allows, target: target.to_vec(), category })
    }

    fn matches(&self, demand: Demand<'_>) -> bool {
        if let Some(category) = self.category {
            return category.intersects(demand.categories);
        }
        match self.target.strip_prefix(demand.command.as_bytes()) {
            Some([]) => true,
            Some([b'|', first @ ..]) => {
                demand.first_argument.is_some_and(|it| it.eq_ignore_ascii_case(first))
            }
            _ => false,
        }
    }
}

/// A command without subcommands may be allowed for one first argument (`+select|0`), but not denied so.
fn check_command(allows: bool, target: &[u8], catalogue: Catalogue) -> Result<(), &'static str> {
    if let Some(bar) = target.iter().rposition(|&byte| byte == b'|').filter(|_| allows) {
        let has_subcommands = catalogue(&target[..bar]).ok_or(UNKNOWN)?;
        if target[..bar].contains(&b'|') {
            return Err("Allowing first-arg of a subcommand is not supported");
        }
        if bar + 1 == target.len() {
            return Err(SYNTAX);
        }
        if !has_subcommands {
            return Ok(());
        }
    }
    catalogue(target).map(drop).ok_or(UNKNOWN)
}

fn split_once(bytes: &[u8], separator: u8) -> Option<(&[u8], &[u8])> {
    let at = bytes.iter().position(|&byte| byte == separator)?;
    Some((&bytes[..at], &bytes[at + 1..]))
}

pub(crate) fn has_spaces(bytes: &[u8]) -> bool {
    bytes.iter().any(|byte| matches!(byte, 0 | b'\t'..=b'\r' | b' '))
}
