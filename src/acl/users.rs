//! The cluster's table of users, its bytes (`schema/users.md`), and edits to it.

use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

use sunstar_base::call::{arguments_of, call_of};
use sunstar_base::limits::USER_TABLE_MAX;

use crate::password::Digest;
use crate::selector::{Catalogue, has_spaces};
use crate::user::{DEFAULT_USER, User};

const FORMAT: &[u8] = b"1";
/// Bytes of a name, at most: it has to fit a native client's handshake.
pub(crate) const NAME_MAX: usize = 1_024;
/// Rules of one user, at most. Checking a command may look at each.
const RULES_MAX: usize = 4_096;

/// One version of the table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Users {
    /// 0 until the table is first stored.
    pub(crate) version: u64,
    /// What a node presents when it forwards commands that it has checked. Random from version 1 on.
    pub(crate) node_key: Digest,
    /// Always includes the default user.
    by_name: BTreeMap<Vec<u8>, Rc<User>>,
}

/// A change to the table.
#[derive(Clone)]
pub enum Edit {
    /// `ACL SETUSER`, with a name and rules.
    Set(Vec<u8>, Vec<Vec<u8>>),
    /// `ACL DELUSER`, with names.
    Delete(Vec<Vec<u8>>),
}

impl Users {
    /// What holds until a table is stored: the default user may do everything, with this password if there is one.
    pub fn first(password: Option<Digest>) -> Self {
        let node_key = password.unwrap_or(Digest([0; 32])).derive(b"node");
        let user = User::unrestricted(DEFAULT_USER, 0, password);
        Self { version: 0, node_key, by_name: [(user.name.clone(), Rc::new(user))].into() }
    }

    /// Reads a table, unless the bytes are none.
    pub fn decode(version: u64, bytes: &[u8]) -> Option<Self> {
        let [FORMAT, key, ref records @ ..] = arguments_of(bytes)?[..] else { return None };
        let mut users = BTreeMap::new();
        for record in records {
            let [name, created, ref rules @ ..] = arguments_of(record)?[..] else { return None };
            let mut user = User::new(name, u64::from_le_bytes(created.try_into().ok()?));
            user.apply(rules, None).ok()?;
            users.insert(name.to_vec(), Rc::new(user));
        }
        let node_key = Digest(key.try_into().ok()?);
        users.contains_key(DEFAULT_USER).then_some(Self { version, node_key, by_name: users })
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
        call_of([FORMAT.to_vec(), self.node_key.0.to_vec()].into_iter().chain(records))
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

    /// The bytes of the next version, and how many users it deletes. `random` becomes the node key of version 1.
    ///
    /// # Errors
    /// What Redis answers to such an edit.
    pub fn edited(
        &self,
        edit: &Edit,
        catalogue: Catalogue,
        random: [u8; 32],
    ) -> Result<(Vec<u8>, usize), String> {
        let node_key = if self.version == 0 { Digest(random) } else { self.node_key };
        let mut next = Self { version: self.version + 1, node_key, by_name: self.by_name.clone() };
        let deleted = match edit {
            Edit::Set(name, rules) => next.set(name, rules, catalogue).map(|()| 0)?,
            Edit::Delete(names) if names.iter().any(|name| name == DEFAULT_USER) => {
                return Err("ERR The 'default' user cannot be removed".to_owned());
            }
            Edit::Delete(names) => {
                names.iter().filter_map(|name| next.by_name.remove(name)).count()
            }
        };
        let bytes = next.encode();
        if bytes.len() > USER_TABLE_MAX {
            return Err(format!(
                "ERR All users together may take {USER_TABLE_MAX} bytes: delete some first"
            ));
        }
        debug_assert_eq!(Self::decode(next.version, &bytes), Some(next), "does not read back");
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
        user.apply(&join_selectors(rules)?, Some(catalogue)).map_err(|(rule, cause)| {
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
        match self {
            Self::Set(name, rules) => {
                format!(
                    "acl setuser {}{}",
                    name.escape_ascii(),
                    rules.iter().map(shown).collect::<String>()
                )
            }
            Self::Delete(names) => format!("acl deluser {}", names.join(&b' ').escape_ascii()),
        }
    }
}

impl fmt::Debug for Edit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if matches!(self, Self::Set(..)) { "acl setuser" } else { "acl deluser" })
    }
}
