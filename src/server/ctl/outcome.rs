//! Prints the result of a command that changes the cluster, as text or JSON.

use std::process::ExitCode;

use serde::Serialize;
use serde_json::{Value, json};
use sunstar_cli::failure::Failure;
use sunstar_cli::{out, outln};
use sunstar_remote::admin_request::AdminError;

/// The reason why a cluster change failed or did not finish.
#[derive(Debug)]
pub(super) struct ChangeError {
    pub(super) failure: Failure,
    pub(super) json: Value,
}

impl ChangeError {
    /// Creates an error. `kind` is the [`Failure`] constructor that sets the exit code.
    pub(super) fn new(
        kind: fn(String) -> Failure,
        reason: &str,
        message: &str,
        remedy: &str,
    ) -> Self {
        let json = json!({ "reason": reason, "message": message, "remedy": remedy });
        Self { failure: kind(format!("{message}; {remedy}")), json }
    }

    pub(super) fn report(&self, as_json: bool) -> ExitCode {
        if as_json {
            outln!("{}", self.json);
        }
        self.failure.report()
    }
}

impl From<AdminError> for ChangeError {
    fn from(error: AdminError) -> Self {
        Self { json: error.json(), failure: error.into() }
    }
}

/// Prints the state after a change, as JSON or formatted by `table`, or else the error.
pub(super) fn print_outcome<T: Serialize>(
    outcome: Result<T, ChangeError>,
    as_json: bool,
    table: fn(&T) -> String,
) -> ExitCode {
    match outcome {
        Ok(state) if as_json => outln!("{}", serde_json::to_string(&state).expect("plain data")),
        Ok(state) => out!("{}", table(&state)),
        Err(error) => return error.report(as_json),
    }
    ExitCode::SUCCESS
}
