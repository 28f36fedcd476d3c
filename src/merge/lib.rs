//! Several Raft groups as one: their logs merged by timestamp into one order, which feeds one state machine.
//!
//! # Problem
//! A Raft group has one leader. Clients beside another node pay for a round trip, and one node does all the work that
//! the leader has. Here a group consists of several, its *lanes*, on the same nodes and led by different ones. Any
//! lane's leader takes any command. It cannot know which commands the other lanes accepted meanwhile.
//!
//! # Model
//! ```text
//!  lane 1   10 ───── 13 ─────────── 21              committed up to 21
//!  lane 2        12 ───────── 19 ───────── 25       committed up to 25      merged: 10 12 13 18 19 19
//!  lane 3                 18 ─── 19                 committed up to 19      waits for lane 3: 21 25
//! ```
//! Leaders stamp entries with the time, and all replicas merge what is committed by these stamps. [`Merge`] is one
//! replica's part of that: pure, without clock or I/O, and without knowledge of what commands are. The caller
//! replicates the lanes' logs, which must never lose a committed entry.
//!
//! A design that trusts clocks loses writes when a clock is wrong. Here **clocks decide how long something takes, and
//! nothing else**. Eight rules ensure that; each has its reason, and a test that shows it.
//!
//! 1. *Timestamps rise along a lane's log, whoever leads.* An entry has that of the leader's hybrid clock, or one more
//!    than the last in the leader's log, committed or not. Else a clock that is set back, or the next leader's, would
//!    put an entry before one that is merged. Test: `stamps_rise_along_a_log_whatever_the_clock_shows`.
//! 2. *A lane's frontier is the timestamp of its last entry that this replica knows to be committed.* Uncommitted
//!    entries may be lost, along with their leader's promises about future timestamps, and the next leader stamps
//!    lower. Test: `only_committed_entries_advance_a_lane`.
//! 3. *An entry is merged when the frontiers of all lanes have reached its timestamp, and all before it are merged.*
//!    The order is that of timestamps, and that of lanes where these are equal. Replicas receive entries in different
//!    orders; if that counted, their states would diverge. Test: `the_order_is_that_of_timestamps_and_then_of_lanes`.
//! 4. *The leader of a lane that is behind what another one wrote appends an entry without contents, with that very
//!    timestamp.* Else an idle lane would hold up the others for ever. With a higher timestamp they would have to write
//!    in their turn, and so on; this way, idle lanes stop writing, and no entry is left waiting. Test:
//!    `an_idle_lane_appends_one_empty_entry_to_catch_up`.
//! 5. *A write is answered when it is applied, or, if the answer says nothing of the state, when its place is
//!    certain*: when all frontiers have reached it. That it is committed is not enough: what begins after the
//!    answer might still come before it, through a lane whose clock is behind.
//!    Test: `a_write_may_be_answered_when_nothing_can_come_before_it`.
//! 6. *A read takes its read index on one lane, and waits until all entries up to the timestamp at that index are
//!    applied.* Else it would miss what was written through another lane and answered before it began. Test:
//!    `a_read_waits_for_all_entries_up_to_its_timestamp`.
//! 7. *A lane without a leader stops the merge, but no lane's commits.* So the backlog is bounded: past the bound all
//!    lanes reject commands, naming the stalled lane. Else memory would fill until an election succeeds. Test:
//!    `a_stalled_lane_blocks_the_merge_until_new_commands_are_rejected`.
//! 8. *What concerns all lanes is decided in the merged order.* A snapshot is of one moment of it, or writes would be
//!    lost or happen twice. A log entry adds or removes a lane, or replicas would not agree on whom to wait for. A
//!    command that was sent again through another lane is known by the one state machine, by a session that all lanes
//!    share. Tests: `snapshot_positions_of_all_logs_are_mutually_consistent`, `a_lane_joins_at_a_fixed_merge_position`,
//!    `order_is_not_final_after_a_pending_lane_change`.
//!
//! All together: `all_replicas_merge_what_the_specification_does`, with clocks that jump, leaders that lose the ends of
//! their logs, replicas that restart, lane changes, and a specification that sorts whole logs.
//!
//! # Why the answers are right
//! Suppose that a write with timestamp `t` was acknowledged. Then each lane has a committed entry at `t` or above. A
//! lane's next leader has that entry too, and stamps higher. So later writes are ordered after it. A read's index on
//! any lane is at that entry or after it, so the read waits for `t`.
//!
//! # Deliberately absent
//! Anything that trusts a clock: leases on the future, waiting out an uncertainty. Skipping a lane that is
//! silent: it may have committed something that nobody here knows.
//!
//! Source for the clock: Kulkarni and others, "Logical Physical Clocks and Consistent Snapshots in Globally
//! Distributed Databases" (2014).

mod clock;
mod connectivity;
mod cut;
mod entry;
mod lane;
mod order;
mod requests;
#[cfg(test)]
mod tests;

pub use clock::HybridClock;
#[doc(hidden)]
pub use connectivity::Connectivity;
pub use cut::{Cut, CutError, Point};
pub use entry::{Content, Entry, Merged};
pub use order::{Merge, MergeConfig};
pub use requests::{LaneView, Refusal};
