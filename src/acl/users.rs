//! The cluster's table of users and settings, its bytes (`schema/users.md`), and edits to it.

use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

use sunstar_base::call::{arguments_of, call_of};
use sunstar_base::limits::USER_TABLE_MAX;
use sunstar_base::settings::{self, ClusterSettings};

use crate::password::Digest;
use crate::selector::{LookupFn, has_spaces};
use crate::user::{DEFAULT_USER, User};

/// The setting that says whether new users and selectors begin with all channels.
pub const PUBSUB_DEFAULT_SETTING: &str = "acl-pubsub-default";

/// The format tag of a table without settings, which releases before cluster version 5 can read too.
const LEGACY_FORMAT: &[u8] = b"1";
/// The maximum length of a user name, which has to fit a native client's handshake.
pub(crate) const USER_NAME_MAX: usize = 1_024;
/// The maximum number of rules per user, because checking a command may scan them all.
const RULES_MAX: usize = 4_096;

/// One version of the cluster's table of users and settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Users {
    /// The table's version; 0 until it is first stored.
    pub(crate) version: u64,
    /// Whether the cluster has stored users, not only settings. Until it has, each node uses its own initial password.
    pub(crate) is_stored: bool,
    /// The secret with which nodes authenticate when they forward commands. It is random once users are stored.
    pub(crate) node_secret: Digest,
    /// The random key that every member has from cluster version 10 on. It is the `node_secret` of stored users.
    pub(crate) cluster_key: Option<Digest>,
    /// Whether the default user has this node's password only here, and none in the stored table.
    pub(crate) has_unstored_password: bool,
    /// The users by name, always including the default user.
    by_name: BTreeMap<Vec<u8>, Rc<User>>,
    settings: ClusterSettings,
}

/// A change to the cluster's table of ACL users and settings.
#[derive(Clone)]
pub enum Edit {
    /// `ACL SETUSER`, with a name and rules.
    Set(Vec<u8>, Vec<Vec<u8>>),
    /// `ACL DELUSER`, with names.
    DeleteUsers(Vec<Vec<u8>>),
    /// `CONFIG SET`, with the settings that it names.
    ConfigSet(ClusterSettings),
    /// `CONFIG SET requirepass ""`, plus the other settings in that command. Unlike `Set`, it makes the cluster store
    /// its user table only if there was a password to remove.
    ClearRequirepass(ClusterSettings),
    /// The settings of a backup, and the name and rules of each of its users. All are stored, or none.
    Restore(ClusterSettings, Vec<(Vec<u8>, Vec<Vec<u8>>)>),
    /// Gives the table the cluster's key, which needs cluster version 10.
    StoreKey,
}

impl Users {
    /// Returns the table that applies until one is stored: an unrestricted default user, with this password if any.
    pub fn initial(password: Option<Digest>) -> Self {
        let node_secret = password.unwrap_or(Digest([0; 32])).derive(b"node");
        let user = User::unrestricted(DEFAULT_USER, 0, password);
        let (by_name, settings) =
            ([(user.name.clone(), Rc::new(user))].into(), ClusterSettings::default());
        Self {
            version: 0,
            is_stored: false,
            node_secret,
            cluster_key: None,
            has_unstored_password: password.is_some(),
            by_name,
            settings,
        }
    }

    /// Applies this node's initial password, unless users are stored.
    pub(crate) fn with_initial_password(self, password: Option<Digest>) -> Self {
        if self.is_stored {
            return self;
        }
        let Self { version, settings, cluster_key, .. } = self;
        Self { version, cluster_key, settings, ..Self::initial(password) }
    }

    /// Gives `password` to the default user, if that lets anybody in.
    pub(crate) fn close_default_user(&mut self, password: Digest) {
        let user = self.by_name.get_mut(DEFAULT_USER).expect("it cannot be removed");
        if user.accepts_password(None) {
            let rule = [b"#", &password.to_hex()[..]].concat();
            Rc::make_mut(user).apply(&[rule], None).expect("a valid rule");
            self.has_unstored_password = true;
        }
    }

    /// Decodes a table; `None` if it is malformed. A table without users gets a default user without a password.
    pub fn decode(version: u64, bytes: &[u8]) -> Option<Self> {
        let items = arguments_of(bytes)?;
        let (settings, rest) = match items[..] {
            [LEGACY_FORMAT, ref rest @ ..] if !rest.is_empty() => {
                (ClusterSettings::default(), rest)
            }
            [settings::KEYED_FORMAT, [], ref rest @ ..] => (ClusterSettings::default(), rest),
            [settings::FORMAT | settings::KEYED_FORMAT, settings, ref rest @ ..] => {
                (ClusterSettings::decode(settings)?, rest)
            }
            _ => return None,
        };
        let (is_keyed, initial) = (items[0] == settings::KEYED_FORMAT, Self::initial(None));
        let &[key, ref records @ ..] = rest else {
            return (!is_keyed).then_some(Self { version, settings, ..initial });
        };
        let node_secret = Digest(key.try_into().ok()?);
        let table =
            Self { version, settings, cluster_key: is_keyed.then_some(node_secret), ..initial };
        if is_keyed && records.is_empty() {
            return Some(table);
        }
        let mut users = BTreeMap::new();
        for record in records {
            let [name, created, ref rules @ ..] = arguments_of(record)?[..] else { return None };
            let mut user = User::new(name, u64::from_le_bytes(created.try_into().ok()?));
            user.apply(rules, None).ok()?;
            users.insert(name.to_vec(), Rc::new(user));
        }
        let table = Self { is_stored: true, node_secret, by_name: users, ..table };
        table.by_name.contains_key(DEFAULT_USER).then_some(table)
    }

