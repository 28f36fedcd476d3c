//! A core's authentication state.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use sunstar_acl::{Acl, EditAnswer, UsersEditor};
use sunstar_admin::{Query, Responder};
use sunstar_base::collections::{Map, VecMap};
use sunstar_base::{CoreId, Freshness, GroupId};
use sunstar_resp::{NativeClient, has_subcommands};

use super::sockets::Token;
use crate::security::Security;
use crate::system::process::fill_secure_random;

pub(super) struct AuthState {
    pub(super) security: Arc<Security>,
    /// The user table and the log of denied requests, shared with the gateway.
    pub(super) acl: Rc<RefCell<Acl>>,
    /// The authenticated user of each native client's connection.
    pub(super) client_logins: Map<Token, NativeClient>,
    pub(super) handshakes: Handshakes,

    // The following fields are used on core 0 only.
    pub(super) user_editor: UsersEditor<UserEditOrigin>,
    /// Admin requests deferred until the user table is up to date.
    pub(super) deferred_queries: Vec<Query>,
    /// The group and requesting user of each pending membership change, by request ID.
    pub(super) change_authors: VecMap<u64, (GroupId, String)>,
    pub(super) warned_no_password: bool,
    /// Whether the configured password has been compared with the stored users.
    pub(super) has_compared_password: bool,
    /// The user table version that was last checked for invalid settings.
    pub(super) checked_users_version: u64,
}

/// The requester of a pending change to the user table.
pub(super) enum UserEditOrigin {
    /// The change was requested through the gateway on the given core, under the given request ID.
    Gateway(CoreId, u64),
    Admin(Responder<EditAnswer>),
}

/// Accepted connections that have not finished their TLS and protocol handshakes.
#[derive(Default)]
pub(super) struct Handshakes {
    /// The sockets in their handshake, by order of arrival.
    sockets: BTreeMap<u64, Token>,
    arrival_order: BTreeMap<Token, u64>,
    /// The number of TLS handshake reads in this event-loop turn.
    pub(super) tls_reads_this_turn: usize,
    /// The number of failed TLS handshakes and rejected plaintext connections.
    pub(super) failure_count: u64,
}

impl AuthState {
    pub(super) fn new(security: &Security) -> Self {
        let mut random = [0; 32];
        fill_secure_random(&mut random);
        Self {
            security: Arc::new(security.clone()),
            // The user table is considered outdated until the reactor's first turn reports the stored one.
            acl: Rc::new(Acl::new(security.auth_policy, Freshness::Outdated).into()),
            client_logins: Map::default(),
            handshakes: Handshakes::default(),
            user_editor: UsersEditor::new(has_subcommands, random),
            deferred_queries: Vec::new(),
            change_authors: VecMap::new(),
            warned_no_password: false,
            has_compared_password: false,
            checked_users_version: 0,
        }
    }
}

impl Handshakes {
    /// Tracks a socket during its handshake. Returns the oldest one, whose handshake must be aborted, if there are now
    /// more than `max`: refusing the newest would let idle sockets lock all clients out.
    pub(super) fn begin(&mut self, token: Token, max: usize) -> Option<Token> {
        let number = self.sockets.last_key_value().map_or(0, |(last, _)| last + 1);
        self.sockets.insert(number, token);
        self.arrival_order.insert(token, number);
        self.sockets.values().next().copied().filter(|_| self.sockets.len() > max)
    }

    pub(super) fn contains(&self, token: Token) -> bool {
        self.arrival_order.contains_key(&token)
    }

    pub(super) fn remove(&mut self, token: Token) {
        if let Some(number) = self.arrival_order.remove(&token) {
            self.sockets.remove(&number);
        }
    }
}
