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
    Err(serde_json::from_slice(&response.body).map_or_else(
        |_| silent(format!("answered {}: {}", response.code, response.complaint())),
        Unanswered::Refused,
    ))
}

impl Unanswered {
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

    /// Cause and remedy, for people.
    pub fn text(&self) -> String {
        let (message, remedy) = match self {
            Self::Silent(cause) => (cause.as_str(), ASK_ANOTHER),
            Self::Refused(refusal) => (refusal.message.as_str(), refusal.remedy.as_str()),
        };
        format!("{message}; {remedy}")
    }

    /// 1: refused; 3: nobody answers, and what became of it is not known.
    pub fn code(&self) -> u8 {
        match self {
            Self::Refused(_) => 1,
            Self::Silent(_) => 3,
        }
    }

    /// Reason, cause and remedy, for programs.
    pub fn json(&self) -> serde_json::Value {
        match self {
            Self::Silent(cause) => {
                serde_json::json!({ "reason": "silent", "message": cause, "remedy": ASK_ANOTHER })
            }
            Self::Refused(refusal) => serde_json::json!(refusal),
        }
    }
}

impl From<Unanswered> for Failure {
    fn from(why: Unanswered) -> Self {
        Self { text: why.text(), code: why.code() }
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
