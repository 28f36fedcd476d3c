//! `sunstar ctl member replace`: a node that lost its data directory comes back.
//!
//! The node asked does what can be done and says what is left; here it is asked again until nothing
//! is. Whoever interrupts this, and repeats it later with another node, loses nothing.

use std::fmt::Write as _;
use std::process::ExitCode;
use std::time::Duration;

use clap::ArgMatches;
use sunstar_admin::{GroupReason, Replacement, ReplacementStep};
use sunstar_base::{Incarnation, NodeId};
use sunstar_cli::failure::Failure;
use sunstar_cli::is_json;
use sunstar_remote::asking::{Pauses, Unanswered};
use sunstar_remote::master::Master;

use super::outcome::{Trouble, conclude};

/// How long one question may take: every group is asked.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(25);
/// The same, at least, however little time there is.
const ANSWER_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// What was typed.
#[derive(Debug)]
pub(crate) struct ReplaceCommand {
    nodes: Master,
    node: NodeId,
    incarnation: Option<Incarnation>,
    /// How long to wait until it is done; not at all if zero.
    wait: Duration,
    as_json: bool,
}

impl ReplaceCommand {
    /// Reads what was typed after `ctl member replace`.
    ///
    /// # Errors
    /// If node or incarnation are none.
    pub(crate) fn read(matches: &ArgMatches) -> Result<Self, Failure> {
        let text = |id: &str| matches.get_one::<String>(id).cloned();
        let incarnation = text("incarnation").map(|text| text.parse()).transpose();
        let seconds = matches.get_one::<u64>("timeout").copied().unwrap_or_default();
        let waits = !matches.get_flag("no-wait");
        Ok(Self {
            nodes: Master::read(matches),
            node: text("node").unwrap_or_default().parse().map_err(Failure::usage)?,
            incarnation: incarnation.map_err(Failure::usage)?,
            wait: Duration::from_secs(if waits { seconds } else { 0 }),
            as_json: is_json(matches),
        })
    }

    /// Asks until it is done, and shows how far it is. Exit code 0: it is done, or was so already.
    pub(crate) fn run(&self) -> ExitCode {
        conclude(self.carry_out(), self.as_json, table)
    }

    fn carry_out(&self) -> Result<Replacement, Trouble> {
        let mut pauses = Pauses::within(self.wait);
        let mut last = None;
        loop {
            match self.ask(&pauses) {
                Ok(replacement) if replacement.is_done() || self.wait.is_zero() => {
                    return Ok(replacement);
                }
                Ok(replacement) if pauses.left() == 0 => return Err(late(&replacement)),
                Ok(replacement) => last = Some(replacement),
                // With no change to make, the node may only be about to call.
                Err(why)
                    if (why.is_silence() || why.is(GroupReason::NoChange)) && pauses.left() > 0 => {
                }
                Err(why) => {
                    // The time may have been over before the last question was answered.
                    let last = last.filter(|_| why.is_silence());
                    return Err(last.as_ref().map_or(why.into(), late));
                }
            }
            pauses.take_one();
        }
    }

    fn ask(&self, pauses: &Pauses) -> Result<Replacement, Unanswered> {
        let timeout = if self.wait.is_zero() {
            ANSWER_TIMEOUT
        } else {
            pauses.time_left().clamp(ANSWER_TIMEOUT_MIN, ANSWER_TIMEOUT)
        };
        self.nodes.replace(self.node, self.incarnation, timeout)
    }
}

/// It is not done in time; it may be yet.
fn late(replacement: &Replacement) -> Trouble {
    let text = format!(
        "the replacement is not finished; repeat the command to continue it:\n{}",
        table(replacement)
    );
    let json = serde_json::json!({ "reason": "late", "replacement": replacement });
    Trouble { failure: Failure::unreachable(text), json }
}

fn table(replacement: &Replacement) -> String {
    let Replacement { node, incarnation, accepted, up, groups } = replacement;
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
        let trouble = group.trouble.as_ref();
        let why = trouble.map(|it| format!(": {}; {}", it.message, it.remedy)).unwrap_or_default();
        writeln!(text, "{:<4}  {step}{why}", group.group.to_string()).expect("strings take all");
    }
    text
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;
    use sunstar_admin::{GroupRefusal, GroupReplacement};
    use sunstar_base::GroupId;

    #[test]
    fn the_table_says_what_is_left_and_why() {
        let group =
            |number, step, trouble| GroupReplacement { group: GroupId(number), step, trouble };
        let trouble = GroupRefusal {
            reason: GroupReason::NoLeader,
            message: "n3 led g2 last and cannot be reached".to_owned(),
            remedy: "ask again shortly".to_owned(),
        };
        let groups = vec![
            group(1, ReplacementStep::Done, None),
            group(2, ReplacementStep::Begun, Some(trouble)),
            group(12, ReplacementStep::OldOut, None),
        ];
        let (node, incarnation) = (NodeId(2), Incarnation(0x00c0_ffee));
        let replacement = Replacement { node, incarnation, accepted: false, up: false, groups };
        assert!(!replacement.is_done());
        expect![[r#"
            n2 as incarnation 0000000000c0ffee: not let in yet
            g1    done
            g2    its old data still counts: n3 led g2 last and cannot be reached; ask again shortly
            g12   catching up
        "#]]
        .assert_eq(&table(&replacement));
    }
}
