//! Checks a native client's frames. Each operation needs the rights of the Redis command that does the same.
//!
//! No node sees a staged call whole. So a restricted user's rights are written into the step that runs it, for the group
//! to check. Its calls also get an owner of its own, and it may name no other owner's pieces.

use std::net::SocketAddr;

use sunstar_acl::{Demand, Guard, Login, SessionCipher, User};
use sunstar_base::call::arguments_of;
use sunstar_base::limits::CALL_MAX;
use sunstar_base::stage::{Envelope, Owner, Stage, operations_of};
use sunstar_base::{AlignedBuf, Freshness, GroupId, Index, NodeId, SessionId, Time};
use sunstar_commands::rights::{KeyAccess, command_of_operation};
use sunstar_txn::envelope::{self, LockCall};
use sunstar_wire::WireError;
use sunstar_wire::backup::BackupRequest;
use sunstar_wire::client::{
    Answer, Operation, OperationKind, Operations, Outcome, ReplyBuilder, ReplyHead, Request,
    RequestBuilder, Status, encode_close_session, encode_open_session, parse_reply, parse_request,
    route,
};
use sunstar_wire::frame::{Frame, FrameKind, trusted_frames};

use super::rights::{Violation, check, check_call, grants_of};

/// A native client that was let in.
#[derive(Debug)]
pub struct NativeClient {
    login: Login,
    address: SocketAddr,
    /// The cipher that hides the real session IDs from a restricted user.
    cipher: Option<SessionCipher>,
    /// Whether the guard had the current users when the client was last renewed.
    freshness: Freshness,
}

/// What becomes of a native client's frame after its check.
#[derive(Debug)]
pub enum Screened {
    /// The frame goes to the reactor.
    Passed,
    /// This frame goes to the reactor instead.
    Replaced(AlignedBuf),
    /// This reply goes to the client.
    Refused(Vec<u8>),
}

impl NativeClient {
    /// A client that `guard` has admitted.
    pub fn new(guard: &Guard, login: Login, address: SocketAddr) -> Self {
        let cipher = (!login.is_unrestricted()).then(|| guard.session_cipher(login.user()));
        Self { login, address, cipher, freshness: guard.freshness() }
    }

    /// This client with its rights after the guard has changed; `None` if its connection is to be closed.
    pub fn renewed(&self, guard: &Guard) -> Option<Self> {
        Some(Self::new(guard, guard.renew(&self.login)?, self.address))
    }

    /// Whether [`screen`](Self::screen) would pass every frame.
    #[inline]
    pub fn needs_no_check(&self) -> bool {
        self.cipher.is_none() && self.freshness == Freshness::Current
    }

    /// Checks a frame against the client's rights.
    ///
    /// # Errors
    /// If the frame is not a request.
    pub fn screen(
        &self,
        guard: &mut Guard,
        frame: &Frame<'_>,
        now: Time,
    ) -> Result<Screened, WireError> {
        if frame.kind == FrameKind::Backup {
            return Ok(self.screen_backup(guard, &BackupRequest::parse(frame)?, now));
        }
        let request = parse_request(frame)?;
        let denials = match request {
            Request::Map { .. } => return Ok(Screened::Passed),
            _ if self.freshness != Freshness::Current => {
                return Ok(refused(route(frame)?, Outcome::NotLeader, ReplyBuilder::new()));
            }
            Request::Read(batch) => self.denials(guard, batch.operations(), now),
            Request::Write(batch) => self.denials(guard, batch.operations(), now),
            Request::OpenSession { .. } | Request::CloseSession { .. } => None,
        };
        match denials {
            Some(answers) => Ok(refused(route(frame)?, Outcome::Denied, answers)),
            None => self.rewritten(request),
        }
    }

    /// The reactor's replies as this client may see them.
    pub fn conceal_sessions(&self, mut replies: Vec<u8>) -> Vec<u8> {
        let Some(cipher) = &self.cipher else { return replies };
        let frames = AlignedBuf::copy_of(&replies);
        replies.clear();
        for frame in trusted_frames(&frames) {
            match parse_reply(&frame).map(|reply| reply.head) {
                Ok(head) if head.session != SessionId(0) => {
                    let session = cipher.encrypt(head.group, head.session);
                    ReplyBuilder::new().encode(&ReplyHead { session, ..head }, &mut replies);
                }
                _ => replies.extend_from_slice(frame.bytes),
            }
        }
        replies
    }

    fn screen_backup(&self, guard: &mut Guard, backup: &BackupRequest, now: Time) -> Screened {
        let outcome = if self.freshness != Freshness::Current {
            Outcome::NotLeader
        } else if self.login.user().permits(Demand::administration(), Some(KeyAccess::READ)) {
            return Screened::Passed;
        } else {
            self.log(guard, Violation::command(b"backup"), now);
            Outcome::Denied
        };
        refused((backup.request, backup.group), outcome, ReplyBuilder::new())
    }

    fn log(&self, guard: &mut Guard, refusal: Violation, now: Time) {
        let event = refusal.into_event(self.login.user(), "native");
        guard.log.add(event, format!("addr={}", self.address), now);
    }

