//! Checks a native client's frames. Each operation needs the rights of the Redis command that does the same.

use std::net::SocketAddr;

use sunstar_acl::{Demand, Guard, Login, SessionCipher, User};
use sunstar_base::call::arguments_of;
use sunstar_base::{AlignedBuf, Freshness, GroupId, Index, NodeId, SessionId, Time};
use sunstar_commands::Id;
use sunstar_commands::rights::KeyAccess;
use sunstar_wire::WireError;
use sunstar_wire::backup::BackupRequest;
use sunstar_wire::client::{
    Answer, Operation, OperationKind, Operations, Outcome, ReplyBuilder, ReplyHead, Request,
    RequestBuilder, Status, WriteBatch, encode_close_session, parse_reply, parse_request, route,
};
use sunstar_wire::frame::{Frame, FrameKind, trusted_frames};

use super::rights::{Refusal, check, check_call};

/// A native client that was let in.
#[derive(Debug)]
pub struct NativeClient {
    login: Login,
    address: SocketAddr,
    /// Of a restricted user.
    cipher: Option<SessionCipher>,
    /// As the guard has it.
    freshness: Freshness,
}

/// What becomes of a frame.
#[derive(Debug)]
pub enum Screened {
    /// It goes to the reactor.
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

    /// The same client after the guard has changed, unless its connection is to be closed.
    pub fn renewed(&self, guard: &Guard) -> Option<Self> {
        Some(Self::new(guard, guard.renew(&self.login)?, self.address))
    }

    /// Whether [`screen`](Self::screen) would pass every frame.
    #[inline]
    pub fn needs_no_check(&self) -> bool {
        self.cipher.is_none() && self.freshness == Freshness::Current
    }

    /// Judges a frame.
    ///
    /// # Errors
    /// If it is no request.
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
            None => self.with_real_session(request),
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
            self.log(guard, Refusal::command(b"backup"), now);
            Outcome::Denied
        };
        refused((backup.request, backup.group), outcome, ReplyBuilder::new())
    }

    fn log(&self, guard: &mut Guard, refusal: Refusal, now: Time) {
        guard.log.add(
            refusal.into_event(self.login.user(), "native"),
            format!("addr={}", self.address),
            now,
        );
    }

    /// An answer for each operation, if any of them is denied.
    fn denials(
        &self,
        guard: &mut Guard,
        operations: Operations<'_>,
        now: Time,
    ) -> Option<ReplyBuilder> {
        let user = Some(self.login.user()).filter(|_| !self.login.is_unrestricted())?;
        let refusal =
            operations.clone().find_map(|operation| check_operation(user, &operation).err())?;
        self.log(guard, refusal, now);
        let mut answers = ReplyBuilder::new();
        for operation in operations {
            let status = if check_operation(user, &operation).is_ok() {
                Status::Aborted
            } else {
                Status::Denied
            };
            answers.push(Answer { status, number: 0, index: Index::ZERO, position: 0 }, None);
        }
        Some(answers)
    }

    fn with_real_session(&self, request: Request<'_>) -> Result<Screened, WireError> {
        let Some(cipher) = &self.cipher else { return Ok(Screened::Passed) };
        let mut frame = Vec::new();
        match request {
            Request::Write(batch) => {
                encode_write(&batch, cipher.decrypt(batch.group, batch.session), &mut frame)?;
            }
            Request::CloseSession { request, group, session } => {
                encode_close_session(request, group, cipher.decrypt(group, session), &mut frame);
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

/// The frame is built anew: in a crafted one, the session's bytes could also be part of a key that was checked.
fn encode_write(
    batch: &WriteBatch<'_>,
    session: SessionId,
    out: &mut Vec<u8>,
) -> Result<(), WireError> {
    let mut builder = RequestBuilder::new();
    if batch.atomic {
        builder.make_atomic();
    }
    for operation in batch.operations() {
        if !builder.fits(operation.key.len() + operation.value.len() + operation.expected.len()) {
            return Err(WireError::TooMany {
                what: "commands",
                count: batch.len(),
                max: builder.len(),
            });
        }
        builder.push(&operation);
    }
    builder.encode_write(batch.request, batch.group, session, batch.lowest_awaited, out);
    Ok(())
}

fn check_operation(user: &User, operation: &Operation<'_>) -> Result<(), Refusal> {
    let key = operation.key;
    match operation.kind {
        OperationKind::Get | OperationKind::Compare => {
            check(user, Id::GET.command(), &[b"GET", key])
        }
        OperationKind::Put => check(user, Id::SET.command(), &[b"SET", key]),
        OperationKind::CompareAndSet => check(user, Id::SET.command(), &[b"SET", key, b"", b"GET"]),
        OperationKind::Append => check(user, Id::APPEND.command(), &[b"APPEND", key]),
        OperationKind::Delete => check(user, Id::DEL.command(), &[b"DEL", key]),
        OperationKind::Increment => check(user, Id::INCRBY.command(), &[b"INCRBY", key]),
        OperationKind::Call if let Some(args) = arguments_of(operation.value) => {
            check_call(user, &args)
        }
        OperationKind::Call | OperationKind::Unknown(_) => Err(Refusal::command(b"(unknown)")),
    }
}
