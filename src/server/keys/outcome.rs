//! What became of a command on a key, for people and for programs.

use std::io::{self, ErrorKind, IsTerminal, Write};
use std::process::ExitCode;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use sunstar_cli::failure::Failure;

use crate::client::ClientError;

#[derive(Debug)]
pub(super) enum Outcome {
    /// A put, or a delete that found its key.
    Done,
    /// An append: the value's new length.
    Length(i64),
    /// A get.
    Value(Vec<u8>),
    NotFound,
    /// It did not and will not happen.
    Rejected(String),
    /// It may have happened.
    Unknown(String),
    /// No node has answered, so nothing was sent.
    Unreachable(String),
    /// No node would take it, so nothing was sent.
    Invalid(String),
}

impl From<ClientError> for Outcome {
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

impl Outcome {
    /// Prints it, and gives the exit code.
    pub(super) fn report(&self, as_json: bool) -> ExitCode {
        let mut output = io::stdout().lock();
        let printed =
            if as_json { writeln!(output, "{}", self.json()) } else { self.print(&mut output) };
        match printed.and_then(|()| output.flush()) {
            // A reader that has gone, such as `head`, has all that it wants.
            Err(error) if error.kind() != ErrorKind::BrokenPipe => {
                let code = Failure::failed(format!("standard output: {error}")).report();
                // The code of a write must go on saying whether it has happened.
                if matches!(self, Self::Value(_)) {
                    return code;
                }
            }
            _ => {}
        }
        self.failure().map_or(ExitCode::SUCCESS, |failure| failure.report())
    }

    fn print(&self, output: &mut (impl Write + IsTerminal)) -> io::Result<()> {
        match self {
            Self::Done => writeln!(output, "OK"),
            Self::Length(length) => writeln!(output, "{length}"),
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
            Self::Value(value) => match str::from_utf8(value) {
                Ok(text) => json!({ "outcome": "done", "length": value.len(), "value": text }),
                Err(_) => {
                    json!({ "outcome": "done", "length": value.len(), "value_base64": STANDARD.encode(value) })
                }
            },
            Self::NotFound => json!({ "outcome": "not_found" }),
            Self::Rejected(message) => failed("rejected", message),
            Self::Unknown(message) => failed("unknown", message),
            Self::Unreachable(message) => failed("unreachable", message),
            Self::Invalid(message) => failed("invalid", message),
        }
    }

    fn failure(&self) -> Option<Failure> {
        match self {
            Self::Done | Self::Length(_) | Self::Value(_) => None,
            Self::NotFound => Some(Failure::not_found("no such key")),
            Self::Rejected(message) => Some(Failure::failed(message)),
            Self::Unknown(message) | Self::Unreachable(message) => {
                Some(Failure::unreachable(message))
            }
            Self::Invalid(message) => Some(Failure::usage(message)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::{Doubt, Rejection};

    #[test]
    fn a_write_in_doubt_is_told_apart_from_one_that_did_not_happen() {
        for (error, name, code) in [
            (ClientError::Rejected(Rejection::NoLeader), "rejected", 1),
            (ClientError::Unknown(Doubt::TimedOut), "unknown", 3),
        ] {
            let outcome = Outcome::from(error);
            assert_eq!(outcome.json()["outcome"], name);
            assert_eq!(outcome.failure().map(|failure| failure.code), Some(code));
        }
    }
}
