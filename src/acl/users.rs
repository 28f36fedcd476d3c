//! The cluster's table of users and settings, its bytes (`schema/users.md`), and edits to it.

use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

use sunstar_base::call::{arguments_of, call_of};
use sunstar_base::limits::USER_TABLE_MAX;
use sunstar_base::settings::{self, ClusterSettings};

use crate::password::Digest;
use crate::selector::{Catalogue, has_spaces};
use crate::user::{DEFAULT_USER, User};

/// The setting that says whether new users and selectors begin with all channels.
pub const PUBSUB_DEFAULT: &str = "acl-pubsub-default";

/// That of a table without settings, which programs before cluster version 5 read too.
const PLAIN_FORMAT: &[u8] = b"1";
/// Bytes of a name, at most: it has to fit a native client's handshake.
pub(crate) const NAME_MAX: usize = 1_024;
/// Rules of one user, at most. Checking a command may look at each.
const RULES_MAX: usize = 4_096;

/// One version of the table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Users {
    /// 0 until the table is first stored.
    pub(crate) version: u64,
    /// Whether the table has users. Until then each node goes by its own first password, also if settings are stored.
    pub(crate) is_stored: bool,
    /// What a node presents when it forwards commands that it has checked. Random once users are stored.
    pub(crate) node_key: Digest,
    /// Always includes the default user.
    by_name: BTreeMap<Vec<u8>, Rc<User>>,
    settings: ClusterSettings,
}

/// A change to the table.
#[derive(Clone)]
pub enum Edit {
    /// `ACL SETUSER`, with a name and rules.
    Set(Vec<u8>, Vec<Vec<u8>>),
    /// `ACL DELUSER`, with names.
    Delete(Vec<Vec<u8>>),
    /// `CONFIG SET`, with the settings that it names.
    Configure(ClusterSettings),
    /// `CONFIG SET requirepass ""`, with further settings. Unlike `Set`, it stores no users unless it removes a password.
    Unlock(ClusterSettings),
}

impl Users {
    /// What holds until a table is stored: the default user may do everything, with this password if there is one.
    pub fn first(password: Option<Digest>) -> Self {
        let node_key = password.unwrap_or(Digest([0; 32])).derive(b"node");
        let user = User::unrestricted(DEFAULT_USER, 0, password);
        let (by_name, settings) =
            ([(user.name.clone(), Rc::new(user))].into(), ClusterSettings::default());
        Self { version: 0, is_stored: false, node_key, by_name, settings }
    }

    /// The same table on a node with another first password.
    pub(crate) fn with_first_password(self, password: Option<Digest>) -> Self {
        if self.is_stored {
            return self;
        }
        Self { version: self.version, settings: self.settings, ..Self::first(password) }
    }

    /// Reads a table, unless the bytes are none. One without users has those of a node without a password.
    pub fn decode(version: u64, bytes: &[u8]) -> Option<Self> {
        let items = arguments_of(bytes)?;
        let (settings, rest) = match items[..] {
            [PLAIN_FORMAT, ref rest @ ..] if !rest.is_empty() => (ClusterSettings::default(), rest),
            [settings::FORMAT, settings, ref rest @ ..] => {
                (ClusterSettings::decode(settings)?, rest)
            }
            _ => return None,
        };
        let &[key, ref records @ ..] = rest else {
            return Some(Self { version, settings, ..Self::first(None) });
        };
        let mut users = BTreeMap::new();
        for record in records {
            let [name, created, ref rules @ ..] = arguments_of(record)?[..] else { return None };
            let mut user = User::new(name, u64::from_le_bytes(created.try_into().ok()?));
            user.apply(rules, None).ok()?;
            users.insert(name.to_vec(), Rc::new(user));
        }
        let node_key = Digest(key.try_into().ok()?);
        users.contains_key(DEFAULT_USER).then_some(Self {
            version,
            is_stored: true,
            node_key,
            by_name: users,
            settings,
        })
    }

