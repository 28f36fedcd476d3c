//! Connects a core's guard with its reactor, its clients and the node's editor of users.

use std::net::SocketAddr;

use sunstar_acl::{Edit, EditAnswer, EditorOutput, Event, Login, LoginError, Reason};
use sunstar_admin::{Admission, Asker, Denied, Query, Unchanged};
use sunstar_base::{CoreId, Freshness, GroupId};
use sunstar_client::Credentials;
use sunstar_reactor::{AdminAnswer, AdminOutcome, Input, MasterRequest};
use sunstar_resp::{Gateway, unusable_settings};

use super::authentication::EditAsker;
use super::core::Core;
use super::letter::Letter;
use super::role::{CloseReason, Role};
use crate::config::RespConfig;

/// Marks the tickets of the editor's proposals.
const EDITOR_TICKET: u64 = 1 << 63;
/// No question has this ticket, so its answer is dropped.
const NO_TICKET: u64 = 0;
/// Administrators' requests that are remembered while they wait, at most.
const WAITING_MAX: usize = 256;

impl Core {
    /// Gives every connection its user's present rights, and closes those whose user is gone.
    pub(super) fn guard_changed(&mut self) {
        if let Some(listener) = &mut self.resp {
            listener.transport.gateway.follow_guard(&self.auth.guard);
        }
        for token in self.sockets.select(|socket| socket.role == Role::Client) {
            let renewed =
                self.auth.clients.get(&token).and_then(|it| it.renewed(&self.auth.guard.borrow()));
            match renewed {
                Some(client) => _ = self.auth.clients.insert(token, client),
                None => self.close(token, &CloseReason::Revoked),
            }
        }
        if self.id == CoreId(0) {
            self.warn_if_exposed();
            self.warn_of_ignored_password();
            self.warn_of_settings();
            for query in std::mem::take(&mut self.auth.parked) {
                self.take_query(query);
            }
            self.pump_editor();
        }
    }

    /// Whether other hosts can use this node without a password.
    pub(super) fn is_exposed(&self) -> bool {
        let (guard, config) = (self.auth.guard.borrow(), &self.node.config);
        let listeners = config
            .resp
            .iter()
            .flat_map(RespConfig::all_listeners)
            .map(|(listener, _)| listener.addr);
        let mut addresses = listeners.chain([config.client_addr]).chain(config.admin_addr);
        guard.is_open()
            && !guard.policy().protected_mode
            && addresses.any(|it| !it.ip().is_loopback())
    }

    fn warn_if_exposed(&mut self) {
        let is_exposed = self.is_exposed();
        if !std::mem::replace(&mut self.auth.has_warned, is_exposed) && is_exposed {
            tracing::warn!(
                "NO PASSWORD: anybody who reaches this node can read, write and administer the cluster. Set one with \
                 --password-file, or serve only this host with --protected-mode"
            );
        }
    }

    /// Warns once if the node was started with a password that the cluster's users do not have.
    fn warn_of_ignored_password(&mut self) {
        let guard = self.auth.guard.borrow();
        if guard.freshness() == Freshness::Current
            && !std::mem::replace(&mut self.auth.has_compared_password, true)
            && guard.ignores_first_password()
        {
            let Unchanged { setting, reason } = Unchanged::password();
            tracing::warn!(setting, "the configured password is ignored: {reason}");
        }
    }

