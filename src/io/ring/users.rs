//! Connects a core's access control (`Acl`) to its reactor, its clients and the user table editor.

use std::net::SocketAddr;

use sunstar_acl::{DenialEvent, DenialReason, Edit, EditAnswer, EditorOutput, Login, LoginError};
use sunstar_admin::{AuthError, AuthRequest, Query, Responder, UnappliedSetting};
use sunstar_base::{CoreId, Freshness, GroupId};
use sunstar_client::Credentials;
use sunstar_reactor::{AdminAnswer, AdminOutcome, Input, MasterRequest};
use sunstar_resp::invalid_settings;

use super::authentication::UserEditOrigin;
use super::core::CoreLoop;
use super::mesh_message::MeshMessage;
use super::role::{CloseReason, Role};
use crate::config::RespConfig;

/// The bit that is set in the request IDs of proposed user table changes.
const USER_EDIT_REQUEST_BIT: u64 = 1 << 63;
/// A request ID that no query uses, so that the response is discarded.
const UNUSED_REQUEST_ID: u64 = 0;
/// The maximum number of deferred admin requests, and of tracked group changes.
const PENDING_ADMIN_REQUESTS_MAX: usize = 256;

impl CoreLoop {
    /// Refreshes the secrets for peers and every connection's permissions, and closes connections whose user no longer exists.
    pub(super) fn refresh_permissions(&mut self) {
        let (security, is_born_closed) = (&self.auth.security, self.node.superblock.is_born_closed);
        let secrets =
            self.node.config.peer_secrets(security, &self.auth.acl.borrow(), is_born_closed);
        self.peering.set_secrets(self.now, secrets);
        if let Some(listener) = &mut self.gateway {
            listener.transport.gateway.set_acl(&self.auth.acl);
        }
        for token in self.sockets.matching_tokens(|socket| socket.role == Role::Client) {
            let client = self.auth.client_logins.get(&token);
            let renewed =
                client.and_then(|it| it.with_current_permissions(&self.auth.acl.borrow()));
            match renewed {
                Some(client) => _ = self.auth.client_logins.insert(token, client),
                None => self.close(token, &CloseReason::UserRevoked),
            }
        }
        if self.id == CoreId(0) {
            self.warn_if_no_password();
            self.warn_of_ignored_password();
            self.warn_of_invalid_settings();
            for query in std::mem::take(&mut self.auth.deferred_queries) {
                self.handle_query(query);
            }
            self.drive_user_editor();
        }
    }

    /// Whether other hosts can use this node without a password.
    pub(super) fn is_exposed_without_password(&self) -> bool {
        let (acl, config) = (self.auth.acl.borrow(), &self.node.config);
        let listeners = config.resp.iter().flat_map(RespConfig::all_listeners);
        let listeners = listeners.map(|(listener, _)| listener.addr);
        let mut addresses = listeners.chain([config.client_addr]).chain(config.admin_addr);
        acl.needs_no_password()
            && !acl.login_policy().protected_mode
            && addresses.any(|it| !it.ip().is_loopback())
    }

    fn warn_if_no_password(&mut self) {
        let is_exposed = self.is_exposed_without_password();
        if !std::mem::replace(&mut self.auth.warned_no_password, is_exposed) && is_exposed {
            tracing::warn!(
                "NO PASSWORD: anybody who reaches this node can read, write and administer the cluster. Set one with \
                 --password-file, or remove --protected-mode=false to serve only loopback"
            );
        }
    }

    /// Warns once if the node was started with a password that the cluster's users do not have.
    fn warn_of_ignored_password(&mut self) {
        let acl = self.auth.acl.borrow();
        if acl.users_freshness() == Freshness::Current
            && !std::mem::replace(&mut self.auth.has_compared_password, true)
            && acl.ignores_initial_password()
        {
            let UnappliedSetting { setting, reason } = UnappliedSetting::password_ignored_notice();
            tracing::warn!(setting, "the configured password is ignored: {reason}");
        }
    }

    /// Warns of stored settings that cannot be used. Earlier releases stored whatever `POST /users`
    /// was given.
    fn warn_of_invalid_settings(&mut self) {
        let acl = self.auth.acl.borrow();
        let users = acl.users();
        if std::mem::replace(&mut self.auth.checked_users_version, users.version())
            == users.version()
        {
            return;
        }
        for (setting, cause) in invalid_settings(users.settings()) {
            tracing::warn!(
                setting,
                cause,
                "a stored setting cannot be used, so its default holds: correct it with CONFIG SET, and CONFIG REWRITE if it is a node's"
            );
        }
    }

    /// Authenticates a native client or an administrator; `context` says which, for `ACL LOG`.
    pub(super) fn log_in(
        &self,
        credentials: Option<&Credentials>,
        from: SocketAddr,
        context: &'static str,
    ) -> Result<Login, LoginError> {
        let (mut acl, parts) = (self.auth.acl.borrow_mut(), credentials.map(Credentials::parts));
        let login = acl.authenticate_handshake(parts, from.ip(), self.now);
        if let (Err(LoginError::InvalidCredentials), Some((user, _))) = (&login, parts) {
            let (object, user) = (b"AUTH".to_vec(), user.to_vec());
            let event = DenialEvent { reason: DenialReason::Auth, context, object, user };
            acl.denial_log.add(event, format!("addr={from}"), self.now);
        }
        login
    }

