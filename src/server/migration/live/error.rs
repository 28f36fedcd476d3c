//! Errors from the source Redis, and their messages for the user.

use std::fmt::Display;
use std::io::{self, ErrorKind};

use sunstar_cli::failure::Failure;
use sunstar_client::Reply;

use super::endpoint::Endpoint;
use super::error_code::ErrorCategory;

pub(super) type LiveResult<T> = Result<T, LiveError>;

#[derive(Debug)]
pub(super) enum LiveError {
    /// A temporary error that reconnecting may fix.
    Transient(String),
    /// The source Redis is a replica that has lost its primary, perhaps briefly. The text suggests `--flush` already.
    PrimaryLost(String),
    Permanent(String),
    /// The source has changed in a way that the import cannot follow. The message already suggests `--flush`.
    SourceChanged(String),
    /// An import error that the source Redis server did not cause.
    Other(Failure),
}

impl LiveError {
    pub(super) fn permanent(cause: impl Display) -> Self {
        Self::Permanent(cause.to_string())
    }

    /// Builds the error for a source that changed so that the data copied so far is incomplete.
    pub(super) fn source_changed(change: &str) -> Self {
        Self::SourceChanged(format!(
            "{change}, so the target is incomplete: once the source is stable, import again with --flush"
        ))
    }

    pub(super) fn resharded() -> Self {
        Self::source_changed("slots are moving or a primary was replaced")
    }

    /// Builds the error for a reply to `command` that is an error or has an unexpected shape.
    pub(super) fn bad_reply(command: &str, reply: &Reply) -> Self {
        let Reply::Error(error) = reply else {
            return Self::Permanent(format!("its reply to {command} is not what Redis sends"));
        };
        match ErrorCategory::from_message(error) {
            ErrorCategory::Unavailable => Self::Transient(error.clone()),
            ErrorCategory::NoPrimary => Self::PrimaryLost(format!(
                "{error} (if its primary is gone for good, import what it holds with --scan --once --flush)"
            )),
            ErrorCategory::Redirected => Self::resharded(),
            ErrorCategory::NeedsPassword => {
                Self::permanent("it needs a password: put it in REDISCLI_AUTH or in the URL")
            }
            _ => Self::Permanent(format!(
                "it refuses {command} ({error}): allow the command, or import an RDB file"
            )),
        }
    }

    /// Converts this error into the import's final failure, naming `endpoint`.
    pub(super) fn into_failure(self, endpoint: &Endpoint) -> Failure {
        let names_flush = matches!(self, Self::PrimaryLost(_) | Self::SourceChanged(_));
        let failure = match self {
            Self::Transient(cause) | Self::PrimaryLost(cause) => Failure::no_response(format!(
                "Redis at {endpoint}: {cause}; check that it runs, its address, and whether it uses TLS (rediss://)"
            )),
            Self::Permanent(cause) | Self::SourceChanged(cause) => {
                Failure::general(format!("Redis at {endpoint}: {cause}"))
            }
            Self::Other(failure) => failure,
        };
        if names_flush { failure.mark_has_cleanup_hint() } else { failure }
    }
}

/// Whether a reply says that the command is denied, renamed or switched off.
pub(super) fn is_command_denied(reply: &Reply) -> bool {
    ErrorCategory::from_reply(reply)
        .is_some_and(|code| code == ErrorCategory::Denied || code.has_err_prefix())
}

impl From<io::Error> for LiveError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            ErrorKind::InvalidData => Self::Permanent(format!(
                "TLS failed ({}): check --source-cert and --source-cacert; to pin the certificate of Redis, give it as --source-cacert",
                sunstar_tls::explain(error).to_string().trim_start_matches("TLS: ")
            )),
            ErrorKind::UnexpectedEof => Self::Transient("the connection was closed".to_owned()),
            ErrorKind::WouldBlock => Self::Transient("no answer in time".to_owned()),
            _ => Self::Transient(error.to_string()),
        }
    }
}

impl From<sunstar_rdb::Error> for LiveError {
    fn from(error: sunstar_rdb::Error) -> Self {
        match error {
            sunstar_rdb::Error::Io(error) => error.into(),
            sunstar_rdb::Error::Truncated => io::Error::from(ErrorKind::UnexpectedEof).into(),
            error => Self::Permanent(format!("its snapshot cannot be read: {error}")),
        }
    }
}

impl From<Failure> for LiveError {
    fn from(failure: Failure) -> Self {
        Self::Other(failure)
    }
}
