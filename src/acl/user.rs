//! One user: passwords and selectors, and the rules that change them.

use sunstar_commands::rights::{self, Denial, KeyAccess, Need};

use crate::password::{Digest, Passwords};
use crate::selector::{CommandRequest, LookupFn, SYNTAX_ERROR, Selector};

/// The user of a connection that names none.
pub const DEFAULT_USER: &[u8] = b"default";

/// An ACL user, with its passwords and permissions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    pub(crate) name: Vec<u8>,
    /// The version of the table that created the user. A user that is deleted and recreated counts as a different user.
    pub(crate) created_version: u64,
    is_enabled: bool,
    /// Any password is accepted.
    nopass: bool,
    /// The `sanitize-payload` flag. It is only reported, because `RESTORE` payloads are always checked.
    sanitize_payload: bool,
    passwords: Vec<Digest>,
    /// The root selector, then the others.
    selectors: Vec<Selector>,
}

const NO_SUCH_PASSWORD: &str = "The password you are trying to remove from the user does not exist";
const BAD_PASSWORD_HASH: &str = "The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters";

impl User {
    /// Creates a disabled user without permissions.
    pub(crate) fn new(name: &[u8], created_version: u64) -> Self {
        Self {
            name: name.to_vec(),
            created_version,
            is_enabled: false,
            nopass: false,
            sanitize_payload: true,
            passwords: Vec::new(),
            selectors: vec![Selector::default()],
        }
    }

    pub(crate) fn unrestricted(name: &[u8], created: u64, password: Option<Digest>) -> Self {
        let mut user = Self::new(name, created);
        user.apply(&["on", "nopass", "~*", "&*", "+@all"], None).expect("valid rules");
        (user.nopass, user.passwords) = (password.is_none(), Vec::from_iter(password));
        user
    }

    /// Returns the user's name.
    pub fn name(&self) -> &[u8] {
        &self.name
    }

