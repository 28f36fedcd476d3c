//! Authenticates Redis clients, and checks each command before it is executed.

use std::cell::{Ref, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use sunstar_acl::{Acl, DenialEvent, DenialReason, LogEntry, Login, LoginError, LoginPolicy};
use sunstar_base::{Freshness, Time};
use sunstar_commands::{Command, Flags, Id};

use super::discovery::is_discovery_command;
use super::permissions::{authorize, encode_permissions, recheck_calls};
use crate::connection::{Connection, LoggedArgs};
use crate::context::{Context, touches_data};
use crate::node::Parameter;
use crate::protocol::{Args, Verdict};

const STALE_ACL_ERROR: &str =
    "CLUSTERDOWN The cluster is down: this node reaches no majority, or lacks the newest users";

#[derive(Debug)]
pub(crate) struct AccessControl {
    /// The core's ACL state, shared with its other listeners.
    pub(crate) acl: Rc<RefCell<Acl>>,
    /// Whether this core's ACL users are current. Cached here because every command checks it.
    users_freshness: Freshness,
    /// The permissions of each restricted user, encoded for scripts, by name. Cleared when the users change.
    script_permissions: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl Default for AccessControl {
    fn default() -> Self {
        let users_freshness = Freshness::Current;
        let acl = Rc::new(Acl::new(LoginPolicy::default(), users_freshness).into());
        Self { acl, users_freshness, script_permissions: BTreeMap::new() }
    }
}

impl AccessControl {
    pub(crate) fn acl(&self) -> Ref<'_, Acl> {
        self.acl.borrow()
    }

    pub(crate) const fn users_freshness(&self) -> Freshness {
        self.users_freshness
    }

    pub(crate) fn set_acl(&mut self, acl: &Rc<RefCell<Acl>>) {
        (self.acl, self.users_freshness) = (acl.clone(), acl.borrow().users_freshness());
        self.script_permissions.clear();
    }

    /// Returns the permissions to send with a connection's script; empty for an unrestricted user.
    pub(crate) fn script_permissions_for(&mut self, state: &Connection) -> &[u8] {
        let user = state.auth.login.as_ref().expect("scripts need a login").user();
        if user.has_all_permissions() {
            return &[];
        }
        let cached = self.script_permissions.entry(user.name().to_vec());
        cached.or_insert_with(|| encode_permissions(user))
    }

    #[inline]
    pub(crate) fn needs_no_check(&self, state: &Connection) -> bool {
        self.users_freshness == Freshness::Current
            && state.auth.login.as_ref().is_some_and(Login::is_unrestricted)
    }

    /// Checks a command against the connection's login and permissions. The error says whether it waits or was rejected.
    pub(crate) fn authorize(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        command: &'static Command,
        args: Args<'_>,
    ) -> Result<(), Verdict> {
        match self.users_freshness {
            Freshness::Current => {}
            Freshness::Unconfirmed if state.auth.login.is_none() || !touches_data(command) => {}
            _ => self.delay_while_acl_is_stale(cx, state, command)?,
        }
        if is_discovery_command(cx, state, command, args) {
            return Ok(());
        }
        let Some(login) = &state.auth.login else {
            if command.has(Flags::NO_AUTH) {
                return Ok(());
            }
            return Err(cx.reject_or_abort(state, command, &LoginError::NoCredentials.to_string()));
        };
        let user = login.user();
        // Permissions may have been revoked since the commands were queued.
        let queued = state.multi.queued.as_ref().filter(|_| command.id == Id::EXEC);
        let checked = authorize(user, command, &args.iter_from(0).collect::<Vec<_>>())
            .and_then(|()| queued.map_or(Ok(()), |it| recheck_calls(user, it.key_command_args())));
        let Err(denial) = checked else { return Ok(()) };
        let (error, event) = (denial.error(user), denial.into_event(user, acl_log_context(state)));
        state.last_command = Some(command);
        self.log_denial(event, &state.client_list_line(cx.now), cx.now);
        self.acl.borrow_mut().denial_log.probe_count += u64::from(state.is_probing(command));
        Err(cx.reject_or_abort(state, command, &error))
    }

    /// Whether [`Self::authorize`] would let a command on keys run at once. Logs and answers nothing.
    pub(crate) fn permits(
        &self,
        state: &Connection,
        command: &'static Command,
        args: Args<'_>,
    ) -> bool {
        let login =
            state.auth.login.as_ref().filter(|_| self.users_freshness == Freshness::Current);
        login.is_some_and(|it| {
            authorize(it.user(), command, &args.iter_from(0).collect::<Vec<_>>()).is_ok()
        })
    }

    /// Delays a command while this node's copy of the ACL users may be stale, and rejects it after a timeout.
    pub(crate) fn delay_while_acl_is_stale(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        command: &'static Command,
    ) -> Result<(), Verdict> {
        if self.users_freshness == Freshness::Current {
            return Ok(());
        }
        if cx.rejects_data_commands(state.mode()) {
            return cx.reject_and_close(state, command);
        }
        cx.delay_or_reject(state, command, STALE_ACL_ERROR)
    }

    /// Logs a connection in, for `AUTH` or `HELLO`. A failure leaves the connection's user as it was.
    pub(crate) fn log_in(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        name: &[u8],
        password: &[u8],
    ) -> Result<(), Verdict> {
        let command = state.command();
        let attempt =
            self.acl.borrow_mut().log_in(name, password, state.client.address.ip(), cx.now);
        match attempt {
            Ok(login) => {
                state.auth.login = Some(login);
                Ok(())
            }
            // A throttled login is delayed, because libraries would take any error for a wrong password.
            Err(LoginError::Throttled) => Err(cx.postpone_command_briefly(state)),
            Err(error) => {
                self.delay_while_acl_is_stale(cx, state, command)?;
                let object = command.name.to_ascii_uppercase().into_bytes();
                let (context, user) = (acl_log_context(state), name.to_vec());
                let event = DenialEvent { reason: DenialReason::Auth, context, object, user };
                self.log_denial(event, &state.client_list_line(cx.now), cx.now);
                Err(state.fail(&error.to_string()))
            }
        }
    }

    /// Adds an entry to `ACL LOG`. `client` is the client's line in `CLIENT LIST`.
    pub(crate) fn log_denial(&self, event: DenialEvent, client: &str, now: Time) {
        self.acl.borrow_mut().denial_log.add(event, client.trim_end().to_owned(), now);
    }

    /// Limits this core's `ACL LOG` to `acllog-max-len` entries.
    pub(crate) fn limit_acl_log(&self, cx: &Context) {
        let limit = cx.stats.node_parameters.get_usize(Parameter::AclLogMax);
        self.acl.borrow_mut().denial_log.set_limit(limit);
    }

    /// This core's entries of `ACL LOG`, under IDs that no other core uses.
    pub(crate) fn acl_log_entries(&self, cx: &Context) -> Vec<LogEntry> {
        let (core, smp) = (u64::from(cx.settings.core), u64::from(cx.settings.core_count));
        let renumber = |entry: &LogEntry| LogEntry { id: entry.id * smp + core, ..entry.clone() };
        self.acl().denial_log.entries().map(renumber).collect()
    }
}

fn acl_log_context(state: &Connection) -> &'static str {
    if state.multi.queued.is_some() { "multi" } else { "toplevel" }
}

pub(crate) fn is_audited(command: &Command, args: Args<'_>) -> bool {
    match command.id {
        Id::ACL_LOG => args.is_word(2, "reset"),
        Id::FLUSHALL | Id::FLUSHDB => true,
        _ => command.has(Flags::ADMIN) && !command.has(Flags::UNAUDITED),
    }
}

/// Writes a command to the audit log. `args` must hold no secret.
pub(crate) fn audit_command(state: &Connection, args: Args<'_>) {
    let outcome = if state.replies.last_error_code.is_some() { "refused" } else { "accepted" };
    let line = LoggedArgs::new(args).arguments().join(&b' ');
    sunstar_acl::audit(&state.audit_identity(), &line.escape_ascii().to_string(), outcome);
}
