//! Reusable buffers for the scripts that are in flight as optimistic single-group calls.

use std::rc::Rc;

use sunstar_base::Slot;
use sunstar_txn::Step as Kind;

use crate::node::RedisMode;
use crate::plan::{Plan, ScriptSource, Step};

/// The maximum number of reusable `ScriptEntry` values that are kept while no script is in flight.
const IDLE_ENTRIES_MAX: usize = 2048;

/// The maximum capacity in bytes that each buffer of an unused `ScriptEntry` retains for reuse.
const BUFFER_KEPT_MAX: usize = 1 << 10;

/// The scripts in flight on the fast path, each sent whole to one group. A request's `tag` indexes `entries`.
#[derive(Debug)]
pub(crate) struct SingleGroupScripts {
    pub(super) entries: Vec<ScriptEntry>,
    free_entries: Vec<u32>,
    /// The encoded request prefix that makes a group roll a script back if it needs another group's keys.
    pub(super) call_prefix: Vec<u8>,
}

#[derive(Debug, Default)]
pub(super) struct ScriptEntry {
    pub(super) sent_script: Option<SentScript>,
    /// The encoded request that runs the script, kept in case it must be retried across groups.
    pub(super) call: Vec<u8>,
    /// The slots of the script's declared keys.
    pub(super) slots: Vec<Slot>,
}

/// The state needed to retry a script across groups, if its attempt in a single group fails.
#[derive(Debug)]
pub(super) struct SentScript {
    /// The job ID reserved for the script, in case its single-group attempt fails and it needs more requests.
    pub(super) job_id: u64,
    pub(super) source: Option<Rc<ScriptSource>>,
    /// The offset in `ScriptEntry::call` at which the script's own call begins, after the prefixes.
    pub(super) call_offset: usize,
    pub(super) plan: Plan,
    pub(super) redis_mode: RedisMode,
    pub(super) database: u8,
    pub(super) in_flight_at_start: usize,
}

impl Default for SingleGroupScripts {
    fn default() -> Self {
        Self { entries: Vec::new(), free_entries: Vec::new(), call_prefix: Kind::Local.head() }
    }
}

impl SingleGroupScripts {
    pub(super) const fn is_empty(&self) -> bool {
        self.free_entries.len() == self.entries.len()
    }

    pub(super) fn allocate_entry(&mut self) -> u32 {
        self.free_entries.pop().unwrap_or_else(|| {
            self.entries.push(ScriptEntry::default());
            u32::try_from(self.entries.len() - 1).expect("far fewer calls are in flight")
        })
    }

    /// Returns the fast-path script that sent the request `step` of job `number`; `None` if another job sent it.
    pub(super) fn find(&mut self, number: u64, step: Step) -> Option<&mut ScriptEntry> {
        let entry = self.entries.get_mut(step.tag as usize)?;
        entry.sent_script.as_ref().is_some_and(|sent| sent.job_id == number).then_some(entry)
    }

    pub(super) fn free_entry(&mut self, index: u32) {
        let entry = &mut self.entries[index as usize];
        entry.sent_script = None;
        if entry.call.capacity().max(size_of::<Slot>() * entry.slots.capacity()) > BUFFER_KEPT_MAX {
            *entry = ScriptEntry::default();
        }
        self.free_entries.push(index);
        if self.is_empty() && self.entries.len() > IDLE_ENTRIES_MAX {
            (self.entries, self.free_entries) = Default::default();
        }
    }
}
