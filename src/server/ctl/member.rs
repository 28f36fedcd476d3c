//! `sunstar ctl member replace`: readmits a node that lost its data directory.
//!
//! Each request advances the replacement as far as possible and returns the remaining steps, so the command polls until
//! none remain. It can safely be interrupted, and repeated through another node.
//!
//! Each group first removes the old incarnation, which needs a majority without that node. The new one then catches up
//! and becomes a voter. If the node that leads a replacement fails, the next leader of `g0` continues it. If the
//! replaced node starts with yet another empty directory, the replacement begins again. Nodes that are down learn of it
//! when they return.

use std::fmt::Write as _;
use std::process::ExitCode;
use std::time::Duration;

use clap::ArgMatches;
use sunstar_admin::{GroupError, ReplacementProgress, ReplacementStep};
use sunstar_base::{Incarnation, NodeId};
use sunstar_cli::failure::Failure;
use sunstar_cli::wants_json;
use sunstar_remote::admin_request::{AdminError, PollTimer};
use sunstar_remote::master::MasterClient;

use super::outcome::{ChangeError, print_outcome};

/// The timeout of one request, which is long because the node contacts every group.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(25);
/// The minimum timeout of one request, even if the overall deadline is closer.
const REQUEST_TIMEOUT_MIN: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct ReplaceCommand {
    client: MasterClient,
    node: NodeId,
    incarnation: Option<Incarnation>,
    /// How long to wait for the replacement to finish. Zero means not to wait.
    wait_timeout: Duration,
    as_json: bool,
}

impl ReplaceCommand {
    /// Parses the arguments of `ctl member replace`.
    ///
    /// # Errors
    /// If the node ID or the incarnation is malformed.
    pub(crate) fn from_args(matches: &ArgMatches) -> Result<Self, Failure> {
        let text = |id: &str| matches.get_one::<String>(id).cloned();
        let incarnation = text("incarnation").map(|text| text.parse()).transpose();
        let seconds = matches.get_one::<u64>("timeout").copied().unwrap_or_default();
        let waits = !matches.get_flag("no-wait");
        Ok(Self {
            client: MasterClient::from_args(matches),
            node: text("node").unwrap_or_default().parse().map_err(Failure::usage)?,
            incarnation: incarnation.map_err(Failure::usage)?,
            wait_timeout: Duration::from_secs(if waits { seconds } else { 0 }),
            as_json: wants_json(matches),
        })
    }

    /// Polls until the replacement finishes, and prints its state. Exit code 0: done, or nothing to do.
    pub(crate) fn run(&self) -> ExitCode {
        print_outcome(self.execute(), self.as_json, replacement_table)
    }

    fn execute(&self) -> Result<ReplacementProgress, ChangeError> {
        let mut timer = PollTimer::with_timeout(self.wait_timeout);
        let mut last = None;
        loop {
            match self.request(&timer) {
                Ok(replacement) if replacement.is_done() || self.wait_timeout.is_zero() => {
                    return Ok(replacement);
                }
                Ok(replacement) if timer.polls_left() == 0 => {
                    return Err(timeout_error(&replacement));
                }
                Ok(replacement) => last = Some(replacement),
                // Also retry on `NoChange` (nothing to replace), because the restarted node may not have connected yet.
                Err(error)
                    if (error.is_no_response() || error.has_reason(GroupError::NoChange))
                        && timer.polls_left() > 0 => {}
                Err(error) => {
                    // If the deadline cut off the last request, report a timeout with the last known state.
                    let last = last.filter(|_| error.is_no_response());
                    return Err(last.as_ref().map_or(error.into(), timeout_error));
                }
            }
            timer.wait();
        }
    }

    fn request(&self, timer: &PollTimer) -> Result<ReplacementProgress, AdminError> {
        let timeout = if self.wait_timeout.is_zero() {
            REQUEST_TIMEOUT
        } else {
            timer.time_left().clamp(REQUEST_TIMEOUT_MIN, REQUEST_TIMEOUT)
        };
        self.client.replace_node(self.node, self.incarnation, timeout)
    }
}

/// Builds the error for a replacement that has not finished in time.
fn timeout_error(replacement: &ReplacementProgress) -> ChangeError {
    let table = replacement_table(replacement);
    let text =
        format!("the replacement is not finished; repeat the command to continue it:\n{table}");
    let json = serde_json::json!({ "reason": "late", "replacement": replacement });
    ChangeError { failure: Failure::no_response(text), json }
}

fn replacement_table(replacement: &ReplacementProgress) -> String {
    let ReplacementProgress { node, incarnation, accepted, up, groups } = replacement;
    let state = match (accepted, up) {
        (true, true) => "let in",
        (true, false) => "let in, not up yet; if it lost its disk once more, start it",
        (false, _) => "not let in yet",
    };
    let mut text = format!("{node} as incarnation {incarnation}: {state}\n");
    for group in groups {
        let step = match group.step {
            ReplacementStep::Begun => "its old data still counts",
            ReplacementStep::OldOut => "catching up",
            ReplacementStep::Done => "done",
        };
        let problem = group.trouble.as_ref();
        let reason = problem.map_or_default(|it| format!(": {}; {}", it.message, it.remedy));
        writeln!(text, "{:<4}  {step}{reason}", group.group.to_string()).expect("strings take all");
    }
    text
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;
    use sunstar_admin::{GroupRefusal, GroupReplacementProgress};
    use sunstar_base::GroupId;

    #[test]
    fn table_shows_remaining_steps_and_reasons() {
        let group =
            |id, step, trouble| GroupReplacementProgress { group: GroupId(id), step, trouble };
        let trouble = GroupRefusal {
            reason: GroupError::NoLeader,
            message: "n3 led g2 last and cannot be reached".to_owned(),
            remedy: "ask again shortly".to_owned(),
        };
        let groups = vec![
            group(1, ReplacementStep::Done, None),
            group(2, ReplacementStep::Begun, Some(trouble)),
            group(12, ReplacementStep::OldOut, None),
        ];
        let (node, incarnation) = (NodeId(2), Incarnation(0x00c0_ffee));
        let replacement =
            ReplacementProgress { node, incarnation, accepted: false, up: false, groups };
        assert!(!replacement.is_done());
        expect![[r#"
            n2 as incarnation 0000000000c0ffee: not let in yet
            g1    done
            g2    its old data still counts: n3 led g2 last and cannot be reached; ask again shortly
            g12   catching up
        "#]]
        .assert_eq(&replacement_table(&replacement));
    }
}
