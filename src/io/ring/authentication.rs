//! What a core needs to decide who is let in.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use sunstar_acl::{EditAnswer, Editor, Guard};
use sunstar_admin::{Asker, Query};
use sunstar_base::collections::{Map, VecMap};
use sunstar_base::{CoreId, Freshness, GroupId};
use sunstar_resp::{NativeClient, catalogue};

use super::sockets::Token;
use crate::security::Security;
use crate::system::process::fill_unguessable;

pub(super) struct Authentication {
    pub(super) security: Arc<Security>,
    /// The users and the log of refusals, shared with the gateway.
    pub(super) guard: Rc<RefCell<Guard>>,
    /// The login of each socket of `Role::Client`.
    pub(super) clients: Map<Token, NativeClient>,
    pub(super) handshakes: Handshakes,

    // The following fields are used on core 0 only.
    pub(super) editor: Editor<EditAsker>,
    /// Administrators' requests that wait until the users are no longer outdated.
    pub(super) parked: Vec<Query>,
    /// Who has asked for each unanswered change of a group, by ticket.
    pub(super) authors: VecMap<u64, (GroupId, String)>,
    /// The node has logged the warning that it has no password.
    pub(super) has_warned: bool,
    /// The password that the node was started with has been compared with the stored users.
    pub(super) has_compared_password: bool,
    /// The version of the table whose unusable settings the log has named.
    pub(super) reviewed_version: u64,
}

/// Who waits for an edit of the users.
pub(super) enum EditAsker {
    /// A core's gateway, with its ticket.
    Gateway(CoreId, u64),
    Admin(Asker<EditAnswer>),
}

/// Accepted connections that have not finished TLS and their greeting.
#[derive(Default)]
pub(super) struct Handshakes {
    /// The sockets in their handshake, by order of arrival.
    sockets: BTreeMap<u64, Token>,
    numbers: BTreeMap<Token, u64>,
    /// TLS handshakes that have read in this turn.
    pub(super) steps: usize,
    /// TLS handshakes that have failed, and plain connections that were refused.
    pub(super) failed: u64,
}

impl Authentication {
    pub(super) fn new(security: &Security) -> Self {
        let mut random = [0; 32];
        fill_unguessable(&mut random);
        Self {
            security: Arc::new(security.clone()),
            // The users count as outdated until the reactor's first turn tells what was stored.
            guard: Rc::new(Guard::new(security.policy, Freshness::Outdated).into()),
            clients: Map::default(),
            handshakes: Handshakes::default(),
            editor: Editor::new(catalogue, random),
            parked: Vec::new(),
            authors: VecMap::new(),
            has_warned: false,
            has_compared_password: false,
            reviewed_version: 0,
        }
    }
}

impl Handshakes {
    /// Adds a handshake. Returns the oldest one, to be ended, if there are now more than `max`:
    /// refusing the newest would let idle sockets lock all clients out.
    pub(super) fn begin(&mut self, token: Token, max: usize) -> Option<Token> {
        let number = self.sockets.last_key_value().map_or(0, |(last, _)| last + 1);
        self.sockets.insert(number, token);
        self.numbers.insert(token, number);
        self.sockets.values().next().copied().filter(|_| self.sockets.len() > max)
    }

    pub(super) fn contains(&self, token: Token) -> bool {
        self.numbers.contains_key(&token)
    }

    pub(super) fn end(&mut self, token: Token) {
        if let Some(number) = self.numbers.remove(&token) {
            self.sockets.remove(&number);
        }
    }
}
