//! Applies changes of the ACL users to open connections.

use std::cell::RefCell;
use std::rc::Rc;

use sunstar_acl::{Acl, Login};
use sunstar_base::ConnectionId;
use sunstar_base::call::arguments_of;
use sunstar_client::Credentials;

use crate::access::recheck_calls;
use crate::blocking::unblock;
use crate::commands::apply_settings;
use crate::connection::CancelReason;
use crate::gateway::Gateway;

impl Gateway {
    /// Checks clients against this ACL state from now on. Call it again whenever that state has changed.
    pub fn set_acl(&mut self, shared: &Rc<RefCell<Acl>>) {
        let acl = shared.borrow();
        self.acl.set_acl(shared);
        apply_settings(self, acl.users().version(), acl.users().settings());
        let (name, key) = acl.node_credentials();
        self.cx.calls.client.set_credentials(Some(Credentials::new(name, &key[..])));
        for id in self.cx.connections.iter().map(|state| state.id).collect::<Vec<_>>() {
            let state = self.cx.connections.get_mut(id).expect("listed above");
            state.auth.awaiting_acl_since = None;
            let earlier = state.auth.login.take();
            match earlier.as_ref().map(|login| (login, acl.refresh_login(login))) {
                Some((login, Some(renewed))) if renewed.has_same_permissions_as(login) => {
                    state.auth.login = Some(renewed);
                    continue;
                }
                // A client that has only just connected stays, because it is about to give its password.
                Some((_, None)) if state.last_command.is_some() => {
                    self.pop_delivery.close_client(&mut self.cx, id);
                }
                Some((_, renewed)) => state.auth.login = renewed,
                None => {
                    state.auth.login =
                        acl.anonymous_login().filter(|_| !acl.blocks_ip(state.client.address.ip()));
                }
            }
            self.recheck_permissions(id);
        }
        self.cx.retry_postponed_commands();
        drop(acl);
        self.acl.limit_acl_log(&self.cx);
    }

    /// Unblocks a client that lost permission for its blocking command, and closes a subscriber that lost a channel.
    fn recheck_permissions(&mut self, id: ConnectionId) {
        let Some(state) = self.cx.connections.get(id) else { return };
        // Wake a command that is blocked on keys of several groups, or on a feed. Rerunning it checks its permissions again.
        let reruns = state.blocking.cross_group.is_some() || state.blocking.feed_reader.is_some();
        self.cx.outbox.runnable.extend(reruns.then_some(id));
        let Some(user) = state.auth.login.as_ref().map(Login::user) else { return };
        let call =
            state.blocking.single_group.as_ref().and_then(|it| arguments_of(&it.wait.command));
        let may_listen = state.subscriber.as_ref().is_none_or(|own| own.is_permitted(user));
        if recheck_calls(user, call).is_err() {
            unblock(&mut self.cx, id, CancelReason::PermissionDenied);
        }
        if !may_listen {
            self.pop_delivery.close_client(&mut self.cx, id);
        }
    }
}
