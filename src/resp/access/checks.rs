//! Logs Redis clients in, and checks each command before anything is done for it.

use std::cell::{Ref, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use sunstar_acl::{Event, Guard, LogEntry, Login, LoginError, Policy, Reason};
use sunstar_base::{Freshness, Time};
use sunstar_commands::{Command, Flags, Id};

use super::discovery::is_discovery;
use super::rights::{check, check_again, grants_of};
use crate::connection::{Connection, Note, OUTAGE_MAX};
use crate::context::{Context, touches_data};
use crate::node::Parameter;
use crate::protocol::{Args, NO_MAJORITY, Verdict};

const CUT_OFF: &str =
    "CLUSTERDOWN The cluster is down: this node reaches no majority, or lacks the newest users";

/// The gateway's checks of logins and rights, made with its core's guard.
#[derive(Debug)]
pub(crate) struct Access {
    /// The core's guard, which its other ports use too.
    pub(crate) guard: Rc<RefCell<Guard>>,
    /// Whether the guard has the current users: a copy, because every command checks it.
    freshness: Freshness,
    /// The rights of each restricted user as scripts carry them, by name. Cleared when the users change.
    grants: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl Default for Access {
    fn default() -> Self {
        let freshness = Freshness::Current;
        Self {
            guard: Rc::new(Guard::new(Policy::default(), freshness).into()),
            freshness,
            grants: BTreeMap::new(),
        }
    }
}

impl Access {
    pub(crate) fn guard(&self) -> Ref<'_, Guard> {
        self.guard.borrow()
    }

    pub(crate) const fn freshness(&self) -> Freshness {
        self.freshness
    }

    /// Checks clients against this guard from now on.
    pub(crate) fn follow(&mut self, guard: &Rc<RefCell<Guard>>) {
        (self.guard, self.freshness) = (guard.clone(), guard.borrow().freshness());
        self.grants.clear();
    }

    /// The rights that a connection's script carries; empty for a user who may do everything.
    pub(crate) fn grants_for(&mut self, state: &Connection) -> &[u8] {
        let user = state.auth.login.as_ref().expect("scripts need a login").user();
        if user.has_all_rights() {
            return &[];
        }
        self.grants.entry(user.name().to_vec()).or_insert_with(|| grants_of(user))
    }

    /// Whether a connection's commands need no check.
    #[inline]
    pub(crate) fn needs_no_check(&self, state: &Connection) -> bool {
        self.freshness == Freshness::Current
            && state.auth.login.as_ref().is_some_and(Login::is_unrestricted)
    }

    /// Checks a command against the connection's login and rights. The error says whether it waits or was rejected.
    pub(crate) fn screen(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        called: &'static Command,
        args: Args<'_>,
    ) -> Result<(), Verdict> {
        match self.freshness {
            Freshness::Current => {}
            Freshness::Unconfirmed if state.auth.login.is_none() || !touches_data(called) => {}
            _ => self.await_users(cx, state, called)?,
        }
        if is_discovery(cx, state, called, args) {
            return Ok(());
        }
        let Some(login) = &state.auth.login else {
            if called.has(Flags::NO_AUTH) {
                return Ok(());
            }
            return Err(cx.reject_or_abort(state, called, &LoginError::Missing.to_string()));
        };
        let user = login.user();
        // Rights may have been taken away since the commands were queued.
        let queued = state.multi.queued.as_ref().filter(|_| called.id == Id::EXEC);
        let checked = check(user, called, &args.from(0).collect::<Vec<_>>())
            .and_then(|()| queued.map_or(Ok(()), |queued| check_again(user, queued.calls())));
        let Err(refusal) = checked else { return Ok(()) };
        let (error, event) = (refusal.error(user), refusal.into_event(user, context_of(state)));
        state.last = Some(called);
        self.log_refusal(event, &state.describe(cx.now), cx.now);
        Err(cx.reject_or_abort(state, called, &error))
    }

    /// Holds a command back, for a while, unless the users are current.
    pub(crate) fn await_users(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        called: &'static Command,
    ) -> Result<(), Verdict> {
        if self.freshness == Freshness::Current {
            return Ok(());
        }
        if cx.sends_away(state.mode()) {
            return cx.send_away(state, called);
        }
        // Blocking commands wait longer and get another error, because workers exit on `CLUSTERDOWN`.
        let blocks = called.has(Flags::BLOCKING) && state.multi.queued.is_none();
        let (timeout, error) =
            if blocks { (OUTAGE_MAX, NO_MAJORITY) } else { (cx.settings.timeout, CUT_OFF) };
        if cx.now.since(*state.auth.blocked_since.get_or_insert(cx.now)) < timeout {
            return Err(cx.try_later(state));
        }
        // Only `EXEC` refuses a transaction. Without its `MULTI`, the pipelined rest could run command by command.
        match called.id {
            Id::EXEC if state.multi.queued.take().is_some() => state.multi.watched.clear(),
            Id::MULTI | Id::DISCARD | Id::UNWATCH | Id::RESET | Id::QUIT => return Ok(()),
            _ if state.multi.queued.is_some() => return Ok(()),
            _ => {}
        }
        Err(cx.reject(state, called, error))
    }

    /// Logs a connection in, for `AUTH` or `HELLO`. A failure leaves the connection's user as it was.
    pub(crate) fn log_in(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        name: &[u8],
        password: &[u8],
    ) -> Result<(), Verdict> {
        let called = state.called();
        let attempt =
            self.guard.borrow_mut().log_in((name, password), state.client.address.ip(), cx.now);
        match attempt {
            Ok(login) => {
                state.auth.login = Some(login);
                Ok(())
            }
            // A throttled login is delayed, because libraries would take any error for a wrong password.
            Err(LoginError::Throttled) => Err(cx.try_later(state)),
            Err(error) => {
                self.await_users(cx, state, called)?;
                let object = called.name.to_ascii_uppercase().into_bytes();
                let (context, user) = (context_of(state), name.to_vec());
                let event = Event { reason: Reason::Auth, context, object, user };
                self.log_refusal(event, &state.describe(cx.now), cx.now);
                Err(state.fail(&error.to_string()))
            }
        }
    }

    /// Adds an entry to `ACL LOG`. `client` is the client's line in `CLIENT LIST`.
    pub(crate) fn log_refusal(&self, event: Event, client: &str, now: Time) {
        self.guard.borrow_mut().log.add(event, client.trim_end().to_owned(), now);
    }

    /// Has the core keep as many refusals as `acllog-max-len` says.
    pub(crate) fn limit_refusals(&self, cx: &Context) {
        self.guard.borrow_mut().log.limit(cx.stats.parameters.size(Parameter::RefusalsMax));
    }

    /// This core's entries of `ACL LOG`, under IDs that no other core uses.
    pub(crate) fn refusals(&self, cx: &Context) -> Vec<LogEntry> {
        let (core, smp) = (u64::from(cx.settings.core), u64::from(cx.settings.smp));
        self.guard()
            .log
            .entries()
            .map(|entry| LogEntry { id: entry.id * smp + core, ..entry.clone() })
            .collect()
    }
}

fn context_of(state: &Connection) -> &'static str {
    if state.multi.queued.is_some() { "multi" } else { "toplevel" }
}

/// Logs a command of administration that was let through.
pub(crate) fn audit(state: &Connection, called: &'static Command, args: Args<'_>) {
    let is_logged = match called.id {
        Id::ACL_LOG => args.is(2, "reset"),
        Id::FLUSHALL | Id::FLUSHDB => true,
        _ => called.has(Flags::ADMIN) && !called.has(Flags::UNAUDITED),
    };
    if is_logged {
        let outcome = if state.replies.failure.is_some() { "refused" } else { "accepted" };
        sunstar_acl::audit(
            &state.author(),
            &Note::of(called.id, args).arguments().join(&b' ').escape_ascii().to_string(),
            outcome,
        );
    }
}