    /// Reuses the `Rc`s of unchanged users from `earlier`, so that pointer equality shows that they are unchanged.
    pub(crate) fn reuse_unchanged(&mut self, earlier: &Self) {
        for (name, user) in &mut self.by_name {
            if let Some(same) = earlier.get(name).filter(|it| *it == user) {
                *user = same.clone();
            }
        }
    }

    fn encode(&self) -> Vec<u8> {
        let records = self.iter().map(|user| {
            let header = [user.name.clone(), user.created_version.to_le_bytes().to_vec()];
            call_of(header.into_iter().chain(user.to_rules()))
        });
        let head = match self.cluster_key {
            Some(_) => vec![settings::KEYED_FORMAT.to_vec(), self.settings.encode()],
            None if self.settings.is_empty() => vec![LEGACY_FORMAT.to_vec()],
            None => vec![settings::FORMAT.to_vec(), self.settings.encode()],
        };
        let key = self.random_key().map(|it| it.0.to_vec());
        call_of(head.into_iter().chain(key).chain(records.filter(|_| self.is_stored)))
    }

    /// The key that only members know, if the table has one.
    pub(crate) fn random_key(&self) -> Option<Digest> {
        self.cluster_key.or(self.is_stored.then_some(self.node_secret))
    }

    /// Whether the table was stored at cluster version 10 or later.
    pub const fn has_cluster_key(&self) -> bool {
        self.cluster_key.is_some()
    }

    /// Whether the cluster has stored users, and not just settings.
    pub const fn is_stored(&self) -> bool {
        self.is_stored
    }

    /// The cluster's settings.
    pub const fn settings(&self) -> &ClusterSettings {
        &self.settings
    }

    /// Returns the table's version, which increases with each edit.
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

    /// Whether anybody who connects may administer the cluster, and so add a node.
    pub fn is_open(&self) -> bool {
        self.default_user().accepts_password(None) && self.default_user().may_administer()
    }

    /// All users, by name.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &User> {
        self.by_name.values().map(|user| &**user)
    }

    /// Applies an edit, and returns the encoded next version and the number of deleted users. `random` becomes the
    /// cluster's key if the table needs one and has none.
    ///
    /// # Errors
    /// Redis' error message if the edit is invalid.
    pub fn apply(
        &self,
        edit: &Edit,
        lookup: LookupFn,
        random: [u8; 32],
    ) -> Result<(Vec<u8>, usize), String> {
        let mut next =
            Self { version: self.version + 1, has_unstored_password: false, ..self.clone() };
        let key = self.random_key().unwrap_or(Digest(random));
        let changes_users = match edit {
            Edit::Set(..) | Edit::DeleteUsers(_) => true,
            Edit::ConfigSet(_) | Edit::StoreKey => false,
            Edit::Restore(_, users) => !users.is_empty(),
            Edit::ClearRequirepass(_) => !self.default_user().needs_no_password(),
        };
        if !self.is_stored && changes_users {
            (next.is_stored, next.node_secret) = (true, key);
        }
        let deleted = match edit {
            Edit::Set(name, rules) => next.upsert(name, rules, lookup).map(|()| 0)?,
            Edit::DeleteUsers(names) if names.iter().any(|name| name == DEFAULT_USER) => {
                return Err("ERR The 'default' user cannot be removed".to_owned());
            }
            Edit::DeleteUsers(names) => {
                names.iter().filter_map(|name| next.by_name.remove(name)).count()
            }
            Edit::ConfigSet(changes) | Edit::ClearRequirepass(changes) => {
                changes.iter().for_each(|(name, value)| next.settings.set(name, value));
                if changes_users {
                    next.upsert(DEFAULT_USER, &[b"nopass".to_vec()], lookup)?;
                }
                0
            }
            Edit::Restore(settings, users) => {
                settings.iter().for_each(|(name, value)| next.settings.set(name, value));
                users.iter().try_for_each(|(name, rules)| next.upsert(name, rules, lookup))?;
                0
            }
            Edit::StoreKey => {
                next.cluster_key = Some(key);
                0
            }
        };
        // A table with no users and no settings cannot be encoded, so add `save ""`, which changes nothing.
        if next.random_key().is_none() && next.settings.is_empty() {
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
            Some(next.with_initial_password(None)),
            "does not read back"
        );
        Ok((bytes, deleted))
    }

    fn upsert(&mut self, name: &[u8], rules: &[Vec<u8>], lookup: LookupFn) -> Result<(), String> {
        if has_spaces(name) {
            return Err("ERR Usernames can't contain spaces or null characters".to_owned());
        }
        if name.len() > USER_NAME_MAX {
            return Err(format!("ERR Usernames can't be longer than {USER_NAME_MAX} bytes"));
        }
        check_rule_count(rules)?;
        let mut user =
            self.get(name).map_or_else(|| User::new(name, self.version), |old| User::clone(old));
        let mut rules = join_selectors(rules)?;
        if self.settings.get(PUBSUB_DEFAULT_SETTING) == Some("allchannels") {
            rules = add_allchannels_rules(rules, self.get(name).is_none());
        }
        user.apply(&rules, Some(lookup)).map_err(|(rule, cause)| {
            let rule = String::from_utf8_lossy(rule);
            format!("ERR Error in ACL SETUSER modifier '{rule}': {cause}")
        })?;
        check_rule_count(&user.to_rules())?;
        self.by_name.insert(name.to_vec(), Rc::new(user));
        Ok(())
    }
}

