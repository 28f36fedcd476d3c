//! Sends requests to a node's admin port, and polls with a timeout.

use std::io;
use std::time::{Duration, Instant};

use serde::de::DeserializeOwned;
use sunstar_admin::{GroupError, GroupRefusal};
use sunstar_cli::failure::Failure;

use super::http;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// An effectively infinite timeout. A much longer one would overflow `Instant`.
const TIMEOUT_MAX: Duration = Duration::from_hours(100 * 365 * 24);

const NO_RESPONSE_HINT: &str = "see whether the node runs, or name one that does with --admin-addr";

/// The reason why a request to an admin port failed.
#[derive(Debug)]
pub enum AdminError {
    /// No node responded, or the response could not be parsed.
    NoResponse(String),
    /// The node is starting and reports only its progress. Treated like no response.
    Starting(String),
    /// The node rejected the request.
    Refused(GroupRefusal),
}

/// Posts `body` to the node at `address`, and parses its JSON response.
///
/// # Errors
/// If the node does not respond, or rejects the request.
pub fn post_json<T: DeserializeOwned>(
    address: &str,
    path: &str,
    body: &str,
    timeout: Duration,
) -> Result<T, AdminError> {
    parse_json_response(address, http::post(address, path, body, timeout))
}

/// Parses a node's JSON response.
///
/// # Errors
/// If the request failed or was rejected, or the body is not a `T`.
pub fn parse_json_response<T: DeserializeOwned>(
    address: &str,
    response: io::Result<http::Response>,
) -> Result<T, AdminError> {
    let no_response = |cause: String| AdminError::NoResponse(format!("{address}: {cause}"));
    let response = response.map_err(|error| no_response(error.to_string()))?;
    if response.code == 200 {
        return serde_json::from_slice(&response.body)
            .map_err(|error| no_response(format!("answered what is not understood: {error}")));
    }
    Err(serde_json::from_slice(&response.body)
        .map_or_else(|_| AdminError::from_status(address, &response, ""), AdminError::Refused))
}

impl AdminError {
    /// Builds the error for a status other than 200. `context` is inserted after the status code in the message.
    pub(crate) fn from_status(address: &str, response: &http::Response, context: &str) -> Self {
        let cause =
            format!("{address}: answered {}{context}: {}", response.code, response.error_message());
        if response.is_starting() { Self::Starting(cause) } else { Self::NoResponse(cause) }
    }

    /// Unwraps a response field that the shard master leaves out until it has raised its version.
    ///
    /// # Errors
    /// If the field is missing.
    pub fn require_started<T>(part: Option<T>) -> Result<T, Self> {
        part.ok_or_else(|| {
            let (message, remedy) = ("the cluster is starting".to_owned(), "try again".to_owned());
            Self::Refused(GroupRefusal { reason: GroupError::NotReady, message, remedy })
        })
    }

    /// Returns the human-readable cause, without the remedy.
    pub fn cause(&self) -> &str {
        match self {
            Self::NoResponse(cause) | Self::Starting(cause) => cause,
            Self::Refused(refusal) => &refusal.message,
        }
    }

    /// Returns the human-readable cause and remedy.
    pub fn text(&self) -> String {
        let remedy =
            if let Self::Refused(refusal) = self { &refusal.remedy } else { NO_RESPONSE_HINT };
        format!("{}; {remedy}", self.cause())
    }

    /// Returns the exit code: 1 if the request was rejected, 3 if there was no response and its outcome is unknown.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Refused(_) => 1,
            Self::NoResponse(_) | Self::Starting(_) => 3,
        }
    }

    /// Returns the reason, cause and remedy as JSON.
    pub fn json(&self) -> serde_json::Value {
        match self {
            Self::NoResponse(cause) | Self::Starting(cause) => {
                serde_json::json!({ "reason": "silent", "message": cause, "remedy": NO_RESPONSE_HINT })
            }
            Self::Refused(refusal) => serde_json::json!(refusal),
        }
    }
}

impl From<AdminError> for Failure {
    fn from(error: AdminError) -> Self {
        Self::new(error.text(), error.exit_code())
    }
}

/// Paces a polling loop until a deadline. The time spent on requests counts toward the deadline.
pub struct PollTimer {
    polls_left: u128,
    deadline: Instant,
}

impl PollTimer {
    /// Creates a timer whose deadline is `time` from now.
    pub fn with_timeout(time: Duration) -> Self {
        let time = time.min(TIMEOUT_MAX);
        Self { polls_left: time.as_millis() / POLL_INTERVAL.as_millis(), deadline: now() + time }
    }

    /// Returns the number of polls that remain, or 0 after the deadline.
    pub fn polls_left(&self) -> u128 {
        if self.time_left().is_zero() { 0 } else { self.polls_left }
    }

    /// Returns the time until the deadline.
    pub fn time_left(&self) -> Duration {
        self.deadline.saturating_duration_since(now())
    }

    /// Sleeps for one poll interval. Returns false without sleeping if the deadline has passed.
    #[expect(clippy::disallowed_methods, reason = "another process is waited for, by asking it")]
    pub fn wait(&mut self) -> bool {
        let Some(left) = self.polls_left().checked_sub(1) else { return false };
        self.polls_left = left;
        std::thread::sleep(POLL_INTERVAL);
        true
    }
}

/// Returns the current instant, for deadlines.
#[expect(clippy::disallowed_methods, reason = "people wait, and say how long")]
pub fn now() -> Instant {
    Instant::now()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_starting_node_is_known_by_its_status_and_code() {
        let starts = |code, body: &str| {
            let response = http::Response { code, body: body.into() };
            matches!(parse_json_response::<u8>("a:1", Ok(response)), Err(AdminError::Starting(_)))
        };
        assert!(starts(503, "recovering: applied 20 of 80 log entries\n"));
        assert!(!starts(503, "n1 is recovering: 3 log entries left to apply in g1\n"));
        assert!(!starts(500, "recovering: 1 of 2 cores\n"));
    }
}
