//! How a command that changes the cluster ends, for people and for programs.

use std::process::ExitCode;

use serde::Serialize;
use serde_json::{Value, json};
use sunstar_cli::failure::Failure;
use sunstar_remote::asking::Unanswered;

/// Why a change is not done.
#[derive(Debug)]
pub(super) struct Trouble {
    pub(super) failure: Failure,
    pub(super) json: Value,
}

impl Trouble {
    /// `kind`: the constructor of [`Failure`] that has the right exit code.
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
            println!("{}", self.json);
        }
        self.failure.report()
    }
}

impl From<Unanswered> for Trouble {
    fn from(why: Unanswered) -> Self {
        Self { json: why.json(), failure: why.into() }
    }
}

/// Prints what is so after a change, as JSON or by `table`, or why the change is not done.
pub(super) fn conclude<T: Serialize>(
    outcome: Result<T, Trouble>,
    as_json: bool,
    table: fn(&T) -> String,
) -> ExitCode {
    match outcome {
        Ok(state) if as_json => println!("{}", serde_json::to_string(&state).expect("plain data")),
        Ok(state) => print!("{}", table(&state)),
        Err(trouble) => return trouble.report(as_json),
    }
    ExitCode::SUCCESS
}