    /// Takes over from `earlier` the users that have not changed, so that their addresses tell that they have not.
    pub(crate) fn share_unchanged(&mut self, earlier: &Self) {
        for (name, user) in &mut self.by_name {
            if let Some(same) = earlier.get(name).filter(|it| *it == user) {
                *user = same.clone();
            }
        }
    }

    fn encode(&self) -> Vec<u8> {
        let records = self.iter().map(|user| {
            call_of(
                [user.name.clone(), user.created.to_le_bytes().to_vec()]
                    .into_iter()
                    .chain(user.rules()),
            )
        });
        let head = if self.settings.is_empty() {
            vec![PLAIN_FORMAT.to_vec()]
        } else {
            vec![settings::FORMAT.to_vec(), self.settings.encode()]
        };
        let users = [self.node_key.0.to_vec()].into_iter().chain(records);
        call_of(head.into_iter().chain(users.filter(|_| self.is_stored)))
    }

    /// Whether it has users of its own, and not just settings.
    pub const fn is_stored(&self) -> bool {
        self.is_stored
    }

    /// The cluster's settings.
    pub const fn settings(&self) -> &ClusterSettings {
        &self.settings
    }

    /// Rises with each edit.
    pub const fn version(&self) -> u64 {
        self.version
    }

    /// The user called `name`.
    pub fn get(&self, name: &[u8]) -> Option<&Rc<User>> {
        self.by_name.get(name)
    }

    /// The user of connections that name none.
    pub fn default_user(&self) -> &User {
        &self.by_name[DEFAULT_USER]
    }

    /// All users, by name.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &User> {
        self.by_name.values().map(|user| &**user)
    }

    /// The bytes of the next version, and how many users it deletes. `random` becomes the node key of the first users.
    ///
    /// # Errors
    /// What Redis answers to such an edit.
    pub fn edited(
        &self,
        edit: &Edit,
        catalogue: Catalogue,
        random: [u8; 32],
    ) -> Result<(Vec<u8>, usize), String> {
        let mut next = Self { version: self.version + 1, ..self.clone() };
        let changes_users = match edit {
            Edit::Set(..) | Edit::Delete(_) => true,
            Edit::Configure(_) => false,
            Edit::Unlock(_) => !self.default_user().needs_no_password(),
        };
        if !self.is_stored && changes_users {
            (next.is_stored, next.node_key) = (true, Digest(random));
        }
        let deleted = match edit {
            Edit::Set(name, rules) => next.set(name, rules, catalogue).map(|()| 0)?,
            Edit::Delete(names) if names.iter().any(|name| name == DEFAULT_USER) => {
                return Err("ERR The 'default' user cannot be removed".to_owned());
            }
            Edit::Delete(names) => {
                names.iter().filter_map(|name| next.by_name.remove(name)).count()
            }
            Edit::Configure(changes) | Edit::Unlock(changes) => {
                changes.iter().for_each(|(name, value)| next.settings.set(name, value));
                if changes_users {
                    next.set(DEFAULT_USER, &[b"nopass".to_vec()], catalogue)?;
                }
                0
            }
        };
        // The format has no empty table. This setting is without effect, and has its default.
        if !next.is_stored && next.settings.is_empty() {
            next.settings.set("save", "");
        }
        let bytes = next.encode();
        if bytes.len() > USER_TABLE_MAX {
            return Err(format!(
                "ERR All users together may take {USER_TABLE_MAX} bytes: delete some first"
            ));
        }
        debug_assert_eq!(
            Self::decode(next.version, &bytes),
            Some(next.with_first_password(None)),
            "does not read back"
        );
        Ok((bytes, deleted))
    }

    fn set(&mut self, name: &[u8], rules: &[Vec<u8>], catalogue: Catalogue) -> Result<(), String> {
        if has_spaces(name) {
            return Err("ERR Usernames can't contain spaces or null characters".to_owned());
        }
        if name.len() > NAME_MAX {
            return Err(format!("ERR Usernames can't be longer than {NAME_MAX} bytes"));
        }
        check_count(rules)?;
        let mut user =
            self.get(name).map_or_else(|| User::new(name, self.version), |old| User::clone(old));
        let mut rules = join_selectors(rules)?;
        if self.settings.get(PUBSUB_DEFAULT) == Some("allchannels") {
            rules = with_all_channels(rules, self.get(name).is_none());
        }
        user.apply(&rules, Some(catalogue)).map_err(|(rule, cause)| {
            format!(
                "ERR Error in ACL SETUSER modifier '{}': {cause}",
                String::from_utf8_lossy(rule)
            )
        })?;
        check_count(&user.rules())?;
        self.by_name.insert(name.to_vec(), Rc::new(user));
        Ok(())
    }
}

