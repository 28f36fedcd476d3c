//! One user: passwords and selectors, and the rules that change them.

use crate::password::Digest;
use crate::selector::{Catalogue, Channel, Demand, Denial, KeyAccess, SYNTAX, Selector};

/// The user of a connection that names none.
pub const DEFAULT_USER: &[u8] = b"default";

/// One user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    pub(crate) name: Vec<u8>,
    /// The version of the table that created it. A user that is deleted and created again is another user.
    pub(crate) created: u64,
    is_enabled: bool,
    /// Any password is accepted.
    nopass: bool,
    /// Only reported: payloads of `RESTORE` are always checked.
    sanitizes: bool,
    passwords: Vec<Digest>,
    /// The root selector, then the others.
    selectors: Vec<Selector>,
}

const BAD_HASH: &str = "The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters";

impl User {
    /// A disabled user without rights.
    pub(crate) fn new(name: &[u8], created: u64) -> Self {
        let (passwords, selectors) = (Vec::new(), vec![Selector::default()]);
        Self {
            name: name.to_vec(),
            created,
            is_enabled: false,
            nopass: false,
            sanitizes: true,
            passwords,
            selectors,
        }
    }

    /// An enabled user with all rights.
    pub(crate) fn unrestricted(name: &[u8], created: u64, password: Option<Digest>) -> Self {
        let mut user = Self::new(name, created);
        for rule in ["on", "nopass", "~*", "&*", "+@all"] {
            user.apply(rule.as_bytes(), None).expect("a valid rule");
        }
        if let Some(password) = password {
            user.add_password(password);
        }
        user
    }

    /// Its name.
    pub fn name(&self) -> &[u8] {
        &self.name
    }

    /// Checks that one selector permits the command and all its keys.
    ///
    /// # Errors
    /// The denial of the selector that came nearest.
    pub fn check<'a>(
        &self,
        demand: Demand<'_>,
        keys: &(impl Iterator<Item = (&'a [u8], KeyAccess)> + Clone),
    ) -> Result<(), Denial<'a>> {
        let mut nearest = Denial::Command;
        for selector in &self.selectors {
            let Err(denial) = selector.check(demand, keys.clone()) else { return Ok(()) };
            nearest = nearest.max(denial);
        }
        Err(nearest)
    }

