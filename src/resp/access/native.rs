//! Checks ACLs for native-protocol requests. Each operation needs the permissions of the equivalent Redis command.
//!
//! A large command is uploaded in pieces, so it cannot be checked on arrival. Instead, a restricted user's permissions
//! are attached to the request that runs it, and the group checks them. Pieces carry their user's owner ID, so that
//! such a user cannot use another's pieces.

use std::net::SocketAddr;

use sunstar_acl::{Acl, CommandRequest, Login, SessionCipher, User};
use sunstar_base::call::{arguments_of, call_of};
use sunstar_base::limits::CALL_MAX;
use sunstar_base::stage::{Envelope, Owner, Stage, operations_of};
use sunstar_base::{AlignedBuf, Freshness, GroupId, Index, NodeId, SessionId, Time};
use sunstar_client::collections::Cursor;
use sunstar_commands::rights::{KeyAccess, command_of_operation};
use sunstar_kv::{sequence_position, sequence_with_user};
use sunstar_txn::envelope::{self, LockCall};
use sunstar_txn::locks::WaitNotice;
use sunstar_wire::WireError;
use sunstar_wire::backup::BackupRequest;
use sunstar_wire::client::{
    Answer, Operation, OperationKind, Operations, Outcome, ReplyBuilder, ReplyHead, ReplyView,
    Request, RequestBuilder, Status, encode_close_session, encode_open_session, parse_reply,
    parse_request, peek_id_and_group,
};
use sunstar_wire::frame::{Frame, FrameKind, trusted_frames};
use sunstar_wire::resp::{Reader, Token};

use super::permissions::{AclViolation, authorize, check_call, encode_permissions};

/// An authenticated native client.
#[derive(Debug)]
pub struct NativeClient {
    login: Login,
    address: SocketAddr,
    /// The cipher that hides the real session IDs from a restricted user.
    session_id_cipher: Option<SessionCipher>,
    /// Whether this core's ACL users were current when the client's login was last revalidated.
    users_freshness: Freshness,
    /// Whether the user's permissions have changed, or were in doubt, since the client connected.
    may_have_lost_rights: bool,
    /// Whether the cluster is of a version whose records of `ONCE` know their users.
    names_user_in_once: bool,
}

/// The result of checking a native client's frame.
#[derive(Debug)]
pub enum FrameDecision {
    /// The frame goes to the reactor.
    Allowed,
    /// The reactor receives this rewritten frame in place of the original.
    ForwardRewritten(AlignedBuf),
    /// The frame is rejected with this reply.
    Refused(Vec<u8>),
}

impl NativeClient {
    /// Creates the state of a client that `acl` has authenticated.
    pub fn new(acl: &Acl, login: Login, address: SocketAddr) -> Self {
        let session_id_cipher =
            (!login.is_unrestricted()).then(|| acl.session_cipher(login.user()));
        let users_freshness = acl.users_freshness();
        let names_user_in_once = acl.users().has_cluster_key();
        Self {
            login,
            address,
            session_id_cipher,
            users_freshness,
            may_have_lost_rights: false,
            names_user_in_once,
        }
    }

    /// Returns this client with updated permissions after an ACL change, or `None` if it must be disconnected.
    pub fn with_current_permissions(&self, acl: &Acl) -> Option<Self> {
        let login = acl.refresh_login(&self.login)?;
        let may_have_lost_rights = self.may_have_lost_rights
            || !login.has_same_permissions_as(&self.login)
            || acl.users_freshness() != Freshness::Current;
        Some(Self { may_have_lost_rights, ..Self::new(acl, login, self.address) })
    }

    /// Whether [`authorize`](Self::authorize) would pass every frame.
    #[inline]
    pub fn needs_no_check(&self) -> bool {
        self.session_id_cipher.is_none() && self.users_freshness == Freshness::Current
    }

    /// Checks a frame against the client's permissions.
    ///
    /// # Errors
    /// If the frame is not a request.
    pub fn authorize(
        &self,
        acl: &mut Acl,
        frame: &Frame<'_>,
        now: Time,
    ) -> Result<FrameDecision, WireError> {
        if frame.kind == FrameKind::Backup {
            return Ok(self.authorize_backup(acl, &BackupRequest::parse(frame)?, now));
        }
        let request = parse_request(frame)?;
        let denials = match request {
            Request::Map { .. } => return Ok(FrameDecision::Allowed),
            _ if self.users_freshness != Freshness::Current => {
                let (id, group) = peek_id_and_group(frame)?;
                return Ok(reject_frame(id, group, Outcome::NotLeader, ReplyBuilder::new()));
            }
            Request::Read(batch) => self.denial_replies(acl, batch.operations(), now),
            Request::Write(batch) => self.denial_replies(acl, batch.operations(), now),
            Request::OpenSession { .. } | Request::CloseSession { .. } => None,
        };
        let Some(answers) = denials else { return self.rewrite_request(request) };
        let (id, group) = peek_id_and_group(frame)?;
        Ok(reject_frame(id, group, Outcome::Denied, answers))
    }