fn check_count(rules: &[Vec<u8>]) -> Result<(), String> {
    if rules.iter().flat_map(|rule| rule.split(u8::is_ascii_whitespace)).count() > RULES_MAX {
        return Err(format!(
            "ERR A user may have {RULES_MAX} rules: use wider patterns, or several users"
        ));
    }
    Ok(())
}

/// Adds `allchannels` wherever a selector begins. Stored rules name their channels, so they never depend on the setting.
fn with_all_channels(rules: Vec<Vec<u8>>, is_new_user: bool) -> Vec<Vec<u8>> {
    const ALL: &[u8] = b"allchannels";
    let mut all = Vec::from_iter(is_new_user.then(|| ALL.to_vec()));
    for rule in rules {
        match rule.strip_prefix(b"(") {
            Some(rest) => all.push([b"(", ALL, b" ", rest].concat()),
            None if rule.eq_ignore_ascii_case(b"reset") => all.extend([rule, ALL.to_vec()]),
            None => all.push(rule),
        }
    }
    all
}

/// A selector may be typed as several arguments: `(+get`, `~key)`.
fn join_selectors(arguments: &[Vec<u8>]) -> Result<Vec<Vec<u8>>, String> {
    let (mut rules, mut rest) = (Vec::new(), arguments);
    while let Some(first) = rest.first() {
        let last = if first.starts_with(b"(") {
            rest.iter().position(|it| it.ends_with(b")"))
        } else {
            Some(0)
        };
        let last = last.ok_or_else(|| {
            format!(
                "ERR Unmatched parenthesis in acl selector starting at '{}'.",
                String::from_utf8_lossy(first)
            )
        })?;
        rules.push(rest[..=last].join(&b' '));
        rest = &rest[last + 1..];
    }
    Ok(rules)
}

impl Edit {
    /// The command for the audit log. Only for an edit that was valid: a rule that is none may be a mistyped password.
    pub(crate) fn without_passwords(&self) -> String {
        let shown = |rule: &Vec<u8>| match rule.first() {
            Some(&sign @ (b'>' | b'<' | b'#' | b'!')) => format!(" {}(redacted)", char::from(sign)),
            _ => format!(" {}", rule.escape_ascii()),
        };
        let config_set = |start: &str, changes: &ClusterSettings| {
            let add = |text, (name, value): (&str, &str)| format!("{text} {name} {value:?}");
            changes.iter().fold(start.to_owned(), add)
        };
        match self {
            Self::Set(name, rules) => {
                format!(
                    "acl setuser {}{}",
                    name.escape_ascii(),
                    rules.iter().map(shown).collect::<String>()
                )
            }
            Self::Delete(names) => format!("acl deluser {}", names.join(&b' ').escape_ascii()),
            Self::Configure(changes) => config_set("config set", changes),
            Self::Unlock(changes) => config_set("config set requirepass \"\"", changes),
        }
    }

    /// What it changes, for people.
    pub(crate) const fn subject(&self) -> &'static str {
        if matches!(self, Self::Configure(_) | Self::Unlock(_)) { "settings" } else { "users" }
    }
}

impl fmt::Debug for Edit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Set(..) => "acl setuser",
            Self::Delete(_) => "acl deluser",
            Self::Configure(_) | Self::Unlock(_) => "config set",
        })
    }
}