fn check_rule_count(rules: &[Vec<u8>]) -> Result<(), String> {
    if rules.iter().flat_map(|rule| rule.split(u8::is_ascii_whitespace)).count() > RULES_MAX {
        return Err(format!(
            "ERR A user may have {RULES_MAX} rules: use wider patterns, or several users"
        ));
    }
    Ok(())
}

/// Adds `allchannels` at the start of each ACL selector, so stored rules do not depend on `acl-pubsub-default`.
fn add_allchannels_rules(rules: Vec<Vec<u8>>, is_new_user: bool) -> Vec<Vec<u8>> {
    const ALL_CHANNELS: &[u8] = b"allchannels";
    let mut all = Vec::from_iter(is_new_user.then(|| ALL_CHANNELS.to_vec()));
    for rule in rules {
        match rule.strip_prefix(b"(") {
            Some(rest) => all.push([b"(", ALL_CHANNELS, b" ", rest].concat()),
            None if rule.eq_ignore_ascii_case(b"reset") => {
                all.extend([rule, ALL_CHANNELS.to_vec()]);
            }
            None => all.push(rule),
        }
    }
    all
}

/// Joins selectors that were given as several arguments, such as `(+get` and `~key)`.
fn join_selectors(arguments: &[Vec<u8>]) -> Result<Vec<Vec<u8>>, String> {
    let (mut rules, mut rest) = (Vec::new(), arguments);
    while let Some(first) = rest.first() {
        let is_selector = first.starts_with(b"(");
        let last = rest.iter().position(|it| !is_selector || it.ends_with(b")"));
        let last = last.ok_or_else(|| {
            let first = String::from_utf8_lossy(first);
            format!("ERR Unmatched parenthesis in acl selector starting at '{first}'.")
        })?;
        rules.push(rest[..=last].join(&b' '));
        rest = &rest[last + 1..];
    }
    Ok(rules)
}

impl Edit {
    /// Formats the edit for the audit log. Use it only for valid edits, because an invalid rule may be a mistyped password.
    pub(crate) fn redacted_text(&self) -> String {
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
                // If the name was forgotten, a password stands in its place.
                let words: String = [name].into_iter().chain(rules).map(shown).collect();
                format!("acl setuser{words}")
            }
            Self::DeleteUsers(names) => format!("acl deluser {}", names.join(&b' ').escape_ascii()),
            Self::ConfigSet(changes) => config_set("config set", changes),
            Self::ClearRequirepass(changes) => config_set("config set requirepass \"\"", changes),
            Self::Restore(settings, users) => {
                let add = |text, (name, rules): &(Vec<u8>, Vec<Vec<u8>>)| {
                    format!("{text}; {}", Self::Set(name.clone(), rules.clone()).redacted_text())
                };
                users.iter().fold(config_set("restore: config set", settings), add)
            }
            Self::StoreKey => "store the cluster's key".to_owned(),
        }
    }

    /// Returns "settings" or "users", for error messages.
    pub(crate) const fn subject_noun(&self) -> &'static str {
        if matches!(self, Self::ConfigSet(_) | Self::ClearRequirepass(_)) {
            "settings"
        } else {
            "users"
        }
    }
}

impl fmt::Debug for Edit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Set(..) => "acl setuser",
            Self::DeleteUsers(_) => "acl deluser",
            Self::ConfigSet(_) | Self::ClearRequirepass(_) => "config set",
            Self::Restore(..) => "restore",
            Self::StoreKey => "store key",
        })
    }
}
