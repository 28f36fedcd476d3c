//! One core's authority on who a connection is. The Redis, native and administration ports all ask it.

use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;

use sunstar_base::{Freshness, Time, UserTable};

use crate::log::Log;
use crate::password::Digest;
use crate::session_cipher::SessionCipher;
use crate::throttle::{Source, Throttle};
use crate::user::{DEFAULT_USER, User};
use crate::users::Users;

/// The name under which nodes forward commands. No user's name has a space.
const NODE_USER: &[u8] = b"sunstar node";

/// A node's own settings.
#[derive(Clone, Copy, Debug)]
pub struct Policy {
    /// While the default user needs no password, serve only the loopback interface.
    pub protected_mode: bool,
    /// The default user's password until a table is stored.
    pub first_password: Option<Digest>,
    /// Per address, user and core; at least 1.
    pub wrong_passwords_per_second: u64,
}

/// One core's users, wrong passwords and refusals.
#[derive(Debug)]
pub struct Guard {
    policy: Policy,
    users: Users,
    freshness: Freshness,
    throttle: Throttle,
    /// What was refused.
    pub log: Log,
}

/// Who a connection is. To be passed to [`Guard::renew`] whenever the guard changes.
#[derive(Clone, Debug)]
pub struct Login {
    user: Rc<User>,
    is_unrestricted: bool,
    /// The password that was presented.
    proof: Option<Digest>,
    /// It was checked against a table that may have been outdated, and is checked again.
    is_provisional: bool,
}

/// Why a connection is not let in. Each text begins with Redis' code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum LoginError {
    #[error("NOAUTH Authentication required.")]
    Missing,
    #[error("WRONGPASS invalid username-password pair or user is disabled.")]
    Wrong,
    #[error("TRYAGAIN too many wrong passwords from this address: wait a second")]
    Throttled,
    #[error(
        "LOADING this node does not have the newest users yet: ask another node, or this one later"
    )]
    Outdated,
    // Libraries recognise the first sentence.
    #[error(
        "DENIED Redis is running in protected mode because protected mode is enabled and no password is set for the \
         default user. In this mode connections are only accepted from the loopback interface. To connect from other \
         computers, give a node a --password-file, or send 'ACL SETUSER default >password' from the loopback \
         interface. To serve everybody without a password, start Sunstar with --protected-mode=false."
    )]
    Protected,
}

impl Default for Policy {
    fn default() -> Self {
        Self { protected_mode: false, first_password: None, wrong_passwords_per_second: 10 }
    }
}

impl Guard {
    /// A guard that knows no stored table.
    pub fn new(policy: Policy, freshness: Freshness) -> Self {
        let users = Users::first(policy.first_password);
        Self { policy, users, freshness, throttle: Throttle::default(), log: Log::default() }
    }

    /// The node's settings were read again.
    pub fn set_policy(&mut self, policy: Policy) {
        self.policy = policy;
        self.users = self.users.clone().with_first_password(policy.first_password);
    }

    /// Takes what the reactor knows. A table that cannot be read lets nobody in.
    pub fn update(&mut self, table: &UserTable, freshness: Freshness) {
        self.freshness = freshness;
        if table.version <= self.users.version {
            return;
        }
        if let Some(users) = Users::decode(table.version, &table.bytes) {
            let mut users = users.with_first_password(self.policy.first_password);
            users.share_unchanged(&self.users);
            self.users = users;
        } else {
            tracing::error!(
                table.version,
                "the users cannot be read: install the program that the other nodes run"
            );
            self.freshness = Freshness::Outdated;
        }
    }

    /// The node's own settings.
    pub const fn policy(&self) -> &Policy {
        &self.policy
    }

    /// The newest table known here.
    pub const fn users(&self) -> &Users {
        &self.users
    }

    /// How far that table can be trusted.
    pub const fn freshness(&self) -> Freshness {
        self.freshness
    }

    /// Whether a connection needs no password.
    pub fn is_open(&self) -> bool {
        self.users.default_user().accepts(None)
    }

    /// Whether the settings give a password that the default user does not ask for.
    pub fn ignores_first_password(&self) -> bool {
        let given = self.policy.first_password;
        given.is_some() && (self.is_open() || !self.users.default_user().accepts(given))
    }

