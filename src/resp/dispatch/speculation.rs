//! Extends a full batch of reads by speculative ones (`connection/speculation.rs`).

use sunstar_commands::Command;
use sunstar_wire::resp::{ParseStep, RequestParser};

use crate::commands::{ExecutionMode, execution_mode};
use crate::connection::{Connection, READ_AHEAD_MAX, ReplyMode};
use crate::gateway::Gateway;
use crate::protocol::{Args, IN_PLACE_PARSER_LIMITS, Verdict};

/// The most bytes of a batch's speculative reads, unless it reads further ahead. A copy of them is kept.
const COMMAND_BYTES_MAX: usize = 4 * READ_AHEAD_MAX;

impl Gateway {
    /// Begins the reads at the start of `bytes` speculatively, if the batch allows it. Returns the bytes consumed.
    #[inline(never)]
    pub(super) fn begin_speculative_reads(
        &mut self,
        state: &mut Connection,
        bytes: &[u8],
    ) -> usize {
        let group_count =
            if self.cx.is_single_group { 1 } else { self.cx.topology.map.groups.len() };
        // An abandoned read is executed again, so executing it must change nothing, and no monitor may show it.
        let is_repeatable = state.tracking.is_none()
            && state.multi.queued.is_none()
            && state.replies.client_reply_mode == ReplyMode::On
            && !self.monitors.is_active();
        if !state.batch.may_speculate(group_count) || !is_repeatable {
            return 0;
        }
        let core_load = self.cx.flow_control.speculation_load.clone();
        let bytes_max = self.cx.read_window_bytes_max(state);
        let (room, speculation) = state.batch.begin_speculation(self.cx.now, core_load, bytes_max);
        self.cx.calls.client.split_speculative_frames(speculation.frame_reads_max());
        self.cx.calls.client.speculate(true);
        let bytes =
            &bytes[..bytes.len().min(COMMAND_BYTES_MAX.max(speculation.read_ahead_bytes()))];
        let (mut parser, mut taken, mut count) = (RequestParser::default(), 0, 0);
        while count < room
            && let Ok(ParseStep::Command(length)) =
                parser.step(&bytes[taken..], &IN_PLACE_PARSER_LIMITS)
        {
            let args = Args::new(&parser, &bytes[taken..]);
            state.input.command_offset = taken;
            if parser.is_empty()
                || !is_keyed_read(state, args.at(0))
                || self.execute(state, args) == Verdict::Wait
            {
                break;
            }
            (taken, count) = (taken + length, count + 1);
        }
        self.cx.calls.client.speculate(false);
        let speculation = state.batch.speculation.as_mut().expect("the batch is in flight");
        speculation.record_reads(count, &bytes[..taken], state.batch.in_flight);
        taken
    }
}

fn is_keyed_read(state: &Connection, name: &[u8]) -> bool {
    let same = state.last_command.map(Command::container).filter(|last| last.is_named(name));
    same.or_else(|| Command::for_client(name)).is_some_and(|it| {
        it.is_read() && matches!(execution_mode(it.id), ExecutionMode::RoutedByKeys)
    })
}
