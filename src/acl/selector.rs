//! A selector: a set of commands, together with the keys and channels that they may touch.

use std::collections::BTreeSet;

use sunstar_base::glob::Budget;
use sunstar_commands::rights::{self, KeyAccess, Need};
use sunstar_commands::{Categories, Command, Id};

use crate::patterns::AclPatternSet;

/// Looks up a lower-case `command` or `command|subcommand`, and says whether it has subcommands.
pub type LookupFn = fn(&[u8]) -> Option<bool>;

/// The result of parsing or applying an ACL rule. The error is the reason that `ACL SETUSER` reports.
type RuleResult<T = ()> = Result<T, &'static str>;

/// A command whose permission is being checked.
#[derive(Clone, Copy, Debug)]
pub struct CommandRequest<'a> {
    /// The command's name in lower case.
    pub command: &'a str,
    /// The command's first argument, which may be a subcommand.
    pub first_argument: Option<&'a [u8]>,
    /// The ACL categories of the subcommand if there is one, or else of the command.
    pub categories: Categories,
}

/// An ACL selector: commands, with the keys and channels that they may use. The default permits nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selector {
    /// Whether a command is allowed if no rule matches it.
    all_commands: bool,
    /// The command rules. The last one that matches decides.
    commands: Vec<CommandRule>,
    all_keys: bool,
    keys: AclPatternSet,
    all_channels: bool,
    channels: AclPatternSet,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct CommandRule {
    is_allow_rule: bool,
    /// `@category`, `command` or `command|argument`, in lower case.
    target: Vec<u8>,
    category: Option<Categories>,
}

pub(crate) const SYNTAX_ERROR: &str = "Syntax error";
const UNKNOWN_NAME_ERROR: &str = "Unknown command or category name in ACL";
const PATTERN_AFTER_ALLKEYS: &str = "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not \
    have any effect. Try 'resetkeys' to start with an empty list of patterns";
const PATTERN_AFTER_ALLCHANNELS: &str = "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and \
    does not have any effect. Try 'resetchannels' to start with an empty list of channels";

impl CommandRequest<'_> {
    /// Creates the request for a command or subcommand, regardless of its arguments.
    pub fn by_name(command: &'static Command) -> Self {
        let first_argument = command.is_subcommand().then(|| command.short_name().as_bytes());
        Self { command: command.container().name, first_argument, categories: command.categories() }
    }

    /// Creates the request for an administrative action outside Redis. It has the categories of `CONFIG SET`, and no name.
    pub fn for_admin() -> Self {
        Self { command: "", first_argument: None, ..Self::by_name(Id::CONFIG_SET.command()) }
    }
}

impl rights::AclPatterns for Selector {
    fn meet(&self, need: Need<'_>, budget: &mut Budget) -> Option<bool> {
        match need {
            Need::Key(..) | Need::Prefix(..) if self.all_keys => Some(true),
            Need::Key(key, access) => self.keys.matches(key, access, budget),
            Need::Prefix(prefix, access) => self.keys.covers_prefix(prefix, access, budget),
            Need::AllKeys(_) => Some(self.grants_all_keys(KeyAccess::READ)),
            Need::Channel(_) | Need::Channels(_) if self.all_channels => Some(true),
            Need::Channel(name) => self.channels.matches(name, KeyAccess::ALL, budget),
            Need::Channels(pattern) => Some(self.channels.contains(pattern, KeyAccess::ALL)),
        }
    }

    fn may_mark_restores(&self) -> bool {
        self.permits(CommandRequest::for_admin())
    }
}

impl Selector {
    /// Whether the selector permits the command, on at least some keys.
    pub fn permits(&self, request: CommandRequest<'_>) -> bool {
        let last = self.commands.iter().rfind(|rule| rule.matches(request));
        last.map_or(self.all_commands, |rule| rule.is_allow_rule)
    }

    pub(crate) fn grants_all_keys(&self, wanted: KeyAccess) -> bool {
        self.all_keys || self.keys.contains(b"*", wanted)
    }

    pub(crate) const fn grants_all_channels(&self) -> bool {
        self.all_channels
    }

    pub(crate) fn permits_everything(&self) -> bool {
        self.all_keys && self.all_commands && self.commands.iter().all(|rule| rule.is_allow_rule)
    }

    /// Applies one rule. Without `lookup`, any command name is accepted. Call [`normalize`](Self::normalize) after the
    /// last rule.
    pub(crate) fn apply(&mut self, rule: &[u8], lookup: Option<LookupFn>) -> RuleResult {
        match &rule.to_ascii_lowercase()[..] {
            b"allkeys" | b"~*" => (self.all_keys, self.keys) = (true, AclPatternSet::default()),
            b"resetkeys" => (self.all_keys, self.keys) = (false, AclPatternSet::default()),
            b"allchannels" | b"&*" => {
                (self.all_channels, self.channels) = (true, AclPatternSet::default());
            }
            b"resetchannels" => {
                (self.all_channels, self.channels) = (false, AclPatternSet::default());
            }
            b"allcommands" | b"+@all" => (self.all_commands, self.commands) = (true, Vec::new()),
            b"nocommands" | b"-@all" => (self.all_commands, self.commands) = (false, Vec::new()),
            [b'~' | b'%', ..] => self.add_key_rule(rule)?,
            [b'&', ..] => self.add_channel_rule(&rule[1..])?,
            [sign @ (b'+' | b'-'), target @ ..] => {
                self.commands.push(CommandRule::new(*sign == b'+', target, lookup)?);
            }
            _ => return Err(SYNTAX_ERROR),
        }
        Ok(())
    }