    /// Checks that one selector permits the command and all its channels.
    ///
    /// # Errors
    /// The denial of the selector that came nearest.
    pub fn check_channels<'a>(
        &self,
        demand: Demand<'_>,
        channels: &(impl Iterator<Item = Channel<'a>> + Clone),
    ) -> Result<(), Denial<'a>> {
        let mut nearest = Denial::Command;
        for selector in self.selectors.iter().filter(|selector| selector.permits(demand)) {
            let denied = channels.clone().enumerate().find(|&(_, it)| !selector.grants_channel(it));
            let Some((position, channel)) = denied else { return Ok(()) };
            nearest = nearest.max(Denial::Channel(position, channel.name));
        }
        Err(nearest)
    }

    /// Whether an existing subscription may go on.
    pub fn may_hear(&self, channel: Channel<'_>) -> bool {
        self.selectors.iter().any(|selector| selector.grants_channel(channel))
    }

    /// Whether one selector permits the command and, if asked, this access to every key.
    pub fn permits(&self, demand: Demand<'_>, all_keys: Option<KeyAccess>) -> bool {
        self.selectors.iter().any(|selector| {
            selector.permits(demand)
                && all_keys.is_none_or(|access| selector.grants(access, |it| it == b"*"))
        })
    }

    /// Whether it has all commands, keys and channels.
    pub fn has_all_rights(&self) -> bool {
        self.selectors.iter().any(|it| it.permits_everything() && it.grants_all_channels())
    }

    /// Whether it has all commands and keys.
    pub(crate) fn is_unrestricted(&self) -> bool {
        self.selectors.iter().any(Selector::permits_everything)
    }

    /// Whether it has the flag `nopass`.
    pub const fn needs_no_password(&self) -> bool {
        self.nopass
    }

    /// Compares with every password, so that the time does not tell which one matched.
    pub(crate) fn accepts(&self, proof: Option<Digest>) -> bool {
        let matches = self.passwords.iter().filter(|&&own| Some(own) == proof).count();
        self.is_enabled && (self.nopass || matches > 0)
    }

    /// Its flags, as `ACL GETUSER` lists them.
    pub fn flags(&self) -> Vec<&'static str> {
        let state = if self.is_enabled { "on" } else { "off" };
        let payload = if self.sanitizes { "sanitize-payload" } else { "skip-sanitize-payload" };
        [state].into_iter().chain(self.nopass.then_some("nopass")).chain([payload]).collect()
    }

    /// The digests of its passwords.
    pub fn passwords(&self) -> &[Digest] {
        &self.passwords
    }

    /// Its root selector and the others.
    pub fn selectors(&self) -> (&Selector, &[Selector]) {
        self.selectors.split_first().expect("the root is never removed")
    }

    /// Its line in `ACL LIST`.
    pub fn line(&self) -> Vec<u8> {
        [b"user", &self.name[..], &self.rules().join(&b' ')].join(&b' ')
    }

    /// The rules that make this user of a new one.
    pub(crate) fn rules(&self) -> Vec<Vec<u8>> {
        let flags = self.flags().into_iter().map(Vec::from);
        let passwords = self.passwords.iter().map(|digest| [b"#", &digest.to_hex()[..]].concat());
        let (root, others) = self.selectors();
        let others =
            others.iter().map(|other| [b"(", &other.rules().join(&b' ')[..], b")"].concat());
        flags.chain(passwords).chain(root.rules()).chain(others).collect()
    }

    /// Applies one rule; a selector in parentheses is one.
    pub(crate) fn apply(
        &mut self,
        rule: &[u8],
        catalogue: Option<Catalogue>,
    ) -> Result<(), &'static str> {
        let hash = || Digest::from_hex(&rule[1..]).ok_or(BAD_HASH);
        match &rule.to_ascii_lowercase()[..] {
            [] => {}
            b"on" => self.is_enabled = true,
            b"off" => self.is_enabled = false,
            b"sanitize-payload" => self.sanitizes = true,
            b"skip-sanitize-payload" => self.sanitizes = false,
            b"nopass" => (self.nopass, self.passwords) = (true, Vec::new()),
            b"resetpass" => (self.nopass, self.passwords) = (false, Vec::new()),
            b"clearselectors" => self.selectors.truncate(1),
            b"reset" => *self = Self::new(&self.name, self.created),
            [b'>', ..] => self.add_password(Digest::of(&rule[1..])),
            [b'#', ..] => self.add_password(hash()?),
            [b'<', ..] => self.remove_password(Digest::of(&rule[1..]))?,
            [b'!', ..] => self.remove_password(hash()?)?,
            [b'(', .., b')'] => {
                self.selectors.push(selector_of(&rule[1..rule.len() - 1], catalogue)?);
            }
            [b'(', ..] => return Err(SYNTAX),
            _ => self.selectors[0].apply(rule, catalogue)?,
        }
        Ok(())
    }

    fn add_password(&mut self, password: Digest) {
        self.nopass = false;
        if !self.passwords.contains(&password) {
            self.passwords.push(password);
        }
    }

    fn remove_password(&mut self, password: Digest) -> Result<(), &'static str> {
        let found = self.passwords.iter().position(|&own| own == password);
        self.passwords.remove(
            found.ok_or("The password you are trying to remove from the user does not exist")?,
        );
        Ok(())
    }
}

fn selector_of(rules: &[u8], catalogue: Option<Catalogue>) -> Result<Selector, &'static str> {
    let mut selector = Selector::default();
    for rule in rules.split(u8::is_ascii_whitespace).filter(|rule| !rule.is_empty()) {
        selector.apply(rule, catalogue)?;
    }
    Ok(selector)
}
