//! The state machine of one group's replica: keys, values and sessions.
//!
//! Raft hands every replica the same entries in the same order. Here they are executed, and each
//! replica must come to the same state and the same answers, bit for bit: no clock, no randomness,
//! no order of a hash map. Time is the stamp that the leader put on the entry.
//!
//! ```text
//! Machine
//! ├─ applied (index, term, time)      set by begin_entry
//! ├─ Sessions ── Session              results remembered per sequence: exactly-once
//! ├─ SlotTables ─┬ Page ── Table      64 slots a page; one table of keys a slot
//! │              │ (Rc)    (Rc)
//! │              └ Ownership          which slots are served, frozen, arriving
//! └─ Annex                            what the host keeps in the state: opaque bytes
//! ```
//!
//! **Exactly-once.** A command carries (session, sequence). The first execution's result is kept in
//! the session until the client says, by `lowest_awaited`, that it has it; a retry gets that result
//! and is not executed again. What is not remembered is not executed either: see [`Status`].
//! Source: Raft, section 8; D. Ongaro, "Consensus: Bridging Theory and Practice", section 6.3.
//!
//! **Snapshots** pause nothing: pages, tables and sessions are reference-counted, [`Snapshot`] holds
//! references, and whoever writes to a shared one copies that one first.
//!
//! The order of keys within a table is set by the commands alone (insertion, with the last key moved
//! into a deleted one's place) and a snapshot keeps it: so replicas agree on snapshot bytes as well.
//!
//! **Slots move** between groups by entries of both groups' logs: `movement` has the calls, `export` the
//! way of the content. What decides when a slot moves, and brings pieces from one group to the other, is
//! not here.
//!
//! **Hashes, lists, sets and sorted sets** are values like strings: `collection`. **Long strings** are blocks that
//! snapshots and replies share: `long_string`. Commands read either kind of string as a `Text`.
//!
//! **Whole or not at all.** A call that meets one of its [`Limits`] or its entry's [`Allowance`] of memory is undone
//! (`calls/whole`, `slot_tables/journal`), and so is an atomic batch of which a command fails (`atomic`).
//!
//! **Long calls** run in slices, between which the core does other things: `machine/slices`.
//!
//! **Calls and replies beyond a frame** travel in pieces, which wait in records: `commands/stage`.
//!
//! **Transactions across groups** hold slots, which are then served to nobody else: `commands/cross`.
//!
//! **Keys that expire** are gone as soon as an entry's time says so, on every replica at the same entry:
//! nothing that is due is seen by a command or a read, and entries remove it little by little
//! (`expiries`). No clock but the log's decides.
//!
//! **Waiting for memory** is most of what a command costs in a large state: the keys of several are looked up
//! together (`ahead`).
//!
//! **Versions** say whether a key has changed, wherever its slot has been; a key that is not there has a mark for it
//! if somebody watches it (`marks`).
//!
//! **Redis' commands** come as calls, each on the keys of one slot: `commands`. What they are told is
//! remembered by sessions like any result, and `ONCE`'s in the slot itself.
//!
//! Deliberately absent so far: sharing within a slot's index: the first key that
//! comes or goes beside a snapshot copies it, some 16 bytes for each key of the slot, which is felt where
//! one `{tag}` gathers millions of keys.

mod ahead;
mod allowance;
mod annex;
mod atomic;
mod calls;
mod changes;
mod chunks;
mod collection;
mod command;
mod commands;
mod compact;
mod content_hash;
mod decisions;
mod discarded;
mod events;
mod execute;
mod expiries;
mod export;
mod footprint;
mod hash_index;
mod held_replies;
mod image;
mod limits;
mod long_string;
mod lookups;
mod machine;
mod marks;
mod movement;
mod offsets;
mod overwritten;
mod ownership;
mod piece;
mod reader;
mod remains;
mod restore;
mod session;
mod slot_content;
mod slot_tables;
mod snapshot;
mod sources;
mod table;
mod text;
mod waiters;

pub use allowance::Allowance;
pub use command::{Answer, Command, Operation, Place, SessionError, Status, WrongSlot};
pub use commands::{Draft, Drafter, only_shrinks};
#[doc(hidden)]
pub use decisions::Decisions;
pub use events::Event;
pub use export::{SlotExport, SlotPieces};
pub use image::Image;
pub use limits::Limits;
pub use lookups::Lookups;
pub use machine::{Batch, Machine, Sliced, Suspended};
pub use movement::SlotError;
pub use overwritten::IMAGE_PAGES;
pub use ownership::{Arrival, SlotCounts, SlotState};
pub use piece::{PieceError, PiecePlace};
pub use remains::Remains;
pub use restore::{Restore, RestoreError};
pub use session::{SESSION_IDLE_MAX, SessionView};
pub use slot_content::{PieceSummary, SlotContent};
pub use snapshot::Snapshot;
pub use sunstar_meter::Progress;
pub use waiters::Notice;
