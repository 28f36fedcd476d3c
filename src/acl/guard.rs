//! One core's authentication state, which the Redis, native and administration ports share.

use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;

use sunstar_base::{Freshness, Time, UserTable};

use crate::log::{DenialEvent, DenialLog, DenialReason};
use crate::password::Digest;
use crate::peer_secrets::PeerSecrets;
use crate::session_cipher::SessionCipher;
use crate::throttle::{BucketKey, Throttle};
use crate::user::{DEFAULT_USER, User};
use crate::users::Users;

/// The name under which nodes forward commands. No user's name has a space.
const INTERNODE_USER_NAME: &[u8] = b"sunstar node";

/// A node's local authentication settings.
#[derive(Clone, Copy, Debug)]
pub struct LoginPolicy {
    /// While the default user needs no password, serve only the loopback interface.
    pub protected_mode: bool,
    /// The password that the node was given. The default user gets it if it has none.
    pub initial_password_hash: Option<Digest>,
    /// Whether that password belongs to another user, as whom the node joins. It then changes no stored user.
    pub is_other_users_password: bool,
    /// The rate limit on failed logins, per address, user and core; at least 1.
    pub wrong_passwords_per_second: u64,
}

/// One core's ACL state: the users, the login throttle and the log of denials.
#[derive(Debug)]
pub struct Acl {
    login_policy: LoginPolicy,
    /// The password for a stored default user that has none. It is dropped once the cluster is known to be closed, so that
    /// an administrator can open it again.
    closing_password: Option<Digest>,
    users: Users,
    users_freshness: Freshness,
    throttle: Throttle,
    /// The log of denied logins and commands (`ACL LOG`).
    pub denial_log: DenialLog,
}

/// A connection's authenticated user. Pass it to [`Acl::refresh_login`] whenever the ACL state changes.
#[derive(Clone, Debug)]
pub struct Login {
    user: Rc<User>,
    is_unrestricted: bool,
    /// The password that was presented.
    digest: Option<Digest>,
    /// Whether the login must be verified again, because this node's copy of the ACL users may have been outdated.
    needs_recheck: bool,
}

/// Why authentication has failed. Each message begins with Redis' error code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum LoginError {
    #[error("NOAUTH Authentication required.")]
    NoCredentials,
    #[error("WRONGPASS invalid username-password pair or user is disabled.")]
    InvalidCredentials,
    #[error("TRYAGAIN too many wrong passwords from this address: wait a second")]
    Throttled,
    #[error(
        "LOADING this node does not have the newest users yet: ask another node, or this one later"
    )]
    StaleUsers,
    // Client libraries match on the first sentence of this message.
    #[error(
        "DENIED Redis is running in protected mode because protected mode is enabled and no password is set for the \
         default user. Only the loopback interface is served until a node is started with --password-file, or all with \
         --protected-mode=false"
    )]
    ProtectedMode,
}

impl Default for LoginPolicy {
    fn default() -> Self {
        Self {
            protected_mode: true,
            initial_password_hash: None,
            is_other_users_password: false,
            wrong_passwords_per_second: 10,
        }
    }
}

impl LoginPolicy {
    fn closing_password(&self) -> Option<Digest> {
        self.initial_password_hash.filter(|_| !self.is_other_users_password)
    }
}

impl Acl {
    /// Creates the ACL state of a core that has no stored table of users yet.
    pub fn new(login_policy: LoginPolicy, users_freshness: Freshness) -> Self {
        let users = Users::initial(login_policy.initial_password_hash);
        let (throttle, denial_log) = (Throttle::default(), DenialLog::default());
        let closing_password = login_policy.closing_password();
        Self { login_policy, closing_password, users, users_freshness, throttle, denial_log }
    }

    /// Replaces the node's authentication settings after a reload.
    pub fn set_login_policy(&mut self, policy: LoginPolicy) {
        (self.login_policy, self.closing_password) = (policy, policy.closing_password());
        self.users = self.users.clone().with_initial_password(policy.initial_password_hash);
        self.close_default_user();
    }

