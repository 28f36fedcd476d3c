//! What a change of the users means for connections.

use std::cell::RefCell;
use std::rc::Rc;

use sunstar_acl::{Guard, Login};
use sunstar_base::ConnectionId;
use sunstar_base::call::arguments_of;
use sunstar_client::Credentials;

use crate::access::check_again;
use crate::blocking::unblock;
use crate::commands::follow_settings;
use crate::connection::Ending;
use crate::gateway::Gateway;

impl Gateway {
    /// Checks clients against this guard from now on. Call it again whenever the guard has changed.
    pub fn follow_guard(&mut self, shared: &Rc<RefCell<Guard>>) {
        let guard = shared.borrow();
        self.access.follow(shared);
        follow_settings(self, guard.users().version(), guard.users().settings());
        let (name, key) = guard.node_credentials();
        self.cx.calls.core.set_credentials(Some(Credentials::new(name, key)));
        for id in self.cx.connections.iter().map(|state| state.id).collect::<Vec<_>>() {
            let state = self.cx.connections.get_mut(id).expect("listed above");
            state.auth.blocked_since = None;
            let earlier = state.auth.login.take();
            match earlier.as_ref().map(|login| guard.renew(login)) {
                Some(Some(renewed))
                    if earlier.as_ref().is_some_and(|it| renewed.is_unchanged_since(it)) =>
                {
                    state.auth.login = Some(renewed);
                    continue;
                }
                // A client that has only just connected stays, because it is about to give its password.
                Some(None) if state.last.is_some() => self.blocking.close_other(&mut self.cx, id),
                Some(renewed) => state.auth.login = renewed,
                None => {
                    state.auth.login =
                        guard.anonymous().filter(|_| !guard.shuts_out(state.client.address.ip()));
                }
            }
            self.review_rights(id);
        }
        self.cx.release_postponed();
        drop(guard);
        self.access.limit_refusals(&self.cx);
    }

    /// Ends a wait for an element if the user has lost the right to it, and closes a subscriber that has lost a channel.
    fn review_rights(&mut self, id: ConnectionId) {
        let Some(state) = self.cx.connections.get(id) else { return };
        // A wait across groups has its rights checked whenever it is looked at.
        self.cx.outbox.ready.extend(state.waiting.across.is_some().then_some(id));
        let Some(user) = state.auth.login.as_ref().map(Login::user) else { return };
        let call = state.waiting.blocked.as_ref().and_then(|it| arguments_of(&it.wait.command));
        let may_listen = state.subscriber.as_ref().is_none_or(|own| own.is_permitted(user));
        if check_again(user, call).is_err() {
            unblock(&mut self.cx, id, Ending::Denied);
        }
        if !may_listen {
            self.blocking.close_other(&mut self.cx, id);
        }
    }
}