    /// Encrypts the session IDs in the reactor's replies if the user is restricted, and withholds the events of feeds
    /// that it may no longer be allowed to read.
    pub fn encrypt_session_ids(&self, mut replies: Vec<u8>) -> Vec<u8> {
        let Some(cipher) = &self.session_id_cipher else { return replies };
        let frames = AlignedBuf::copy_of(&replies);
        replies.clear();
        for frame in trusted_frames(&frames) {
            match parse_reply(&frame) {
                Ok(ReplyView { head, .. }) if head.session != SessionId(0) => {
                    let session = cipher.encrypt(head.group, head.session);
                    ReplyBuilder::new().encode(&ReplyHead { session, ..head }, &mut replies);
                }
                Ok(reply)
                    if self.may_have_lost_rights
                        && reply.head.request == 0
                        && reply.answers().any(|(_, it)| is_feed_reply(it)) =>
                {
                    withhold_feed_replies(&reply, &mut replies);
                }
                _ => replies.extend_from_slice(frame.bytes),
            }
        }
        replies
    }

    fn authorize_backup(&self, acl: &mut Acl, backup: &BackupRequest, now: Time) -> FrameDecision {
        let outcome = if self.users_freshness != Freshness::Current {
            Outcome::NotLeader
        } else if self.login.user().permits(CommandRequest::for_admin(), Some(KeyAccess::READ)) {
            return FrameDecision::Allowed;
        } else {
            self.log_denial(acl, AclViolation::denied_command(b"backup"), now);
            Outcome::Denied
        };
        reject_frame(backup.request_id, backup.group, outcome, ReplyBuilder::new())
    }

    fn log_denial(&self, acl: &mut Acl, denial: AclViolation, now: Time) {
        let event = denial.into_event(self.login.user(), "native");
        acl.denial_log.add(event, format!("addr={}", self.address), now);
    }

    /// If the ACL denies any command of a frame, logs the denial and returns a reply for each of its commands.
    fn denial_replies(
        &self,
        acl: &mut Acl,
        operations: Operations<'_>,
        now: Time,
    ) -> Option<ReplyBuilder> {
        let user = (!self.login.is_unrestricted()).then_some(self.login.user())?;
        let owner = upload_owner_id(self.session_id_cipher.as_ref()?);
        let check = |operation: &Operation<'_>| check_operation(user, owner, operation);
        let denial = operations.clone().find_map(|operation| check(&operation).err())?;
        self.log_denial(acl, denial, now);
        let mut answers = ReplyBuilder::new();
        for operation in operations {
            let status = if check(&operation).is_ok() { Status::Aborted } else { Status::Denied };
            answers.push(Answer { status, number: 0, index: Index::ZERO, position: 0 }, None);
        }
        Some(answers)
    }

    /// Rewrites the request of a user with ACL restrictions: decrypts the session ID, tags commands that are uploaded
    /// in pieces with the user's owner ID, and names the user in `ONCE`.
    fn rewrite_request(&self, request: Request<'_>) -> Result<FrameDecision, WireError> {
        let Some(cipher) = &self.session_id_cipher else { return Ok(FrameDecision::Allowed) };
        let (mut frame, user, owner) = (Vec::new(), self.login.user(), upload_owner_id(cipher));
        match request {
            Request::Write(batch) => {
                let mut builder =
                    reencode_request(batch.operations(), user, owner, self.names_user_in_once)?;
                if batch.atomic {
                    builder.make_atomic();
                }
                let (session, lowest) =
                    (cipher.decrypt(batch.group, batch.session), batch.lowest_awaited);
                builder.encode_write(batch.request, batch.group, session, lowest, &mut frame);
            }
            Request::Read(batch) if batch.operations().any(|it| it.kind == OperationKind::Call) => {
                let builder =
                    reencode_request(batch.operations(), user, owner, self.names_user_in_once)?;
                builder.encode_read(batch.request, batch.group, &mut frame);
            }
            Request::CloseSession { request, group, session } => {
                encode_close_session(request, group, cipher.decrypt(group, session), &mut frame);
            }
            // Strip `owner`, which names a gateway. Otherwise a user could pose as that gateway and close its sessions.
            Request::OpenSession { request, group, owner: Some(_) } => {
                encode_open_session(request, group, &mut frame);
            }
            Request::Read(_) | Request::OpenSession { .. } | Request::Map { .. } => {
                return Ok(FrameDecision::Allowed);
            }
        }
        Ok(FrameDecision::ForwardRewritten(AlignedBuf::copy_of(&frame)))
    }
}

