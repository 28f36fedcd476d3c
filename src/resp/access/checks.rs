//! Logs Redis clients in, and checks each command before anything is done for it.

use std::cell::{Ref, RefCell};
use std::rc::Rc;

use sunstar_acl::{Event, Guard, Login, LoginError, Policy, Reason, audit};
use sunstar_base::{ConnectionId, Freshness, Micros, Time};
use sunstar_client::Credentials;

use super::rights::{check, check_again};
use crate::blocking::{Ending, NO_MAJORITY, OUTAGE_MAX};
use crate::connection::Connection;
use crate::gateway::Gateway;
use crate::notes::told;
use crate::table::{Args, Called, Verdict};

/// How often commands that wait for the users, the throttle or a polled key are tried again.
const RETRY_AFTER: Micros = Micros::from_millis(50);

const CUT_OFF: &str =
    "CLUSTERDOWN The cluster is down: this node reaches no majority, or lacks the newest users";

/// Subcommands of administration that change nothing. Edits of users are logged where their outcome is known.
const NOT_AUDITED: &str = "deluser doctor dryrun get getuser graph histogram history latest len list replicas setuser \
                           slaves users";

/// The gateway's use of its core's guard.
#[derive(Debug)]
pub(crate) struct Access {
    /// The core's other ports use the same one.
    pub(crate) guard: Rc<RefCell<Guard>>,
    /// As the guard has it; every command looks here.
    freshness: Freshness,
    /// Set while commands wait.
    pub(crate) retry_at: Option<Time>,
}

impl Default for Access {
    fn default() -> Self {
        let freshness = Freshness::Current;
        Self {
            guard: Rc::new(Guard::new(Policy::default(), freshness).into()),
            freshness,
            retry_at: None,
        }
    }
}

impl Access {
    /// Whether a connection's commands need no check.
    #[inline]
    pub(crate) fn waves_through(&self, state: &Connection) -> bool {
        self.freshness == Freshness::Current
            && state.login.as_ref().is_some_and(Login::is_unrestricted)
    }
}

impl Gateway {
    /// Judges clients by this guard from now on. To be called again whenever it has changed.
    pub fn follow_guard(&mut self, shared: &Rc<RefCell<Guard>>) {
        let guard = shared.borrow();
        (self.access.guard, self.access.freshness) = (shared.clone(), guard.freshness());
        self.scripting.grants.clear();
        let (name, key) = guard.node_credentials();
        self.core.set_credentials(Some(Credentials::new(name, key)));
        for id in self.connections.iter().map(|state| state.id).collect::<Vec<_>>() {
            let state = self.connections.get_mut(id).expect("listed above");
            state.blocked_since = None;
            let earlier = state.login.take();
            match earlier.as_ref().map(|login| guard.renew(login)) {
                Some(Some(renewed))
                    if earlier.as_ref().is_some_and(|it| renewed.is_unchanged_since(it)) =>
                {
                    state.login = Some(renewed);
                    continue;
                }
                // One that has only just connected is about to give its password.
                Some(None) if state.last.is_some() => self.close_other(id),
                Some(renewed) => state.login = renewed,
                None => {
                    state.login =
                        guard.anonymous().filter(|_| !guard.shuts_out(state.address.ip()));
                }
            }
            self.review_wait(id);
            self.review_subscriptions(id);
        }
        self.release_postponed();
    }

    /// Ends a wait for an element if the user has lost the right to it.
    fn review_wait(&mut self, id: ConnectionId) {
        if let Some(Connection { login: Some(login), blocked: Some(blocked), .. }) =
            self.connections.get(id)
            && check_again(login.user(), [&blocked.wait.command]).is_err()
        {
            self.unblock(id, Ending::Denied);
        }
    }

