//! A selector: a set of commands, together with the keys and channels that they may touch.

use sunstar_base::glob;

use crate::category::Categories;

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

/// What a command does to a key, or what a pattern permits. `EXISTS` neither reads nor writes, so any pattern will do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyAccess {
    /// Returns or copies the value.
    pub read: bool,
    /// Changes or removes it.
    pub write: bool,
}

/// Why a command is not permitted. A later variant, or a later key, is nearer to success.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Denial<'a> {
    /// The command itself.
    Command,
    /// A key, after so many that are permitted.
    Key(usize, &'a [u8]),
    /// A channel, likewise.
    Channel(usize, &'a [u8]),
}

/// A Pub/Sub channel, or a pattern of channels.
#[derive(Clone, Copy, Debug)]
pub struct Channel<'a> {
    /// As the client gave it.
    pub name: &'a [u8],
    /// A pattern is permitted only by a rule with the very same pattern.
    pub is_pattern: bool,
}

/// One selector. The default permits nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selector {
    /// The verdict if no rule matches.
    all_commands: bool,
    /// The last one that matches decides.
    commands: Vec<CommandRule>,
    all_keys: bool,
    keys: Vec<(Vec<u8>, KeyAccess)>,
    all_channels: bool,
    channels: Vec<Vec<u8>>,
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
    /// Administration that is no Redis command. It has the categories of `CONFIG SET`, and no rule can name it.
    pub fn administration() -> Self {
        Self {
            command: "",
            first_argument: None,
            categories: Categories::of(&["@admin", "@dangerous", "@slow"]),
        }
    }
}

impl KeyAccess {
    /// Reads only.
    pub const READ: Self = Self { read: true, write: false };
    /// Writes only.
    pub const WRITE: Self = Self { read: false, write: true };
    /// Both.
    pub const ALL: Self = Self { read: true, write: true };

    const fn covers(self, wanted: Self) -> bool {
        (self.read || !wanted.read) && (self.write || !wanted.write)
    }

    const fn and(self, other: Self) -> Self {
        Self { read: self.read || other.read, write: self.write || other.write }
    }
}

impl Selector {
    pub(crate) fn check<'a>(
        &self,
        demand: Demand<'_>,
        keys: impl Iterator<Item = (&'a [u8], KeyAccess)>,
    ) -> Result<(), Denial<'a>> {
        if !self.permits(demand) {
            return Err(Denial::Command);
        }
        let mut keys = keys.enumerate();
        let denied =
            keys.find(|&(_, (key, access))| !self.grants(access, |it| glob::matches(it, key)));
        denied.map_or(Ok(()), |(position, (key, _))| Err(Denial::Key(position, key)))
    }

    /// Whether it permits the command, on some keys at least.
    pub fn permits(&self, demand: Demand<'_>) -> bool {
        let last = self.commands.iter().rfind(|rule| rule.matches(demand));
        last.map_or(self.all_commands, |rule| rule.allows)
    }

    pub(crate) fn grants(&self, wanted: KeyAccess, fits: impl Fn(&[u8]) -> bool) -> bool {
        self.all_keys
            || self.keys.iter().any(|(pattern, access)| access.covers(wanted) && fits(pattern))
    }

    pub(crate) fn grants_channel(&self, Channel { name, is_pattern }: Channel<'_>) -> bool {
        let fits = |own: &Vec<u8>| if is_pattern { own == name } else { glob::matches(own, name) };
        self.all_channels || self.channels.iter().any(fits)
    }

    pub(crate) const fn grants_all_channels(&self) -> bool {
        self.all_channels
    }

    pub(crate) fn permits_everything(&self) -> bool {
        self.all_keys && self.all_commands && self.commands.iter().all(|rule| rule.allows)
    }

    /// Applies one rule. Without a catalogue any command name is accepted.
    pub(crate) fn apply(
        &mut self,
        rule: &[u8],
        catalogue: Option<Catalogue>,
    ) -> Result<(), &'static str> {
        match &rule.to_ascii_lowercase()[..] {
            b"allkeys" | b"~*" => (self.all_keys, self.keys) = (true, Vec::new()),
            b"resetkeys" => (self.all_keys, self.keys) = (false, Vec::new()),
            b"allchannels" | b"&*" => (self.all_channels, self.channels) = (true, Vec::new()),
            b"resetchannels" => (self.all_channels, self.channels) = (false, Vec::new()),
            b"allcommands" | b"+@all" => (self.all_commands, self.commands) = (true, Vec::new()),
            b"nocommands" | b"-@all" => (self.all_commands, self.commands) = (false, Vec::new()),
            [b'~' | b'%', ..] => self.add_keys(rule)?,
            [b'&', ..] => self.add_channels(&rule[1..])?,
            [sign @ (b'+' | b'-'), target @ ..] => {
                let rule = CommandRule::new(*sign == b'+', target, catalogue)?;
                self.commands.retain(|old| {
                    !matches!(old.target.strip_prefix(target), Some([] | [b'|', ..]))
                });
                self.commands.push(rule);
            }
            _ => return Err(SYNTAX),
        }
        Ok(())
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
        match self.keys.iter_mut().find(|(own, _)| own == pattern) {
            Some((_, granted)) => *granted = granted.and(access),
            None => self.keys.push((pattern.to_vec(), access)),
        }
        Ok(())
    }

    fn add_channels(&mut self, pattern: &[u8]) -> Result<(), &'static str> {
        if self.all_channels {
            return Err(AFTER_ALL_CHANNELS);
        }
        if has_spaces(pattern) {
            return Err(SYNTAX);
        }
        if !self.channels.iter().any(|own| own == pattern) {
            self.channels.push(pattern.to_vec());
        }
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
        let rules = self.channels.iter().map(|pattern| [b"&", &pattern[..]].concat());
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