    pub(super) fn authorize_admin_request(
        &mut self,
        auth_request: AuthRequest,
        responder: Responder<Result<String, AuthError>>,
    ) {
        let freshness = self.auth.acl.borrow().users_freshness();
        if freshness == Freshness::Outdated
            && self.auth.deferred_queries.len() < PENDING_ADMIN_REQUESTS_MAX
        {
            return self.auth.deferred_queries.push(Query::Authorize(auth_request, responder));
        }
        let AuthRequest { credentials, client: from, permission, needs_password, route } =
            auth_request;
        responder.answer(match self.log_in(credentials.as_ref(), from, "admin") {
            Err(error) => Err(AuthError::LoginFailed(error)),
            Ok(login) if !permission.is_held_by(login.user()) => {
                let (object, user) = (route.into_bytes(), login.user().name().to_vec());
                let event =
                    DenialEvent { reason: DenialReason::Command, context: "admin", object, user };
                self.auth.acl.borrow_mut().denial_log.add(event, format!("addr={from}"), self.now);
                Err(AuthError::MissingPermission(permission))
            }
            Ok(login) if needs_password && login.user().needs_no_password() => {
                Err(AuthError::ForeignName)
            }
            Ok(_) if permission.changes_cluster() && freshness != Freshness::Current => {
                Err(AuthError::NoQuorum)
            }
            Ok(login) => Ok(login.user_at_address(from)),
        });
    }

    /// Submits a change to the user table editor. Runs on core 0.
    pub(super) fn edit_users(&mut self, requester: UserEditOrigin, author: String, edit: Edit) {
        self.auth.user_editor.enqueue(requester, author, edit, self.now);
        self.drive_user_editor();
    }

    /// Sends the user table editor's proposals to the shard master, and its results to the requesters. Runs on core 0.
    pub(super) fn drive_user_editor(&mut self) {
        if self.reactor.cluster_version().is_some_and(|it| it.rules().proves_peers()) {
            self.auth.user_editor.store_cluster_key(&self.auth.acl.borrow(), self.now);
        }
        loop {
            let output = self.auth.user_editor.poll(&self.auth.acl.borrow(), self.now);
            let Some(output) = output else { return };
            match output {
                EditorOutput::ProposeUsers(attempt, table) => {
                    let request = MasterRequest::SetUsers(table);
                    self.ask_shard_master(USER_EDIT_REQUEST_BIT | attempt, request);
                }
                EditorOutput::Answer(UserEditOrigin::Admin(responder), answer) => {
                    responder.answer(answer);
                }
                EditorOutput::Answer(UserEditOrigin::Gateway(CoreId(0), request_id), answer) => {
                    self.on_users_edited(request_id, answer);
                }
                EditorOutput::Answer(UserEditOrigin::Gateway(core, request_id), answer) => {
                    self.mesh.send(core, MeshMessage::UsersEdited { request_id, answer });
                }
            }
        }
    }

    pub(super) fn on_users_edited(&mut self, ticket: u64, answer: EditAnswer) {
        let listener = self.gateway.as_mut().expect("it has asked");
        listener.transport.gateway.on_users_edited(ticket, answer, self.now);
    }

    /// Reports to the shard master which user is about to change `group`.
    pub(super) fn record_change_author(&mut self, ticket: u64, group: GroupId, author: String) {
        self.auth.change_authors.insert(ticket, (group, author.clone()));
        if self.auth.change_authors.len() > PENDING_ADMIN_REQUESTS_MAX {
            self.auth.change_authors.pop_first();
        }
        let request = MasterRequest::Attribute { group, author, is_withdrawn: false };
        self.ask_shard_master(UNUSED_REQUEST_ID, request);
    }

    /// Handles an admin operation's result on core 0. An ACL user change is completed. If a membership change was
    /// rejected, the shard master is told to drop the author that it had noted for the change.
    pub(super) fn handle_admin_answer(&mut self, AdminAnswer { ticket, answer }: &AdminAnswer) {
        match (answer, self.auth.change_authors.remove(ticket)) {
            (AdminOutcome::ShardMaster(answer), _) if ticket & USER_EDIT_REQUEST_BIT != 0 => {
                let answer = answer.as_ref().map(drop).map_err(|refusal| refusal.message.clone());
                self.auth.user_editor.handle_result(
                    ticket ^ USER_EDIT_REQUEST_BIT,
                    answer,
                    self.now,
                );
                self.drive_user_editor();
            }
            (AdminOutcome::Group(Err(_)), Some((group, author))) => {
                let request = MasterRequest::Attribute { group, author, is_withdrawn: true };
                self.ask_shard_master(UNUSED_REQUEST_ID, request);
            }
            _ => {}
        }
    }

    pub(super) fn ask_shard_master(&mut self, ticket: u64, request: MasterRequest) {
        self.step(Input::AskMaster { ticket, request: Box::new(request) });
    }
}
