//! `SCRIPT KILL` and `FUNCTION KILL`. As in Redis, they wait for a script until it ends or has run for too long.
//!
//! ```text
//! all gateways: kill overdue rehearsals ─┬─ one was stopped ──────────────▶ OK
//!        ▲                               ├─ none is left from before ─▶ each group: has it stopped one? ─▶ OK or NOTBUSY
//!        └──────────── a pause ──────────┘
//! ```
//!
//! A script in one group runs on every replica, so none may cut it short. But a runaway is soon stopped by its limit,
//! and undone. A read of each group waits for that. The gateways come first, because a rehearsal (trial run at a
//! gateway) may have locked the slots of those reads.

use std::collections::BTreeMap;

use sunstar_base::call::call_of;
use sunstar_base::{Micros, Slot, Time};
use sunstar_client::Reply;
use sunstar_wire::pubsub::{PubSubReply, Request};

use crate::connection::Connection;
use crate::gateway::Gateway;
use crate::plan::{AccessMode, ExecReply, Step, Steps};
use crate::protocol::{Args, CallResult, StepResult, Verdict, encode_request};
use crate::routing::MultiStepJob;

/// The setting for how long a script across groups must have run before it is killed, and its default in milliseconds.
pub(super) const BUSY_THRESHOLD: &str = "busy-reply-threshold";
pub(super) const BUSY_THRESHOLD_MS: &str = "5000";

/// The marker in the response of a gateway that has stopped a script since the `KILL` began.
const KILLED: &[u8] = b"stopped";

pub(super) fn kill(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let cx = &mut gateway.cx;
    if cx.view.map.groups.len() == 1 || !cx.rules.has_rehearsals() || !cx.rules.lists_all_clients()
    {
        return query_stopped_scripts(gateway, state, gateway.cx.now);
    }
    let prefetch = state.prefetch.get_or_insert_default();
    let start = *prefetch.started_at.get_or_insert(cx.now);
    match prefetch.query_response.take() {
        Some(answer) if answer.names.contains(KILLED) => state.reply_ok(),
        Some(answer) if answer.match_count == 0 => query_stopped_scripts(gateway, state, start),
        Some(_) => cx.postpone_briefly(state),
        None => {
            let command = encode_request(["SCRIPT", "STOP", "SINCE", &start.0.to_string()]);
            gateway.pubsub.prefetch(cx, state, Request::Command(state.client.id, &command).into())
        }
    }
}

/// Executes `SCRIPT STOP SINCE time` on this core, for the `KILL` that `caller` began at `time`. The response's count
/// is 1 if an older script is still running here.
pub(super) fn serve_script_kill(gateway: &Gateway, caller: u64, args: Args<'_>) -> PubSubReply {
    let (cx, killer) = (&gateway.cx, &gateway.router.coordination.script_killer);
    let Some(time) = args.get(3).and_then(|it| str::from_utf8(it).ok()?.parse().ok()) else {
        return PubSubReply::default();
    };
    let start = killer.kill_received_at((caller, time), cx.now);
    let threshold_ms = cx.stored.get(BUSY_THRESHOLD).unwrap_or(BUSY_THRESHOLD_MS).parse::<u64>();
    // As in Redis, a threshold of 0 means that no script is killed.
    if let Ok(threshold_ms @ 1..) = threshold_ms {
        killer.request_kill(cx.now, Micros(threshold_ms.saturating_mul(1_000)));
    }
    let match_count = gateway.router.has_script_started_by(cx, start).into();
    let names = killer.has_stopped_since(start).then(|| KILLED.to_vec()).into_iter().collect();
    PubSubReply { match_count, names, is_partial: false }
}

fn query_stopped_scripts(
    gateway: &mut Gateway,
    state: &mut Connection,
    started_at: Time,
) -> Verdict {
    state.prefetch = None;
    let job = KillJob { started_at, is_stopped: false };
    gateway.begin_multi_step(state, AccessMode::Read, job, |steps| {
        let firsts = steps.view.map.ranges().into_iter().map(|(first, _, group)| (group, first));
        for slot in firsts.collect::<BTreeMap<_, _>>().into_values().filter_map(Slot::new) {
            if steps.first_served_slot(slot.number()) == Some(slot) {
                steps.send(Step { slot, tag: 0 }, call_of(["STOPPED"]), true);
            }
        }
    })
}

#[derive(Debug)]
struct KillJob {
    started_at: Time,
    /// Whether a group has stopped a script since the `KILL` began.
    is_stopped: bool,
}

impl MultiStepJob for KillJob {
    fn take(&mut self, _: Step, outcome: CallResult, steps: &mut Steps<'_>) -> StepResult {
        let waited_ms = (steps.now.since(self.started_at).0 / 1_000).cast_signed();
        let reply = outcome.ok().and_then(|it| Reply::read(&it));
        self.is_stopped |= matches!(reply, Some(Reply::Integer(ago_ms)) if ago_ms < waited_ms);
        Ok(())
    }

    fn finish(&mut self, _: &mut Connection) -> Option<ExecReply> {
        let not_busy = "-NOTBUSY No scripts in execution right now.\r\n";
        Some(if self.is_stopped { ExecReply::ok() } else { ExecReply::from_resp3(not_busy) })
    }
}