    pub(crate) fn guard(&self) -> Ref<'_, Guard> {
        self.access.guard.borrow()
    }

    /// Lets a command pass, or says what has become of it.
    pub(crate) fn screen(
        &mut self,
        state: &mut Connection,
        called: Called,
        args: Args<'_>,
    ) -> Result<(), Verdict> {
        let touches_data = || {
            called.has("readonly")
                || called.has("write")
                || matches!(called.command.group, "scripting" | "transactions")
                || called.has("pubsub") && !called.command.name.ends_with("unsubscribe")
        };
        match self.access.freshness {
            Freshness::Current => {}
            Freshness::Unconfirmed if state.login.is_none() || !touches_data() => {}
            _ => self.await_users(state, called)?,
        }
        let Some(login) = &state.login else {
            let is_open = called.has("no_auth");
            return if is_open {
                Ok(())
            } else {
                Err(self.turn_down(state, called, &LoginError::Missing.to_string()))
            };
        };
        let user = login.user();
        // Rights may have been taken away since the commands were queued.
        let queued = state.transaction.as_ref().filter(|_| called.command.name == "exec");
        let checked = check(user, called, &args.from(0).collect::<Vec<_>>())
            .and_then(|()| queued.map_or(Ok(()), |queued| check_again(user, queued.calls())));
        let Err(refusal) = checked else { return Ok(()) };
        let (error, event) = (refusal.error(user), refusal.into_event(user, context_of(state)));
        state.last = Some(called);
        self.log_refusal(state, event);
        Err(self.turn_down(state, called, &error))
    }

    /// Holds a command back, for a while, unless the users are current.
    pub(crate) fn await_users(
        &mut self,
        state: &mut Connection,
        called: Called,
    ) -> Result<(), Verdict> {
        if self.access.freshness == Freshness::Current {
            return Ok(());
        }
        // Workers exit on `CLUSTERDOWN`.
        let blocks = called.has("blocking") && state.transaction.is_none();
        let (patience, error) =
            if blocks { (OUTAGE_MAX, NO_MAJORITY) } else { (self.settings.patience, CUT_OFF) };
        if self.now.since(*state.blocked_since.get_or_insert(self.now)) < patience {
            return Err(self.try_later(state));
        }
        // Only `EXEC` refuses a transaction. Without its `MULTI`, the pipelined rest could run command by command.
        match called.command.name {
            "exec" if state.transaction.take().is_some() => state.watched.clear(),
            "multi" | "discard" | "unwatch" | "reset" | "quit" => return Ok(()),
            _ if state.transaction.is_some() => return Ok(()),
            _ => {}
        }
        Err(self.reject(state, called.command, error))
    }

    /// `AUTH`, also as part of `HELLO`. A failure leaves the connection's user as it was.
    pub(crate) fn log_in(
        &mut self,
        state: &mut Connection,
        name: &[u8],
        password: &[u8],
    ) -> Result<(), Verdict> {
        let called = state.last.expect("it is being carried out");
        let attempt =
            self.access.guard.borrow_mut().log_in((name, password), state.address.ip(), self.now);
        match attempt {
            Ok(login) => {
                state.login = Some(login);
                Ok(())
            }
            // A delay, because libraries would take any error for a wrong password.
            Err(LoginError::Throttled) => Err(self.try_later(state)),
            Err(error) => {
                self.await_users(state, called)?;
                let object = called.command.name.to_ascii_uppercase().into_bytes();
                let event = Event {
                    reason: Reason::Auth,
                    context: context_of(state),
                    object,
                    user: name.to_vec(),
                };
                self.log_refusal(state, event);
                Err(self.refuse(state, &error.to_string()))
            }
        }
    }

    /// Logs a command of administration that was let through.
    pub(crate) fn audit(state: &Connection, called: Called, args: Args<'_>) {
        let word = called.word.map_or("", |word| word.name);
        let looks =
            || NOT_AUDITED.split(' ').any(|it| it == word) || word == "log" && !args.is(2, "reset");
        if called.has("admin") && !looks() || called.command.name.starts_with("flush") {
            let outcome = if state.failure.is_some() { "refused" } else { "accepted" };
            audit(&state.author(), &told(args).join(&b' ').escape_ascii().to_string(), outcome);
        }
    }

    /// Has the command looked at again in a moment.
    pub(crate) fn try_later(&mut self, state: &mut Connection) -> Verdict {
        self.access.retry_at.get_or_insert(self.now + RETRY_AFTER);
        self.postpone(state)
    }

    fn log_refusal(&self, state: &Connection, event: Event) {
        let client = self.line_of(state).trim_end().to_owned();
        self.access.guard.borrow_mut().log.add(event, client, self.now);
    }
}

fn context_of(state: &Connection) -> &'static str {
    if state.transaction.is_some() { "multi" } else { "toplevel" }
}