    /// Installs the reactor's table of users, if it is newer. If the table cannot be decoded, all logins are rejected.
    pub fn update_users(&mut self, table: &UserTable, freshness: Freshness) {
        self.users_freshness = freshness;
        if table.version <= self.users.version {
            return self.close_default_user();
        }
        if let Some(users) = Users::decode(table.version, &table.bytes) {
            let mut users = users.with_initial_password(self.login_policy.initial_password_hash);
            users.reuse_unchanged(&self.users);
            self.users = users;
        } else {
            tracing::error!(
                table.version,
                "the users cannot be read: install the program that the other nodes run"
            );
            self.users_freshness = Freshness::Outdated;
        }
        self.close_default_user();
    }

    fn close_default_user(&mut self) {
        if let Some(password) = self.closing_password {
            self.users.close_default_user(password);
            let is_current = self.users_freshness == Freshness::Current;
            self.closing_password.take_if(|_| is_current && !self.users.has_unstored_password);
        }
    }

    /// Returns the node's local authentication settings.
    pub const fn login_policy(&self) -> &LoginPolicy {
        &self.login_policy
    }

    /// Returns the newest table of users that this core has.
    pub const fn users(&self) -> &Users {
        &self.users
    }

    /// Returns whether this core's table of users is known to be current.
    pub const fn users_freshness(&self) -> Freshness {
        self.users_freshness
    }

    /// Whether a connection needs no password.
    pub fn needs_no_password(&self) -> bool {
        self.users.default_user().accepts_password(None)
    }

    /// Whether the node is configured with an initial password that the default user does not require or accept.
    pub fn ignores_initial_password(&self) -> bool {
        let given = self.login_policy.initial_password_hash;
        given.is_some()
            && (self.needs_no_password() || !self.users.default_user().accepts_password(given))
    }

    /// The name and password under which this node forwards commands.
    pub fn node_credentials(&self) -> (&'static [u8], [u8; 32]) {
        let derived = self.users.cluster_key.map(forwarding_password);
        (INTERNODE_USER_NAME, derived.unwrap_or(self.users.node_secret).0)
    }

    /// What this node can prove and check on the peer port. The proofs are required if `may_require` holds or the table is
    /// of cluster version 10, unless anybody may administer the cluster and the port is not `is_exposed` to other hosts.
    pub fn peer_secrets(&self, may_require: bool, is_exposed: bool) -> PeerSecrets {
        let is_protected = is_exposed && self.login_policy.protected_mode;
        let admins = self.users.iter().filter(|user| user.may_administer());
        PeerSecrets {
            cluster_key: self.users.random_key(),
            own_password: self.login_policy.initial_password_hash,
            admin_passwords: admins.flat_map(User::passwords).copied().collect(),
            is_required: (may_require || self.users.has_cluster_key())
                && (is_protected || !self.users.is_open()),
        }
    }

    /// Whether a peer at this address has failed too often, so that its proofs of a password must not be checked.
    pub fn throttles_peer(&self, from: IpAddr, now: Time) -> bool {
        self.throttle.is_throttled(BucketKey::new(from, INTERNODE_USER_NAME), now)
    }

    /// Records that a peer has proved no secret.
    pub fn record_unproven_peer(&mut self, from: SocketAddr, now: Time) {
        let (source, rate) = (
            BucketKey::new(from.ip(), INTERNODE_USER_NAME),
            self.login_policy.wrong_passwords_per_second,
        );
        if !self.throttle.is_throttled(source, now) {
            self.throttle.record_failure(source, now, rate);
        }
        let (object, user) = (b"AUTH".to_vec(), INTERNODE_USER_NAME.to_vec());
        let event = DenialEvent { reason: DenialReason::Auth, context: "peer", object, user };
        self.denial_log.add(event, format!("addr={from}"), now);
    }

    /// Whether protected mode keeps this address out.
    pub fn blocks_ip(&self, address: IpAddr) -> bool {
        self.login_policy.protected_mode
            && self.needs_no_password()
            && !address.to_canonical().is_loopback()
    }

    /// The login of a connection that has given no password, if it needs none.
    pub fn anonymous_login(&self) -> Option<Login> {
        self.verify_password(DEFAULT_USER, None)
    }

