//! The session methods of `Server` and `Handle`.

use std::time::Duration;

use super::command::{Command, RequestId, Session, SessionError, SessionReply};
use crate::api::error::Error;
use crate::api::machine::Replicated;
use crate::driver::handle::Handle;
use crate::driver::remote_calls::Pending;
use crate::driver::server::Server;

impl<M: Replicated<Output = SessionReply<O>>, O: 'static> Server<M> {
    /// Opens a session, which expires once no request has come for `timeout`.
    ///
    /// # Errors
    /// As for [`submit`](Self::submit). It can always be repeated.
    pub fn open_session(
        &self,
        timeout: Duration,
    ) -> impl Future<Output = Result<Session, Error>> + use<M, O> {
        let reply = self.submit(Command::Open(timeout.into()).encode());
        async { reply.await.map(SessionReply::into_session) }
    }

    /// As [`submit`](Self::submit), but a request that has run before returns its first output, and does not run again.
    ///
    /// # Errors
    /// After an outer error, even an unknown outcome, the request can be retried on any member. An inner error is final.
    pub fn submit_once<C: AsRef<[u8]>>(
        &self,
        request: RequestId,
        command: C,
    ) -> impl Future<Output = Result<Result<O, SessionError>, Error>> + use<M, O, C> {
        let reply = self.submit(Command::Run(request, command.as_ref()).encode());
        async { reply.await.map(SessionReply::into_output) }
    }

    /// Ends a session before its timeout, and frees its outputs.
    ///
    /// # Errors
    /// As for [`submit`](Self::submit). It can always be repeated.
    pub fn close_session(
        &self,
        session: Session,
    ) -> impl Future<Output = Result<(), Error>> + use<M, O> {
        self.enqueue(Command::Close(session).encode())
    }
}

impl<M: Replicated<Output = SessionReply<O>>, O: Send + 'static> Handle<M> {
    /// Opens a client session. See [`Server::open_session`].
    pub fn open_session(&self, timeout: Duration) -> Pending<Session> {
        self.submit_and_convert(Command::Open(timeout.into()).encode(), SessionReply::into_session)
    }

    /// Submits a command that runs only once, even if retried. See [`Server::submit_once`].
    pub fn submit_once(
        &self,
        request: RequestId,
        command: impl AsRef<[u8]>,
    ) -> Pending<Result<O, SessionError>> {
        self.submit_and_convert(
            Command::Run(request, command.as_ref()).encode(),
            SessionReply::into_output,
        )
    }

    /// Closes a client session. See [`Server::close_session`].
    pub fn close_session(&self, session: Session) -> Pending<()> {
        self.enqueue(Command::Close(session).encode())
    }
}

impl<O> SessionReply<O> {
    fn into_session(self) -> Session {
        let Self::Opened(session) = self else { unreachable!("opening a session cannot fail") };
        session
    }

    fn into_output(self) -> Result<O, SessionError> {
        match self {
            Self::Output(output) => Ok(output),
            Self::Refused(error) => Err(error),
            Self::Opened(_) | Self::Closed => unreachable!("a request opens and closes nothing"),
        }
    }
}
