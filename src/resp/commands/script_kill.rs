//! `SCRIPT KILL` and `FUNCTION KILL`. As in Redis, they wait for a script until it ends or has run for too long.
//!
//! ```text
//! all gateways: kill overdue rehearsals ─┬─ one was stopped ──────────────▶ OK
//!        ▲                               ├─ none is left from before ─▶ each group: has it stopped one? ─▶ OK or NOTBUSY
//!        └──────────── a pause ──────────┘
//! ```
//!
//! A script in one group runs on every replica, so none may cut it short. But a runaway is soon stopped by its limit,
//! and undone. A read of each group waits for that. The gateways come first, because a rehearsal (a run at a
//! gateway) may have locked the slots of those reads.

use sunstar_base::call::call_of;
use sunstar_base::collections::VecMap;
use sunstar_base::{Micros, Slot, Time};
use sunstar_client::Reply;
use sunstar_wire::pubsub::{PubSubReply, Request};

use crate::connection::Connection;
use crate::gateway::Gateway;
use crate::plan::{AccessMode, ExecReply, StepId, Steps};
use crate::protocol::{Args, CallResult, StepResult, Verdict, encode_request};
use crate::routing::MultiStepJob;

/// The setting for how long a cross-group script runs before `SCRIPT KILL` may stop it, and its default in ms.
pub(super) const BUSY_THRESHOLD_SETTING: &str = "busy-reply-threshold";
pub(super) const DEFAULT_BUSY_THRESHOLD_MS: &str = "5000";

/// The marker in the response of a gateway that has stopped a script since the `KILL` began.
const STOPPED_MARKER: &[u8] = b"stopped";

pub(super) fn kill(gateway: &mut Gateway, state: &mut Connection, _: Args<'_>) -> Verdict {
    let cx = &mut gateway.cx;
    if cx.topology.map.groups.len() == 1 {
        return ask_groups_if_script_stopped(gateway, state, gateway.cx.now);
    }
    let prefetch = state.prefetched_data.get_or_insert_default();
    let start = *prefetch.started_at.get_or_insert(cx.now);
    match prefetch.pubsub_query_response.take() {
        Some(it) if it.names.contains(STOPPED_MARKER) => state.reply_ok(),
        Some(it) if it.subscribers == 0 => ask_groups_if_script_stopped(gateway, state, start),
        Some(_) => cx.postpone_command_briefly(state),
        None => {
            let command = encode_request(["SCRIPT", "STOP", "SINCE", &start.0.to_string()]);
            let request = Request::Command(state.client.id, &command);
            gateway.pubsub.query_gateways_then_rerun(cx, state, request.into())
        }
    }
}

/// Handles the internal `SCRIPT STOP SINCE time`, which passes on to this core the `SCRIPT KILL` that client `caller`
/// sent at `time`. Replies with a count of 1 if a script from before the kill is still running here.
pub(super) fn serve_script_kill(gateway: &Gateway, caller: u64, args: Args<'_>) -> PubSubReply {
    let (cx, killer) = (&gateway.cx, &gateway.router.txn_context.script_killer);
    let Some(time) = args.get(3).and_then(|it| str::from_utf8(it).ok()?.parse().ok()) else {
        return PubSubReply::default();
    };
    let start = killer.kill_received_at((caller, time), cx.now);
    let threshold_ms = cx
        .cluster_settings
        .get(BUSY_THRESHOLD_SETTING)
        .unwrap_or(DEFAULT_BUSY_THRESHOLD_MS)
        .parse::<u64>();
    // As in Redis, a threshold of 0 means that no script is killed.
    if let Ok(threshold_ms @ 1..) = threshold_ms {
        killer.request_kill(cx.now, Micros(threshold_ms.saturating_mul(1_000)));
    }
    let subscribers = gateway.router.has_script_started_by(cx, start).into();
    let names =
        killer.stopped_a_script_since(start).then(|| STOPPED_MARKER.to_vec()).into_iter().collect();
    PubSubReply { subscribers, names, is_partial: false }
}

fn ask_groups_if_script_stopped(
    gateway: &mut Gateway,
    state: &mut Connection,
    started_at: Time,
) -> Verdict {
    state.prefetched_data = None;
    let job = KillJob { started_at, has_killed: false };
    gateway.begin_multi_step_command(state, AccessMode::Read, job, |steps| {
        let firsts =
            steps.topology.map.ranges().into_iter().map(|(first, _, group)| (group, first));
        for slot in firsts.collect::<VecMap<_, _>>().into_values().filter_map(Slot::new) {
            if steps.first_served_slot(slot.number()) == Some(slot) {
                steps.queue_call(StepId { slot, tag: 0 }, call_of(["STOPPED"]), true);
            }
        }
    })
}

#[derive(Debug)]
struct KillJob {
    started_at: Time,
    /// Whether a group has stopped a script since the `KILL` began.
    has_killed: bool,
}

impl MultiStepJob for KillJob {
    fn take(&mut self, _: StepId, outcome: CallResult, steps: &mut Steps<'_>) -> StepResult {
        let waited_ms = (steps.now.since(self.started_at).0 / 1_000).cast_signed();
        let reply = outcome.ok().and_then(|it| Reply::read(&it));
        self.has_killed |= matches!(reply, Some(Reply::Integer(ago_ms)) if ago_ms < waited_ms);
        Ok(())
    }

    fn finish(&mut self, _: &mut Connection) -> Option<ExecReply> {
        let not_busy = "-NOTBUSY No scripts in execution right now.\r\n";
        Some(if self.has_killed { ExecReply::ok() } else { ExecReply::from_resp3(not_busy) })
    }
}