    /// Warns of stored settings that cannot be used. Earlier releases stored whatever `POST /users`
    /// was given.
    fn warn_of_settings(&mut self) {
        let guard = self.auth.guard.borrow();
        let users = guard.users();
        if std::mem::replace(&mut self.auth.reviewed_version, users.version()) == users.version() {
            return;
        }
        for (setting, cause) in unusable_settings(users.settings()) {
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
        let (mut guard, parts) =
            (self.auth.guard.borrow_mut(), credentials.map(Credentials::parts));
        let login = guard.admit(parts, from.ip(), self.now);
        if let (Err(LoginError::Wrong), Some((user, _))) = (&login, parts) {
            let event = Event {
                reason: Reason::Auth,
                context,
                object: b"AUTH".to_vec(),
                user: user.to_vec(),
            };
            guard.log.add(event, format!("addr={from}"), self.now);
        }
        login
    }

    pub(super) fn admit_request(
        &mut self,
        admission: Admission,
        asker: Asker<Result<String, Denied>>,
    ) {
        let freshness = self.auth.guard.borrow().freshness();
        if freshness == Freshness::Outdated && self.auth.parked.len() < WAITING_MAX {
            return self.auth.parked.push(Query::Admit(admission, asker));
        }
        let Admission { credentials, from, right, route } = admission;
        asker.answer(match self.log_in(credentials.as_ref(), from, "admin") {
            Err(error) => Err(Denied::Login(error)),
            Ok(login) if !right.is_held_by(login.user()) => {
                let (object, user) = (route.into_bytes(), login.user().name().to_vec());
                let event = Event { reason: Reason::Command, context: "admin", object, user };
                self.auth.guard.borrow_mut().log.add(event, format!("addr={from}"), self.now);
                Err(Denied::Right(right))
            }
            Ok(_) if right.changes_cluster() && freshness != Freshness::Current => {
                Err(Denied::CutOff)
            }
            Ok(login) => Ok(login.author(from)),
        });
    }

    /// On core 0: passes an edit of the users to the editor.
    pub(super) fn edit_users(&mut self, asker: EditAsker, (author, edit): (String, Edit)) {
        self.auth.editor.request(asker, author, edit, self.now);
        self.pump_editor();
    }

    /// On core 0: sends the editor's proposals to the shard master, and its answers to those who
    /// asked.
    pub(super) fn pump_editor(&mut self) {
        let gateway = self.resp.as_ref().map(|listener| &listener.transport.gateway);
        if let Some(settings) = gateway.and_then(Gateway::unstored_settings) {
            self.auth.editor.offer(settings, &self.auth.guard.borrow(), self.now);
        }
        loop {
            let output = self.auth.editor.poll(&self.auth.guard.borrow(), self.now);
            match output {
                None => return,
                Some(EditorOutput::Propose(attempt, table)) => {
                    self.ask_master(EDITOR_TICKET | attempt, MasterRequest::SetUsers(table));
                }
                Some(EditorOutput::Answer(EditAsker::Admin(asker), answer)) => asker.answer(answer),
                Some(EditorOutput::Answer(EditAsker::Gateway(CoreId(0), ticket), answer)) => {
                    self.users_edited(ticket, answer);
                }
                Some(EditorOutput::Answer(EditAsker::Gateway(core, ticket), answer)) => {
                    self.mesh.send(core, Letter::UsersEdited { ticket, answer });
                }
            }
        }
    }

    pub(super) fn users_edited(&mut self, ticket: u64, answer: EditAnswer) {
        self.resp
            .as_mut()
            .expect("it has asked")
            .transport
            .gateway
            .users_edited(ticket, answer, self.now);
    }

    /// Tells the shard master who is about to change a group.
    pub(super) fn attribute(&mut self, ticket: u64, group: GroupId, author: String) {
        self.auth.authors.insert(ticket, (group, author.clone()));
        if self.auth.authors.len() > WAITING_MAX {
            self.auth.authors.pop_first();
        }
        self.ask_master(NO_TICKET, MasterRequest::Attribute { group, author, is_withdrawn: false });
    }

    /// On core 0: passes an answer to the editor if it has asked, or withdraws the author of a
    /// refused change.
    pub(super) fn note_answer(&mut self, AdminAnswer { ticket, answer }: &AdminAnswer) {
        match (answer, self.auth.authors.remove(ticket)) {
            (AdminOutcome::Placement(answer), _) if ticket & EDITOR_TICKET != 0 => {
                let answer = answer.as_ref().map(drop).map_err(|refusal| refusal.message.clone());
                self.auth.editor.answered(ticket ^ EDITOR_TICKET, answer, self.now);
                self.pump_editor();
            }
            (AdminOutcome::Group(Err(_)), Some((group, author))) => {
                self.ask_master(
                    NO_TICKET,
                    MasterRequest::Attribute { group, author, is_withdrawn: true },
                );
            }
            _ => {}
        }
    }

    pub(super) fn ask_master(&mut self, ticket: u64, request: MasterRequest) {
        self.step(Input::AskMaster { ticket, request: Box::new(request) });
    }
}
