//! What can go wrong with the source, and what the user is told.

use std::fmt::Display;
use std::io::{self, ErrorKind};

use sunstar_cli::failure::Failure;
use sunstar_client::Reply;

use super::endpoint::Endpoint;

/// Why talking to Redis ended.
#[derive(Debug)]
pub(super) enum Trouble {
    /// A new connection may help.
    Passing(String),
    /// The source cannot be followed.
    Source(String),
    /// The fault lies elsewhere.
    Other(Failure),
}

impl Trouble {
    pub(super) fn source(cause: impl Display) -> Self {
        Self::Source(cause.to_string())
    }

    /// The source is no longer the one that was copied.
    pub(super) fn changed(how: &str) -> Self {
        Self::Source(format!(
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
        match error.split(' ').next().unwrap_or_default() {
            "LOADING" | "BUSY" | "CLUSTERDOWN" | "MASTERDOWN" => Self::Passing(error.clone()),
            "NOMASTERLINK" => Self::Passing(format!(
                "{error} (if its primary is gone for good, import what it holds with --scan --once --flush)"
            )),
            "MOVED" | "ASK" | "TRYAGAIN" => Self::resharded(),
            "NOAUTH" => Self::source("it needs a password: put it in REDISCLI_AUTH or in the URL"),
            _ => Self::Source(format!(
                "it refuses {command} ({error}): allow the command, or import an RDB file"
            )),
        }
    }

    /// Ends the import.
    pub(super) fn at(self, endpoint: &Endpoint) -> Failure {
        match self {
            Self::Passing(cause) => Failure::unreachable(format!(
                "Redis at {endpoint}: {cause}; check that it runs, its address, and whether it uses TLS (rediss://)"
            )),
            Self::Source(cause) => Failure::failed(format!("Redis at {endpoint}: {cause}")),
            Self::Other(failure) => failure,
        }
    }
}

/// Whether a reply says that the command is denied, renamed or switched off.
pub(super) fn is_refusal(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(error) if error.starts_with("NOPERM") || error.starts_with("ERR"))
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
