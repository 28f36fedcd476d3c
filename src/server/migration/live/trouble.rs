//! What can go wrong with the source, and what the user is told.

use std::fmt::Display;
use std::io::{self, ErrorKind};

use sunstar_cli::failure::Failure;
use sunstar_client::Reply;

use super::endpoint::Endpoint;
use super::error_code::ErrorCode;

/// Why talking to Redis ended.
#[derive(Debug)]
pub(super) enum Trouble {
    /// A new connection may help.
    Passing(String),
    /// Like `Passing`, from a replica that has lost its primary. The remedy names `--flush`.
    Orphaned(String),
    /// The source cannot be followed.
    Source(String),
    /// The source has changed in a way that the import cannot follow. The remedy names `--flush`.
    Outrun(String),
    /// The fault lies elsewhere.
    Other(Failure),
}

impl Trouble {
    pub(super) fn source(cause: impl Display) -> Self {
        Self::Source(cause.to_string())
    }

    /// The source is no longer the one that was copied.
    pub(super) fn changed(how: &str) -> Self {
        Self::Outrun(format!(
            "{how}, so the target is incomplete: once the source is stable, import again with --flush"
        ))
    }

    pub(super) fn resharded() -> Self {
        Self::changed("slots are moving or a primary was replaced")
    }

    /// A reply to `command` that is an error or has the wrong shape.
    pub(super) fn reply(command: &str, reply: &Reply) -> Self {
        let Reply::Error(error) = reply else {
            return Self::Source(format!("its reply to {command} is not what Redis sends"));
        };
        match ErrorCode::of(error) {
            ErrorCode::Unavailable => Self::Passing(error.clone()),
            ErrorCode::NoPrimary => Self::Orphaned(format!(
                "{error} (if its primary is gone for good, import what it holds with --scan --once --flush)"
            )),
            ErrorCode::Redirected => Self::resharded(),
            ErrorCode::NeedsPassword => {
                Self::source("it needs a password: put it in REDISCLI_AUTH or in the URL")
            }
            _ => Self::Source(format!(
                "it refuses {command} ({error}): allow the command, or import an RDB file"
            )),
        }
    }

    /// Ends the import.
    pub(super) fn at(self, endpoint: &Endpoint) -> Failure {
        let names_flush = matches!(self, Self::Orphaned(_) | Self::Outrun(_));
        let failure = match self {
            Self::Passing(cause) | Self::Orphaned(cause) => Failure::unreachable(format!(
                "Redis at {endpoint}: {cause}; check that it runs, its address, and whether it uses TLS (rediss://)"
            )),
            Self::Source(cause) | Self::Outrun(cause) => {
                Failure::failed(format!("Redis at {endpoint}: {cause}"))
            }
            Self::Other(failure) => failure,
        };
        if names_flush { failure.covering_leftovers() } else { failure }
    }
}

/// Whether a reply says that the command is denied, renamed or switched off.
pub(super) fn is_refusal(reply: &Reply) -> bool {
    ErrorCode::in_reply(reply).is_some_and(|code| code == ErrorCode::Denied || code.is_general())
}

impl From<io::Error> for Trouble {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            ErrorKind::InvalidData => Self::Source(format!(
                "TLS failed ({}): check --source-cert and --source-cacert; to pin the certificate of Redis, give it as --source-cacert",
                sunstar_tls::explain(error).to_string().trim_start_matches("TLS: ")
            )),
            ErrorKind::UnexpectedEof => Self::Passing("the connection was closed".to_owned()),
            ErrorKind::WouldBlock => Self::Passing("no answer in time".to_owned()),
            _ => Self::Passing(error.to_string()),
        }
    }
}

impl From<sunstar_rdb::Error> for Trouble {
    fn from(error: sunstar_rdb::Error) -> Self {
        match error {
            sunstar_rdb::Error::Io(error) => error.into(),
            sunstar_rdb::Error::Truncated => io::Error::from(ErrorKind::UnexpectedEof).into(),
            error => Self::Source(format!("its snapshot cannot be read: {error}")),
        }
    }
}

impl From<Failure> for Trouble {
    fn from(failure: Failure) -> Self {
        Self::Other(failure)
    }
}
