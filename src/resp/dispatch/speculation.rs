//! Extends a full batch of reads by speculative ones (`connection/speculation.rs`).

use sunstar_wire::resp::{ParseStep, RequestParser};

use super::abandoning::{is_keyed_read, is_repeatable};
use crate::connection::{Connection, READ_AHEAD_MAX};
use crate::gateway::Gateway;
use crate::protocol::{Args, IN_PLACE_PARSER_LIMITS, Verdict};

/// The most bytes of a batch's speculative reads, unless it reads further ahead. A copy of them is kept.
const COMMAND_BYTES_MAX: usize = 4 * READ_AHEAD_MAX;

impl Gateway {
    /// Begins the reads of `bytes` from `start` on speculatively, if the batch allows it. Returns the bytes consumed.
    #[inline(never)]
    pub(super) fn begin_speculative_reads(
        &mut self,
        state: &mut Connection,
        bytes: &[u8],
        start: usize,
    ) -> usize {
        let bytes = &bytes[start..];
        let group_count =
            if self.cx.is_single_group { 1 } else { self.cx.topology.map.groups.len() };
        if !state.batch.may_speculate(group_count) || !is_repeatable(state, &self.monitors) {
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
            state.input.command_offset = start + taken;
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
        speculation.record_reads(count, state.batch.in_flight);
        taken
    }
}
