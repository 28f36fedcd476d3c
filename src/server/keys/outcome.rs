//! The outcome of a single-key command, printed as text or JSON.

use std::io::{self, ErrorKind, IsTerminal, Write};
use std::process::ExitCode;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use sunstar_cli::failure::Failure;

use crate::base::signal::SEQUENCE_FORGOTTEN;
use crate::client::{ClientError, Reply};

#[derive(Debug)]
pub(super) enum KeyCommandOutcome {
    /// A put succeeded, or a delete removed its key.
    Done,
    Length(i64),
    /// The value that a get returned.
    Value(Vec<u8>),
    /// The name of a new session.
    Session(String),
    NotFound,
    /// The command was not and will not be executed.
    Rejected(String),
    /// The command may or may not have been executed.
    Unknown(String),
    /// No node has answered, so nothing was sent.
    Unreachable(String),
    /// The command is invalid, so it was not sent.
    Invalid(String),
}

impl From<ClientError> for KeyCommandOutcome {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Command(_) => Self::Invalid(error.to_string()),
            ClientError::Rejected(_) => Self::Rejected(error.to_string()),
            ClientError::Unknown(_) | ClientError::Reply => {
                Self::Unknown(format!("{error}; `sunstar get` shows what the key holds"))
            }
        }
    }
}

impl KeyCommandOutcome {
    /// Converts a reply of `ONCE` or `SESSION` that is not the command's result.
    pub(super) fn from_error_reply(reply: Reply) -> Self {
        match reply {
            Reply::Error(text) if text == SEQUENCE_FORGOTTEN => Self::Unknown(text),
            Reply::Error(text) => Self::Rejected(
                text.replace("SESSION OPEN", "`sunstar session`")
                    .replace("sequence number", "--sequence"),
            ),
            _ => Self::Rejected("another command has used this --sequence: count up".to_owned()),
        }
    }

    /// Prints the outcome and returns the exit code.
    pub(super) fn report(&self, as_json: bool) -> ExitCode {
        let mut output = io::stdout().lock();
        let printed =
            if as_json { writeln!(output, "{}", self.json()) } else { self.print(&mut output) };
        match printed.and_then(|()| output.flush()) {
            // A broken pipe is not an error, because a reader such as `head` exits early.
            Err(error) if error.kind() != ErrorKind::BrokenPipe => {
                let code = Failure::general(format!("standard output: {error}")).report();
                // Failing to print is fatal only for `get` and `session`. For a write, the exit code must say whether the write happened.
                if matches!(self, Self::Value(_) | Self::Session(_)) {
                    return code;
                }
            }
            _ => {}
        }
        self.to_failure().map_or(ExitCode::SUCCESS, |failure| failure.report())
    }

    fn print(&self, output: &mut (impl Write + IsTerminal)) -> io::Result<()> {
        match self {
            Self::Done => writeln!(output, "OK"),
            Self::Length(length) => writeln!(output, "{length}"),
            Self::Session(name) => writeln!(output, "{name}"),
            Self::Value(value) => {
                let is_line_open = output.is_terminal() && !value.ends_with(b"\n");
                output.write_all(value)?;
                if is_line_open { writeln!(output) } else { Ok(()) }
            }
            _ => Ok(()),
        }
    }

    fn json(&self) -> Value {
        let failed =
            |outcome: &str, message: &str| json!({ "outcome": outcome, "message": message });
        match self {
            Self::Done => json!({ "outcome": "done" }),
            Self::Length(length) => json!({ "outcome": "done", "length": length }),
            Self::Value(value) => {
                with_bytes(json!({ "outcome": "done", "length": value.len() }), "value", value)
            }
            Self::Session(name) => json!({ "outcome": "done", "session": name }),
            Self::NotFound => json!({ "outcome": "not_found" }),
            Self::Rejected(message) => failed("rejected", message),
            Self::Unknown(message) => failed("unknown", message),
            Self::Unreachable(message) => failed("unreachable", message),
            Self::Invalid(message) => failed("invalid", message),
        }
    }

    fn to_failure(&self) -> Option<Failure> {
        match self {
            Self::Done | Self::Length(_) | Self::Value(_) | Self::Session(_) => None,
            Self::NotFound => Some(Failure::not_found("no such key")),
            Self::Rejected(message) => Some(Failure::general(message)),
            Self::Unknown(message) | Self::Unreachable(message) => {
                Some(Failure::no_response(message))
            }
            Self::Invalid(message) => Some(Failure::usage(message)),
        }
    }
}

/// Adds `bytes` to a JSON object: as the field `name` if they are UTF-8, or else as `name_base64`.
pub(super) fn with_bytes(mut object: Value, name: &str, bytes: &[u8]) -> Value {
    match str::from_utf8(bytes) {
        Ok(text) => object[name] = text.into(),
        Err(_) => object[format!("{name}_base64")] = STANDARD.encode(bytes).into(),
    }
    object
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::{Doubt, Rejection};

    #[test]
    fn unknown_outcome_is_distinguished_from_rejection() {
        for (error, name, code) in [
            (ClientError::Rejected(Rejection::NoLeader), "rejected", 1),
            (ClientError::Unknown(Doubt::TimedOut), "unknown", 3),
        ] {
            let outcome = KeyCommandOutcome::from(error);
            assert_eq!(outcome.json()["outcome"], name);
            assert_eq!(outcome.to_failure().map(|failure| failure.exit_code), Some(code));
        }
    }
}