    /// Checks a name and password.
    ///
    /// # Errors
    /// `InvalidCredentials`, which the caller logs; `Throttled`; or `Outdated`.
    pub fn log_in(
        &mut self,
        name: &[u8],
        password: &[u8],
        from: IpAddr,
        now: Time,
    ) -> Result<Login, LoginError> {
        let source = BucketKey::new(from, name);
        if self.users_freshness == Freshness::Outdated {
            return Err(LoginError::StaleUsers);
        }
        // Never throttle logins by other nodes. Their random key cannot be guessed, and an attacker at a node's IP
        // address could otherwise lock that node out, so that it could not forward commands.
        let is_unguessable = name == INTERNODE_USER_NAME && self.users.is_stored;
        if self.throttle.is_throttled(source, now) && !is_unguessable {
            return Err(LoginError::Throttled);
        }
        self.verify_password(name, Some(Digest::new(password))).ok_or_else(|| {
            self.throttle.record_failure(source, now, self.login_policy.wrong_passwords_per_second);
            // The other node may have received the cluster's key a moment before this one.
            let awaits_key = name == INTERNODE_USER_NAME && self.users.random_key().is_none();
            let is_current = self.users_freshness == Freshness::Current && !awaits_key;
            if is_current { LoginError::InvalidCredentials } else { LoginError::StaleUsers }
        })
    }

    /// Authenticates a connection that presents its credentials, if any, in its handshake.
    ///
    /// # Errors
    /// If the connection is rejected.
    pub fn authenticate_handshake(
        &mut self,
        credentials: Option<(&[u8], &[u8])>,
        from: IpAddr,
        now: Time,
    ) -> Result<Login, LoginError> {
        // Nodes with TLS and no password forward commands to each other.
        let is_member = |(name, password)| {
            let key = self.users.random_key().map(forwarding_password);
            name == INTERNODE_USER_NAME
                && key.is_some_and(|it| Digest::new(&it.0) == Digest::new(password))
        };
        match credentials {
            _ if self.blocks_ip(from) && !credentials.is_some_and(is_member) => {
                Err(LoginError::ProtectedMode)
            }
            Some((name, password)) => self.log_in(name, password, from, now),
            None if self.users_freshness == Freshness::Outdated => Err(LoginError::StaleUsers),
            None => self.anonymous_login().ok_or(LoginError::NoCredentials),
        }
    }

    /// Returns the login with its user's current permissions, or `None` if its connection must be closed. As in Redis,
    /// a login survives a password change, but not the deletion of its user.
    pub fn refresh_login(&self, login: &Login) -> Option<Login> {
        let User { name, created_version, .. } = &*login.user;
        if login.needs_recheck || name == INTERNODE_USER_NAME {
            return self.verify_password(name, login.digest);
        }
        let user = self.users.get(name).filter(|user| user.created_version == *created_version)?;
        Some(Login { user: user.clone(), is_unrestricted: user.is_unrestricted(), ..*login })
    }

    /// Returns the cipher that hides the real session IDs from this user.
    pub fn session_cipher(&self, user: &User) -> SessionCipher {
        SessionCipher::new(&self.users.node_secret, user)
    }

    fn verify_password(&self, name: &[u8], digest: Option<Digest>) -> Option<Login> {
        let user = match name {
            INTERNODE_USER_NAME => {
                let derived = self.users.random_key().map(forwarding_password);
                let secrets = derived.into_iter().chain([self.users.node_secret]);
                let secret = secrets.map(|it| Digest::new(&it.0)).find(|it| Some(*it) == digest)?;
                Rc::new(User::unrestricted(name, 0, Some(secret)))
            }
            _ => self.users.get(name)?.clone(),
        };
        let needs_recheck = self.users_freshness != Freshness::Current;
        if !user.accepts_password(digest) {
            return None;
        }
        Some(Login { is_unrestricted: user.is_unrestricted(), user, digest, needs_recheck })
    }
}

/// The password for forwarding. It crosses the wire, so it must not reveal the key that peers prove.
fn forwarding_password(cluster_key: Digest) -> Digest {
    cluster_key.derive(b"forwarding")
}

impl Login {
    /// Returns the authenticated user.
    pub fn user(&self) -> &User {
        &self.user
    }

    /// Whether this login certainly has the same permissions as `earlier`, so that nothing needs rechecking.
    pub fn has_same_permissions_as(&self, earlier: &Self) -> bool {
        Rc::ptr_eq(&self.user, &earlier.user)
    }

    /// Whether the user may run every command on every key, so that no checks are needed.
    #[inline]
    pub const fn is_unrestricted(&self) -> bool {
        self.is_unrestricted
    }

    /// `user@address` in printable ASCII, for the audit log and the shard map's history.
    pub fn user_at_address(&self, address: SocketAddr) -> String {
        format!("{}@{address}", self.user.name.escape_ascii())
    }
}