    /// Drops the rules that later ones repeat or replace. Doing that for each rule would take quadratic time.
    pub(crate) fn normalize(&mut self) {
        self.keys.build_index();
        self.channels.build_index();
        let mut later = BTreeSet::new();
        self.commands.reverse();
        self.commands.retain(|CommandRule { target, .. }| {
            let is_replaced =
                split_once(target, b'|').is_some_and(|(command, _)| later.contains(command));
            !is_replaced && later.insert(target.clone())
        });
        self.commands.reverse();
    }

    fn add_key_rule(&mut self, rule: &[u8]) -> RuleResult {
        if self.all_keys {
            return Err(PATTERN_AFTER_ALLKEYS);
        }
        let (prefix, pattern) = split_once(rule, b'~').unwrap_or((rule, &[]));
        let access = match prefix {
            [] => KeyAccess::ALL,
            [_] => return Err(SYNTAX_ERROR),
            [_, letters @ ..] => {
                letters.iter().try_fold(KeyAccess::default(), |access, letter| match letter {
                    b'R' | b'r' => Ok(access.and(KeyAccess::READ)),
                    b'W' | b'w' => Ok(access.and(KeyAccess::WRITE)),
                    _ => Err(SYNTAX_ERROR),
                })?
            }
        };
        if has_spaces(pattern) {
            return Err(SYNTAX_ERROR);
        }
        self.keys.push(pattern, access);
        Ok(())
    }

    fn add_channel_rule(&mut self, pattern: &[u8]) -> RuleResult {
        if self.all_channels {
            return Err(PATTERN_AFTER_ALLCHANNELS);
        }
        if has_spaces(pattern) {
            return Err(SYNTAX_ERROR);
        }
        self.channels.push(pattern, KeyAccess::ALL);
        Ok(())
    }

    pub(crate) fn to_rules(&self) -> Vec<Vec<u8>> {
        let reset = if self.all_channels { Vec::new() } else { vec![b"resetchannels".to_vec()] };
        [self.key_rules(), reset, self.channel_rules(), self.command_rules()].concat()
    }

    /// Returns the selector's command rules.
    pub fn command_rules(&self) -> Vec<Vec<u8>> {
        let signed = |allows, target: &[u8]| [if allows { b"+" } else { b"-" }, target].concat();
        let rules = self.commands.iter().map(|rule| signed(rule.is_allow_rule, &rule.target));
        [signed(self.all_commands, b"@all")].into_iter().chain(rules).collect()
    }

    /// Returns the selector's key rules.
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

    /// Returns the selector's channel rules.
    pub fn channel_rules(&self) -> Vec<Vec<u8>> {
        let rules = self.channels.iter().map(|(pattern, _)| [b"&", &pattern[..]].concat());
        rules.chain(self.all_channels.then(|| b"&*".to_vec())).collect()
    }
}

impl CommandRule {
    fn new(is_allow_rule: bool, target: &[u8], lookup: Option<LookupFn>) -> RuleResult<Self> {
        let category = target.strip_prefix(b"@").map(Categories::parse);
        let category = category.map(|found| found.ok_or(UNKNOWN_NAME_ERROR)).transpose()?;
        if let (None, Some(lookup)) = (category, lookup) {
            check_command(is_allow_rule, target, lookup)?;
        }
        Ok(Self { is_allow_rule, target: target.to_vec(), category })
    }

    fn matches(&self, request: CommandRequest<'_>) -> bool {
        if let Some(category) = self.category {
            return category.intersects(request.categories);
        }
        match self.target.strip_prefix(request.command.as_bytes()) {
            Some([]) => true,
            Some([b'|', first @ ..]) => {
                request.first_argument.is_some_and(|it| it.eq_ignore_ascii_case(first))
            }
            _ => false,
        }
    }
}

/// Validates a command rule. For a command without subcommands, a first argument (`+select|0`) can be allowed but not
/// denied.
fn check_command(allows: bool, target: &[u8], lookup: LookupFn) -> RuleResult {
    if let Some(bar) = target.iter().rposition(|&byte| byte == b'|').filter(|_| allows) {
        let has_subcommands = lookup(&target[..bar]).ok_or(UNKNOWN_NAME_ERROR)?;
        if target[..bar].contains(&b'|') {
            return Err("Allowing first-arg of a subcommand is not supported");
        }
        if bar + 1 == target.len() {
            return Err(SYNTAX_ERROR);
        }
        if !has_subcommands {
            return Ok(());
        }
    }
    lookup(target).map(drop).ok_or(UNKNOWN_NAME_ERROR)
}

fn split_once(bytes: &[u8], separator: u8) -> Option<(&[u8], &[u8])> {
    let at = bytes.iter().position(|&byte| byte == separator)?;
    Some((&bytes[..at], &bytes[at + 1..]))
}

pub(crate) fn has_spaces(bytes: &[u8]) -> bool {
    bytes.iter().any(|byte| matches!(byte, 0 | b'\t'..=b'\r' | b' '))
}
