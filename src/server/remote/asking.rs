//! Asking a node at its administration port, and again until something is so.

use std::io;
use std::time::{Duration, Instant};

use serde::de::DeserializeOwned;
use sunstar_admin::{GroupReason, GroupRefusal};
use sunstar_cli::failure::Failure;

use super::http;

/// Between two questions while waiting.
const PAUSE: Duration = Duration::from_millis(100);
/// As good as for ever. An instant much further away would overflow.
const TIME_MAX: Duration = Duration::from_hours(100 * 365 * 24);

/// What to do where nobody answers.
const ASK_ANOTHER: &str = "see whether the node runs, or name one that does with --admin-addr";

/// Why a question has no answer.
#[derive(Debug)]
pub enum Unanswered {
    /// Nobody answers, or not what is understood.
    Silent(String),
    /// The node is starting, and tells only its progress. That counts as silence.
    Starting(String),
    /// It cannot be done so.
    Refused(GroupRefusal),
}

/// Posts `body` to the node at `address`; `timeout`: how long the answer may take.
///
/// # Errors
/// If the node does not answer, or refuses.
pub fn ask<T: DeserializeOwned>(
    address: &str,
    path: &str,
    body: &str,
    timeout: Duration,
) -> Result<T, Unanswered> {
    answer_of(address, http::post(address, path, body, timeout))
}

/// What a node has answered in JSON.
///
/// # Errors
/// If the response is none, a refusal, or not a `T`.
pub fn answer_of<T: DeserializeOwned>(
    address: &str,
    response: io::Result<http::Response>,
) -> Result<T, Unanswered> {
    let silent = |cause: String| Unanswered::Silent(format!("{address}: {cause}"));
    let response = response.map_err(|error| silent(error.to_string()))?;
    if response.code == 200 {
        return serde_json::from_slice(&response.body)
            .map_err(|error| silent(format!("answered what is not understood: {error}")));
    }
    Err(serde_json::from_slice(&response.body)
        .map_or_else(|_| Unanswered::of_status(address, &response, ""), Unanswered::Refused))
}

impl Unanswered {
    /// A response whose status is not 200. `asked` follows that status in the text.
    pub(crate) fn of_status(address: &str, response: &http::Response, asked: &str) -> Self {
        let cause =
            format!("{address}: answered {}{asked}: {}", response.code, response.complaint());
        if response.is_starting() { Self::Starting(cause) } else { Self::Silent(cause) }
    }

    /// A part of an answer that a cluster has only from version 5 on.
    ///
    /// # Errors
    /// If the part is missing.
    pub fn need_version_5<T>(part: Option<T>) -> Result<T, Self> {
        part.ok_or_else(|| {
            let (message, remedy) =
                ("this needs version 5 of the cluster", "finish the upgrade of all nodes");
            Self::Refused(GroupRefusal {
                reason: GroupReason::Refused,
                message: message.into(),
                remedy: remedy.into(),
            })
        })
    }

    /// The cause alone, for people.
    pub fn cause(&self) -> &str {
        match self {
            Self::Silent(cause) | Self::Starting(cause) => cause,
            Self::Refused(refusal) => &refusal.message,
        }
    }

    /// Cause and remedy, for people.
    pub fn text(&self) -> String {
        let remedy = if let Self::Refused(refusal) = self { &refusal.remedy } else { ASK_ANOTHER };
        format!("{}; {remedy}", self.cause())
    }

    /// 1: refused; 3: nobody answers, and what became of it is not known.
    pub fn code(&self) -> u8 {
        match self {
            Self::Refused(_) => 1,
            Self::Silent(_) | Self::Starting(_) => 3,
        }
    }

    /// Reason, cause and remedy, for programs.
    pub fn json(&self) -> serde_json::Value {
        match self {
            Self::Silent(cause) | Self::Starting(cause) => {
                serde_json::json!({ "reason": "silent", "message": cause, "remedy": ASK_ANOTHER })
            }
            Self::Refused(refusal) => serde_json::json!(refusal),
        }
    }
}

impl From<Unanswered> for Failure {
    fn from(why: Unanswered) -> Self {
        Self::new(why.text(), why.code())
    }
}

/// The pauses between questions that a time allows. What the questions take is part of it.
pub struct Pauses {
    left: u128,
    end: Instant,
}

impl Pauses {
    /// The pauses that `time` allows from now on.
    pub fn within(time: Duration) -> Self {
        let time = time.min(TIME_MAX);
        Self { left: time.as_millis() / PAUSE.as_millis(), end: now() + time }
    }

    /// How many there are still.
    pub fn left(&self) -> u128 {
        if self.time_left().is_zero() { 0 } else { self.left }
    }

    /// How much of the time there is still.
    pub fn time_left(&self) -> Duration {
        self.end.saturating_duration_since(now())
    }

    /// Waits a while; false, at once, if the time is over.
    #[expect(clippy::disallowed_methods, reason = "another process is waited for, by asking it")]
    pub fn take_one(&mut self) -> bool {
        let Some(left) = self.left().checked_sub(1) else { return false };
        self.left = left;
        std::thread::sleep(PAUSE);
        true
    }
}

/// The present moment, for deadlines.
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
            matches!(answer_of::<u8>("a:1", Ok(response)), Err(Unanswered::Starting(_)))
        };
        assert!(starts(503, "recovering: applied 20 of 80 log entries\n"));
        assert!(!starts(503, "n1 is recovering: 3 log entries left to apply in g1\n"));
        assert!(!starts(500, "recovering: 1 of 2 cores\n"));
    }
}