    /// The name and password under which this node forwards commands.
    pub fn node_credentials(&self) -> (&'static [u8], &[u8]) {
        (NODE_USER, &self.users.node_key.0)
    }

    /// Whether protected mode keeps this address out.
    pub fn shuts_out(&self, address: IpAddr) -> bool {
        self.policy.protected_mode && self.is_open() && !address.to_canonical().is_loopback()
    }

    /// The login of a connection that has given no password, if it needs none.
    pub fn anonymous(&self) -> Option<Login> {
        self.verify(DEFAULT_USER, None)
    }

    /// Checks a name and password.
    ///
    /// # Errors
    /// `Wrong`, which the caller logs; `Throttled`; or `Outdated`.
    pub fn log_in(
        &mut self,
        (name, password): (&[u8], &[u8]),
        from: IpAddr,
        now: Time,
    ) -> Result<Login, LoginError> {
        let source = Source::new(from, name);
        if self.freshness == Freshness::Outdated {
            return Err(LoginError::Outdated);
        }
        // A random key cannot be guessed, and a guesser on a node's host must not stop its forwarding.
        let is_unguessable = name == NODE_USER && self.users.is_stored;
        if self.throttle.holds(source, now) && !is_unguessable {
            return Err(LoginError::Throttled);
        }
        self.verify(name, Some(Digest::of(password))).ok_or_else(|| {
            self.throttle.failed(source, now, self.policy.wrong_passwords_per_second);
            if self.freshness == Freshness::Current {
                LoginError::Wrong
            } else {
                LoginError::Outdated
            }
        })
    }

    /// Judges a connection that presents its credentials, if any, at once.
    ///
    /// # Errors
    /// If it is not let in.
    pub fn admit(
        &mut self,
        credentials: Option<(&[u8], &[u8])>,
        from: IpAddr,
        now: Time,
    ) -> Result<Login, LoginError> {
        match credentials {
            _ if self.shuts_out(from) => Err(LoginError::Protected),
            Some(credentials) => self.log_in(credentials, from, now),
            None if self.freshness == Freshness::Outdated => Err(LoginError::Outdated),
            None => self.anonymous().ok_or(LoginError::Missing),
        }
    }

    /// The login with its user's present rights, or nothing if its connection is to be closed. As in Redis, a login
    /// outlives its password but not its user.
    pub fn renew(&self, login: &Login) -> Option<Login> {
        let User { name, created, .. } = &*login.user;
        if login.is_provisional || name == NODE_USER {
            return self.verify(name, login.proof);
        }
        let user = self.users.get(name).filter(|user| user.created == *created)?;
        Some(Login { user: user.clone(), is_unrestricted: user.is_unrestricted(), ..*login })
    }

    /// Hides session numbers from this user.
    pub fn session_cipher(&self, user: &User) -> SessionCipher {
        SessionCipher::new(&self.users.node_key, user)
    }

    fn verify(&self, name: &[u8], proof: Option<Digest>) -> Option<Login> {
        let user = match name {
            NODE_USER => {
                Rc::new(User::unrestricted(name, 0, Some(Digest::of(&self.users.node_key.0))))
            }
            _ => self.users.get(name)?.clone(),
        };
        let is_provisional = self.freshness != Freshness::Current;
        user.accepts(proof).then(|| Login {
            is_unrestricted: user.is_unrestricted(),
            user,
            proof,
            is_provisional,
        })
    }
}

impl Login {
    /// Its user.
    pub fn user(&self) -> &User {
        &self.user
    }

    /// Whether it certainly has the rights that `earlier` had, so that nothing needs checking again.
    pub fn is_unchanged_since(&self, earlier: &Self) -> bool {
        Rc::ptr_eq(&self.user, &earlier.user)
    }

    /// Whether it may run every command on every key, so that nothing needs checking.
    #[inline]
    pub const fn is_unrestricted(&self) -> bool {
        self.is_unrestricted
    }

    /// `user@address` in printable ASCII, for the audit log and the history of epochs.
    pub fn author(&self, address: SocketAddr) -> String {
        format!("{}@{address}", self.user.name.escape_ascii())
    }
}
