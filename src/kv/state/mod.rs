//! A replica's state other than its keys: sessions, sources of scripts, the host's metadata and long replies. Also the
//! formats of the records that both commands and the machine read.

pub(crate) mod applied;
mod estimates;
pub(crate) mod long_replies;
pub(crate) mod metadata;
pub(crate) mod moved_values;
pub(crate) mod presence;
pub(crate) mod removals;
pub(crate) mod reply_parts;
pub(crate) mod scratch_copies;
pub(crate) mod script_activity;
pub(crate) mod session;
pub(crate) mod sources;
pub(crate) mod transactions;
pub(crate) mod waiters;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use sunstar_base::SlotSet;
use sunstar_store::slots::{LogEntryContext, Ownership, Savepoint, SlotTables};

use self::estimates::Estimates;
use self::long_replies::LongReplies;
use self::moved_values::MovedValues;
use self::presence::Presence;
use self::removals::PendingRemovals;
use self::scratch_copies::ScratchCopies;
use self::script_activity::ScriptActivity;
use self::sources::ScriptSources;
use self::waiters::PausedWaitQueue;
use crate::api::lookups::LookupCounts;
use crate::api::memory_budget::MemoryBudget;

/// The state that calls read and change. The keys and `script_sources` are replicated; the rest is local to this replica.
pub(crate) struct State {
    pub(crate) tables: SlotTables,
    /// The script sources received in log entries.
    pub(crate) script_sources: ScriptSources,
    /// The script sources that this replica has received in reads.
    pub(crate) scripts_received_in_reads: RefCell<ScriptSources>,
    /// The keyspace hits and misses since the server last collected them.
    pub(crate) lookup_counts: Cell<LookupCounts>,
    pub(crate) script_activity: RefCell<ScriptActivity>,
    /// The number of calls that used keys of several slots since the count was last taken. Only for statistics.
    pub(crate) multi_slot_call_count: Cell<u64>,
    /// The wakeup ID and reply of each blocked client that the current log entry has served.
    pub(crate) wakeups: Vec<(u64, Vec<u8>)>,
    pub(crate) presence: Presence,
    /// The queues of blocked clients whose key the current log entry has reserved for one of them. The other clients in
    /// such a queue are invited to have their pops run in that client's transaction.
    pub(crate) paused_wait_queues: BTreeSet<PausedWaitQueue>,
    /// Hashes of the scripts that have exceeded a limit in the current entry.
    pub(crate) over_limit_scripts: Vec<u64>,
    /// The count of random numbers drawn by reads, so that two reads at the same log index differ.
    pub(crate) random_numbers_drawn: Cell<u64>,
    pub(crate) estimates: Estimates,
    pub(crate) moved_values: MovedValues,
    /// The buffer of an earlier read's reply, for the next one.
    pub(crate) spare_reply: Cell<Vec<u8>>,
    pub(crate) read_memory_budget: MemoryBudget,
    /// The number of groups on this node whose reads may hold decoded stream entries, and so share `read_memory_budget`.
    pub(crate) groups_sharing_read_memory: usize,
    /// The most bytes that a read-only command may copy into its reply.
    pub(crate) read_reply_bytes_max: u64,
    /// What the core's pool leaves for `long_replies`. Beyond it, no further reply is buffered.
    pub(crate) long_replies_room_bytes: u64,
    /// The read replies that exceed a frame, buffered until their clients fetch them.
    pub(crate) long_replies: RefCell<LongReplies>,
    /// The scratch copies of keys on which gateways' rehearsals execute commands.
    pub(crate) scratch_copies: RefCell<ScratchCopies>,
    pub(crate) pending_txn_removals: PendingRemovals,
    /// Used while the gateway runs a transaction on copies of its keys: the assumed bytes of data in the real groups,
    /// and the net bytes that the transaction's writes have added.
    pub(crate) assumed_data_size_and_growth: (u64, i64),
}

pub(crate) struct CallSavepoint {
    slot_tables_savepoint: Savepoint,
    wakeup_count: usize,
    over_limit_script_count: usize,
}

impl State {
    pub(crate) fn new(served: &SlotSet) -> Self {
        Self::from_tables(SlotTables::new(Ownership::new(served)))
    }

    /// Returns an empty state with all slots, for a call to work on copies of keys.
    pub(crate) fn new_scratch(context: LogEntryContext) -> Self {
        let mut tables = SlotTables::new_scratch();
        tables.set_log_context(context);
        Self::from_tables(tables)
    }

    pub(crate) fn from_tables(tables: SlotTables) -> Self {
        Self {
            tables,
            script_sources: ScriptSources::default(),
            scripts_received_in_reads: RefCell::default(),
            lookup_counts: Cell::default(),
            script_activity: RefCell::default(),
            multi_slot_call_count: Cell::default(),
            wakeups: Vec::new(),
            presence: Presence::default(),
            estimates: Estimates::default(),
            moved_values: MovedValues::default(),
            spare_reply: Cell::default(),
            paused_wait_queues: BTreeSet::new(),
            over_limit_scripts: Vec::new(),
            random_numbers_drawn: Cell::default(),
            read_memory_budget: MemoryBudget::UNLIMITED,
            groups_sharing_read_memory: 1,
            read_reply_bytes_max: u64::MAX,
            long_replies_room_bytes: u64::MAX,
            long_replies: RefCell::default(),
            scratch_copies: RefCell::default(),
            pending_txn_removals: PendingRemovals::default(),
            assumed_data_size_and_growth: (0, 0),
        }
    }

    /// Forgets who the last entry has shown to be alive or silent. A replica that starts from a snapshot lacks that too.
    pub(crate) fn forget_presence(&mut self) {
        self.presence = Presence::default();
        self.tables.take_lapsed_reservations();
    }

    /// Returns the size of the data that a call can access, in bytes.
    #[inline]
    pub(crate) const fn data_bytes(&self) -> u64 {
        self.tables.memory() + self.assumed_data_size_and_growth.0
    }

    /// Returns the size of the data that a call can access, as counted by [`SlotTables::v3_memory_bytes`].
    #[inline]
    pub(crate) const fn data_bytes_in_cluster_v3(&self) -> i64 {
        self.tables.v3_memory_bytes() + self.assumed_data_size_and_growth.1
    }

    /// Sets a savepoint, so that later changes can be undone without the earlier ones.
    pub(crate) fn savepoint(&mut self) -> CallSavepoint {
        CallSavepoint {
            slot_tables_savepoint: self.tables.savepoint(),
            wakeup_count: self.wakeups.len(),
            over_limit_script_count: self.over_limit_scripts.len(),
        }
    }

    /// Undoes all changes since `savepoint`, without ending the running call.
    pub(crate) fn roll_back(&mut self, savepoint: CallSavepoint) {
        self.tables.roll_back(savepoint.slot_tables_savepoint);
        self.wakeups.truncate(savepoint.wakeup_count);
        self.over_limit_scripts.truncate(savepoint.over_limit_script_count);
    }
}