/// Rewrites a frame of wake-ups so that the readers of feeds fetch their replies by a renewal, which is checked.
fn withhold_feed_replies(wakeups: &ReplyView<'_>, out: &mut Vec<u8>) {
    let mut answers = ReplyBuilder::new();
    for (answer, reply) in wakeups.answers() {
        let notice = WaitNotice { token: answer.number.cast_unsigned(), renew_ms: 0 }.encode();
        answers.push(answer, Some(if is_feed_reply(reply) { &notice } else { reply }));
    }
    answers.encode(&wakeups.head, out);
}

/// Whether a reply begins with a cursor. If a pop's key looks like one, that only costs its client a renewal.
fn is_feed_reply(reply: &[u8]) -> bool {
    let mut reader = Reader::new(reply);
    matches!(reader.token(), Ok(Token::Array(2)))
        && matches!(reader.token(), Ok(Token::Bulk(text)) if Cursor::parse(text).is_some())
}

fn reject_frame(
    request: u64,
    group: GroupId,
    outcome: Outcome,
    mut answers: ReplyBuilder,
) -> FrameDecision {
    let head =
        ReplyHead { request, group, outcome, session: SessionId(0), leader: NodeId(0), epoch: 0 };
    let mut reply = Vec::new();
    answers.encode(&head, &mut reply);
    FrameDecision::Refused(reply)
}

/// Returns the owner ID attached to the pieces in which an ACL-restricted user uploads a large command. The ID is
/// unique to the user, and the same on every node.
fn upload_owner_id(cipher: &SessionCipher) -> Owner {
    (cipher.encrypt(GroupId(0), SessionId(0)).0 | 1).to_le_bytes()
}

/// Re-encodes a request. Patching in place is unsafe: in a crafted frame, the session ID could overlap a checked key.
fn reencode_request(
    operations: Operations<'_>,
    user: &User,
    owner: Owner,
    names_user_in_once: bool,
) -> Result<RequestBuilder, WireError> {
    let (mut builder, count) = (RequestBuilder::new(), operations.len());
    for mut operation in operations {
        let mut run = None;
        if operation.kind == OperationKind::Call {
            let args = arguments_of(operation.value).unwrap_or_default();
            if let Some(Stage::Run(token, envelope)) = Stage::read(&args) {
                let grants = &encode_permissions(user);
                run = Some(Stage::Run(token, Envelope { grants, ..envelope }).to_call());
            } else if let Some(at) = sequence_position(&args).filter(|_| names_user_in_once) {
                let sequence = sequence_with_user(args[at], user.name());
                run = Some(call_of([&args[..at], &[&sequence[..]], &args[at + 1..]].concat()));
            }
            if !operation.expected.is_empty() {
                operation.expected = &owner;
            }
        }
        let operation = Operation { value: run.as_deref().unwrap_or(operation.value), ..operation };
        let size = operation.key.len() + operation.value.len() + operation.expected.len();
        if operation.value.len() > CALL_MAX || !builder.fits(size) {
            return Err(WireError::TooManyItems { what: "commands", count, max: builder.len() });
        }
        builder.push(&operation);
    }
    Ok(builder)
}

fn check_operation(
    user: &User,
    owner: Owner,
    operation: &Operation<'_>,
) -> Result<(), AclViolation> {
    let args = (operation.kind == OperationKind::Call).then(|| arguments_of(operation.value));
    let Some(args) = args.flatten() else {
        return check_native_command(user, operation.kind.number(), operation.key);
    };
    if let Some(stage) = Stage::read(&args) {
        let is_own = stage.token().is_none_or(|token| token.starts_with(&owner));
        return if is_own { Ok(()) } else { Err(AclViolation::denied_command(args[0])) };
    }
    // Joining or leaving a lock queue needs no permission, because any command may have to wait for a lock.
    if let Some(envelope::Envelope::LockRequest(call)) = envelope::Envelope::read(&args)
        && matches!(call, LockCall::QueueUntilUnlocked(..) | LockCall::LeaveQueue(_))
    {
        return Ok(());
    }
    match operations_of(&args) {
        Some(all) => all.iter().try_for_each(|it| check_native_command(user, it.kind, it.key)),
        None => check_call(user, &args),
    }
}

fn check_native_command(user: &User, kind: u8, key: &[u8]) -> Result<(), AclViolation> {
    let (command, args, count) = command_of_operation(kind, key)
        .ok_or_else(|| AclViolation::denied_command(b"(unknown)"))?;
    authorize(user, command, &args[..count])
}