    /// An answer for each operation, if any of them is denied.
    fn denials(
        &self,
        guard: &mut Guard,
        operations: Operations<'_>,
        now: Time,
    ) -> Option<ReplyBuilder> {
        let user = Some(self.login.user()).filter(|_| !self.login.is_unrestricted())?;
        let owner = owner_by(self.cipher.as_ref()?);
        let check = |operation: &Operation<'_>| check_operation(user, owner, operation);
        let refusal = operations.clone().find_map(|operation| check(&operation).err())?;
        self.log(guard, refusal, now);
        let mut answers = ReplyBuilder::new();
        for operation in operations {
            let status = if check(&operation).is_ok() { Status::Aborted } else { Status::Denied };
            answers.push(Answer { status, number: 0, index: Index::ZERO, position: 0 }, None);
        }
        Some(answers)
    }

    /// The request with its real session, and its calls with their owner.
    fn rewritten(&self, request: Request<'_>) -> Result<Screened, WireError> {
        let Some(cipher) = &self.cipher else { return Ok(Screened::Passed) };
        let (mut frame, user, owner) = (Vec::new(), self.login.user(), owner_by(cipher));
        match request {
            Request::Write(batch) => {
                let mut builder = rebuild(batch.operations(), user, owner)?;
                if batch.atomic {
                    builder.make_atomic();
                }
                let (session, lowest) =
                    (cipher.decrypt(batch.group, batch.session), batch.lowest_awaited);
                builder.encode_write(batch.request, batch.group, session, lowest, &mut frame);
            }
            Request::Read(batch) if batch.operations().any(|it| it.kind == OperationKind::Call) => {
                let builder = rebuild(batch.operations(), user, owner)?;
                builder.encode_read(batch.request, batch.group, &mut frame);
            }
            Request::CloseSession { request, group, session } => {
                encode_close_session(request, group, cipher.decrypt(group, session), &mut frame);
            }
            // In a gateway's name the user could close that gateway's sessions.
            Request::OpenSession { request, group, owner: Some(_) } => {
                encode_open_session(request, group, &mut frame);
            }
            Request::Read(_) | Request::OpenSession { .. } | Request::Map { .. } => {
                return Ok(Screened::Passed);
            }
        }
        Ok(Screened::Replaced(AlignedBuf::copy_of(&frame)))
    }
}

fn refused(
    (request, group): (u64, GroupId),
    outcome: Outcome,
    mut answers: ReplyBuilder,
) -> Screened {
    let head =
        ReplyHead { request, group, outcome, session: SessionId(0), leader: NodeId(0), epoch: 0 };
    let mut reply = Vec::new();
    answers.encode(&head, &mut reply);
    Screened::Refused(reply)
}

/// The owner of a restricted user's pieces: the same on every node, and no other user's.
fn owner_by(cipher: &SessionCipher) -> Owner {
    (cipher.encrypt(GroupId(0), SessionId(0)).0 | 1).to_le_bytes()
}

/// Builds a frame anew. Patching a crafted one is unsafe: the session's bytes could also be part of a checked key.
fn rebuild(
    operations: Operations<'_>,
    user: &User,
    owner: Owner,
) -> Result<RequestBuilder, WireError> {
    let (mut builder, count) = (RequestBuilder::new(), operations.len());
    for mut operation in operations {
        let mut run = None;
        if operation.kind == OperationKind::Call {
            let stage = arguments_of(operation.value).and_then(|args| Stage::read(&args));
            if let Some(Stage::Run(token, envelope)) = stage {
                let grants = &grants_of(user);
                run = Some(Stage::Run(token, Envelope { grants, ..envelope }).to_call());
            }
            if !operation.expected.is_empty() {
                operation.expected = &owner;
            }
        }
        let operation = Operation { value: run.as_deref().unwrap_or(operation.value), ..operation };
        let size = operation.key.len() + operation.value.len() + operation.expected.len();
        if operation.value.len() > CALL_MAX || !builder.fits(size) {
            return Err(WireError::TooMany { what: "commands", count, max: builder.len() });
        }
        builder.push(&operation);
    }
    Ok(builder)
}

fn check_operation(user: &User, owner: Owner, operation: &Operation<'_>) -> Result<(), Violation> {
    let args = (operation.kind == OperationKind::Call).then(|| arguments_of(operation.value));
    let Some(args) = args.flatten() else {
        return check_native(user, operation.kind.number(), operation.key);
    };
    if let Some(stage) = Stage::read(&args) {
        let is_own = stage.token().is_none_or(|token| token.starts_with(&owner));
        return if is_own { Ok(()) } else { Err(Violation::command(args[0])) };
    }
    // Any command may have to wait for a lock.
    if let Some(envelope::Envelope::Locks(LockCall::Queue(..) | LockCall::Leave(_))) =
        envelope::Envelope::read(&args)
    {
        return Ok(());
    }
    match operations_of(&args) {
        Some(all) => all.iter().try_for_each(|it| check_native(user, it.kind, it.key)),
        None => check_call(user, &args),
    }
}

fn check_native(user: &User, kind: u8, key: &[u8]) -> Result<(), Violation> {
    let (command, args, count) =
        command_of_operation(kind, key).ok_or_else(|| Violation::command(b"(unknown)"))?;
    check(user, command, &args[..count])
}