    /// Checks that one selector permits the command and all that it needs.
    ///
    /// # Errors
    /// The denial of the selector that came closest to permitting the command.
    pub fn authorize<'a>(
        &self,
        request: CommandRequest<'_>,
        needs: &(impl Iterator<Item = Need<'a>> + Clone),
    ) -> Result<(), Denial<'a>> {
        rights::check(self.selectors.iter().filter(|selector| selector.permits(request)), needs)
    }

    /// Whether the user may keep an existing subscription to this channel or pattern.
    pub fn permits_channel(&self, channel: Need<'_>) -> bool {
        rights::check(self.selectors.iter(), &[channel].into_iter()).is_ok()
    }

    /// Whether one selector permits the command and, if asked, this access to every key.
    pub fn permits(&self, request: CommandRequest<'_>, all_keys: Option<KeyAccess>) -> bool {
        self.selectors.iter().any(|selector| {
            selector.permits(request)
                && all_keys.is_none_or(|access| selector.grants_all_keys(access))
        })
    }

    /// Whether the user may use all commands, keys and channels.
    pub fn has_all_permissions(&self) -> bool {
        self.selectors.iter().any(|it| it.permits_everything() && it.grants_all_channels())
    }

    /// Whether the user can log in and change the cluster.
    pub(crate) fn may_administer(&self) -> bool {
        self.is_enabled && self.permits(CommandRequest::for_admin(), None)
    }

    /// Whether the user may use all commands and keys.
    pub(crate) fn is_unrestricted(&self) -> bool {
        self.selectors.iter().any(Selector::permits_everything)
    }

    /// Whether the user has the flag `nopass`.
    pub const fn needs_no_password(&self) -> bool {
        self.nopass
    }

    /// Whether the user can log in with this password. All passwords are compared, so that timing reveals nothing.
    pub(crate) fn accepts_password(&self, proof: Option<Digest>) -> bool {
        let matches = self.passwords.iter().filter(|&&own| Some(own) == proof).count();
        self.is_enabled && (self.nopass || matches > 0)
    }

    /// Returns the user's flags, as `ACL GETUSER` lists them.
    pub fn flags(&self) -> Vec<&'static str> {
        let state = if self.is_enabled { "on" } else { "off" };
        let payload =
            if self.sanitize_payload { "sanitize-payload" } else { "skip-sanitize-payload" };
        [state].into_iter().chain(self.nopass.then_some("nopass")).chain([payload]).collect()
    }

    /// Returns the digests of the user's passwords.
    pub fn passwords(&self) -> &[Digest] {
        &self.passwords
    }

    /// Returns the root selector and the additional selectors.
    pub fn selectors(&self) -> (&Selector, &[Selector]) {
        self.selectors.split_first().expect("the root is never removed")
    }

    /// Returns the user's line in `ACL LIST`.
    pub fn to_line(&self) -> Vec<u8> {
        [b"user", &self.name[..], &self.to_rules().join(&b' ')].join(&b' ')
    }

    pub(crate) fn to_rules(&self) -> Vec<Vec<u8>> {
        let flags = self.flags().into_iter().map(Vec::from);
        let passwords = self.passwords.iter().map(|digest| [b"#", &digest.to_hex()[..]].concat());
        let (root, others) = self.selectors();
        let others =
            others.iter().map(|other| [b"(", &other.to_rules().join(&b' ')[..], b")"].concat());
        flags.chain(passwords).chain(root.to_rules()).chain(others).collect()
    }

    /// Applies `ACL SETUSER` rules; a selector in parentheses is one rule. An error names the failing rule, and leaves
    /// the user partly changed, so the caller must discard it.
    pub(crate) fn apply<'a, R: AsRef<[u8]>>(
        &mut self,
        rules: &'a [R],
        lookup: Option<LookupFn>,
    ) -> Result<(), (&'a [u8], &'static str)> {
        let mut passwords = Passwords::from_list(&self.passwords);
        for rule in rules.iter().map(R::as_ref) {
            self.apply_rule(rule, &mut passwords, lookup).map_err(|cause| (rule, cause))?;
        }
        self.passwords = passwords.into_list();
        self.selectors[0].normalize();
        Ok(())
    }

    fn apply_rule(
        &mut self,
        rule: &[u8],
        passwords: &mut Passwords,
        lookup: Option<LookupFn>,
    ) -> Result<(), &'static str> {
        let digest = || match rule {
            [b'>' | b'<', password @ ..] => Ok(Digest::new(password)),
            _ => Digest::from_hex(&rule[1..]).ok_or(BAD_PASSWORD_HASH),
        };
        match &rule.to_ascii_lowercase()[..] {
            [] => {}
            b"on" => self.is_enabled = true,
            b"off" => self.is_enabled = false,
            b"sanitize-payload" => self.sanitize_payload = true,
            b"skip-sanitize-payload" => self.sanitize_payload = false,
            b"nopass" => (self.nopass, *passwords) = (true, Passwords::default()),
            b"resetpass" => (self.nopass, *passwords) = (false, Passwords::default()),
            b"clearselectors" => self.selectors.truncate(1),
            b"reset" => {
                (*self, *passwords) =
                    (Self::new(&self.name, self.created_version), Passwords::default());
            }
            [b'>' | b'#', ..] => {
                passwords.add(digest()?);
                self.nopass = false;
            }
            [b'<' | b'!', ..] => passwords.remove(digest()?).ok_or(NO_SUCH_PASSWORD)?,
            [b'(', .., b')'] => {
                self.selectors.push(parse_selector(&rule[1..rule.len() - 1], lookup)?);
            }
            [b'(', ..] => return Err(SYNTAX_ERROR),
            _ => self.selectors[0].apply(rule, lookup)?,
        }
        Ok(())
    }
}

fn parse_selector(rules: &[u8], lookup: Option<LookupFn>) -> Result<Selector, &'static str> {
    let mut selector = Selector::default();
    for rule in rules.split(u8::is_ascii_whitespace).filter(|rule| !rule.is_empty()) {
        selector.apply(rule, lookup)?;
    }
    selector.normalize();
    Ok(selector)
}
