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
//! ├─ State ── SlotTables              the keys (`sunstar_store`), and what calls keep beside them
//! └─ Metadata                         what the host keeps in the state, its "annex": opaque bytes
//! ```
//!
//! Each folder imports only those before it: `api`, `state`, `locks`, `calls`, `commands`, `machine`, `snapshot`.
//!
//! **Exactly-once.** A command carries (session, sequence). The first execution's result is kept in the session until
//! the client says, by `lowest_awaited`, that it has it; a retry gets that result and is not executed again. A command
//! whose result cannot be remembered is not executed: see [`Status`]. Source: Raft, section 8; D. Ongaro, "Consensus:
//! Bridging Theory and Practice", section 6.3.
//!
//! **Snapshots** pause nothing: pages, tables and sessions are reference-counted, [`Snapshot`] holds references, and
//! shared data is copied on write.
//!
//! **Slots move** between groups by entries of both groups' logs: `machine/migration` has the calls, and [`SlotExport`]
//! carries the content. The host decides when a slot moves, and sends its pieces to the other group.
//!
//! **Whole or not at all.** A call that meets one of its [`Limits`] or its entry's [`Allowance`] of memory is undone
//! (`calls/atomicity`), and so is an atomic batch of which a command fails (`machine/atomic`).
//!
//! **Long calls** run in slices, between which the core does other things: `machine/time_slices`.
//!
//! **Calls and replies beyond a frame** travel in pieces, which wait in records: `commands/entry/stage`.
//!
//! **Transactions across groups** (`commands/cross`) lock keys, for which others then wait in a queue: `locks`.
//! A gateway runs those whose commands depend on each other with these same handlers: `commands/rehearsal`.
//!
//! **Keys that expire** are gone as soon as an entry's time says so, on every replica at the same entry.
//! An expired key that is still in memory is *due*: none is seen by a command or a read, and entries remove them little by little.
//! No clock but the log's decides.
//!
//! **Versions** say whether a key has changed, wherever its slot has been; a watched key that does not exist
//! has a *mark* instead.
//!
//! **Redis' commands** come as calls, each on the keys of one slot: `commands`. Sessions remember their replies
//! like any result. The replies to `ONCE` are kept in the slot itself.
//!
//! **Code for old cluster versions** stands in modules named `replay`, each beside its only callers: `calls`,
//! `commands/cross`, `commands/keyspace` and `commands/scripts`. Each says which versions need it. An entry of a version
//! that is served enters none of them.

mod api;
mod calls;
mod commands;
mod locks;
mod machine;
mod snapshot;
mod state;

pub use sunstar_commands::rights::RESTORE_MARKER;
pub use sunstar_commands::script_notes::{CommandPlace, ScriptEvent};
pub use sunstar_meter::TimeSliceResult;
pub use sunstar_store::effects::PubSubEvent;
#[doc(hidden)]
pub use sunstar_store::indexes::{KeyLock, LockMode};
pub use sunstar_store::relocation::{BlockSelector, HeapBlock, Relocation, RelocationCursor};
pub use sunstar_store::slots::{
    EVICTION_RANK_MIN, Evictable, EvictionGoal, ImportProgress, SNAPSHOT_PAGE_COUNT,
    SlotCountsByState, SlotState, UserDataSize,
};
pub use sunstar_store::transfer::{
    KeyTally, PieceRoutingHeader, RestorePiece, SlotContent, SlotError, SlotExport, SlotPiece,
    SlotPieceError, SlotPieceProducer, SlotPieceSummary, StreamingSlotExport,
    incremental_base_hash,
};
pub use sunstar_txn::locks::WaitNotice;

pub use self::api::command::{
    Answer, Command, LogPosition, Operation, SessionError, Status, WrongSlot,
};
pub use self::api::limits::Limits;
pub use self::api::lookups::LookupCounts;
pub use self::api::memory_budget::{Allowance, DataLimit, RequiredMemory};
#[doc(hidden)]
pub use self::calls::named_keys::{add_locks_for_declared_keys, first_key_in_slot, lock_for_key};
pub use self::commands::entry::dry_run::predict_per_slot_requests;
pub use self::commands::load_backup::PIECE_TOO_EARLY;
pub use self::commands::rehearsal::{KeyCopyCache, Rehearsal, RehearsalConfig, ResumeContext};
pub use self::commands::transactions::reply_cache::{
    sequence_position, sequence_with_digest, sequence_with_user,
};
pub use self::machine::Machine;
pub use self::machine::batch::Batch;
pub use self::machine::eviction::EvictionList;
pub use self::machine::time_slices::{SuspendedTask, TaskProgress};
pub use self::snapshot::backup_view::BackupView;
#[doc(hidden)]
pub use self::snapshot::decisions::CommitDecisions;
pub use self::snapshot::garbage_queue::GarbageQueue;
pub use self::snapshot::restore::{RestoreError, Restorer};
pub use self::snapshot::writer::Snapshot;
pub use self::state::session::{SESSION_IDLE_MAX, SessionSummary};
