//! Groups with several leaders: their lanes' logs are merged into one order, which gives the
//! group's state.
//!
//! ```text
//!      cores of their own      ╎   the group's core
//!  g5.1  log ─▶ outlet ────────╎─▶ inlet ──┐                              ┌─▶ answers, to whoever asked this node
//!  g5.2  log ─▶ outlet ────────╎─▶ inlet ──┼─▶ merge, by stamp ─▶ state ──┤
//!                              ╎   g5  log ┘     │                        └─▶ snapshots, with a place in each log
//!                              ╎                 └─▶ the leader of a lagging lane writes an empty entry
//! ```
//!
//! A lane is a Raft group like any other, and the first one is the group itself. The *secondary* lanes live on cores of
//! their own. Their replicas have no state, and forward their committed entries (`lane_sender`) to the core with the group's
//! state, which merges it (`lane_reader`, `turn`). The same messages are used when both are on one core (`messages::lanes`).
//!
//! - The group begins with one lane, and an entry in its log adds each other lane (`following` proposes it). From then
//!   on the state counts entries as they are merged, continuing from its last index.
//! - **Clients** write and read where the state is. Commands and read rounds go on from there to a lane that is led
//!   on this node, and come back as entries and places in its log.
//! - **Snapshots** are of the group, and say how far each lane is merged. Lanes are told once one
//!   is durable, and free their logs up to there. A follower that lacks more of a lane is sent only
//!   that position. It takes it once its state is as far, and until then is quarantined, to get its
//!   leader's state (`quarantine`). A member must be able to use what it acknowledges, or two of
//!   three could have all entries between them, and no state.
//! - **Reads** take the read index of a lane, and are answered when all entries up to that moment are merged here.
//!
//! `turn` chooses a request's lane and timestamp, and runs the merge. The replica tracks the state's position in each
//! log (`replica::places`).

mod lane_reader;
pub(crate) mod lane_sender;
pub(crate) mod turn;
