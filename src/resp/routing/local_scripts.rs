//! Reusable buffers for in-flight scripts that were sent to one group, on the guess that it has all their keys.

use std::rc::Rc;

use sunstar_base::Slot;
use sunstar_txn::Step as Kind;

use crate::node::RedisMode;
use crate::plan::{Plan, ScriptSource, StepId};

/// The maximum number of reusable `ScriptEntry` values that are kept while no script is in flight.
const POOLED_SCRIPT_ENTRIES_MAX: usize = 2048;

/// The maximum capacity in bytes that each buffer of an unused `ScriptEntry` retains for reuse.
const REUSED_BUFFER_BYTES_MAX: usize = 1 << 10;

/// The scripts in flight that were sent to a single group to run there. A request's `tag` indexes `entries`.
#[derive(Debug)]
pub(crate) struct SingleGroupScripts {
    pub(super) entries: Vec<ScriptEntry>,
    free_entry_indexes: Vec<u32>,
    /// The encoded request prefix that makes a group roll a script back if it needs another group's keys.
    pub(super) single_group_only_prefix: Vec<u8>,
}

#[derive(Debug, Default)]
pub(super) struct ScriptEntry {
    pub(super) sent_script: Option<SentScript>,
    /// The encoded request that runs the script, kept in case it must be retried across groups.
    pub(super) encoded_request: Vec<u8>,
    /// The slots of the script's declared keys.
    pub(super) declared_key_slots: Vec<Slot>,
}

/// The state needed to retry a script across groups, if its attempt in a single group fails.
#[derive(Debug)]
pub(super) struct SentScript {
    /// The job ID reserved for the script, in case its single-group attempt fails and it needs more requests.
    pub(super) job_id: u64,
    pub(super) source: Option<Rc<ScriptSource>>,
    /// The offset in `ScriptEntry::encoded_request` at which the script's own call begins, after the prefixes.
    pub(super) prefix_length: usize,
    pub(super) plan: Plan,
    pub(super) listener_mode: RedisMode,
    pub(super) database: u8,
    pub(super) commands_in_flight_at_start: usize,
}

impl Default for SingleGroupScripts {
    fn default() -> Self {
        let single_group_only_prefix = Kind::Local.head();
        Self { entries: vec![], free_entry_indexes: vec![], single_group_only_prefix }
    }
}

impl SingleGroupScripts {
    pub(super) const fn is_empty(&self) -> bool {
        self.free_entry_indexes.len() == self.entries.len()
    }

    pub(super) fn allocate_entry(&mut self) -> u32 {
        self.free_entry_indexes.pop().unwrap_or_else(|| {
            self.entries.push(ScriptEntry::default());
            u32::try_from(self.entries.len() - 1).expect("far fewer calls are in flight")
        })
    }

    /// Returns the in-flight single-group script that sent request `step`; `None` if job `number` is not such a script.
    pub(super) fn find(&mut self, number: u64, step: StepId) -> Option<&mut ScriptEntry> {
        let entry = self.entries.get_mut(step.tag as usize)?;
        entry.sent_script.as_ref().is_some_and(|sent| sent.job_id == number).then_some(entry)
    }

    pub(super) fn free_entry(&mut self, index: u32) {
        let entry = &mut self.entries[index as usize];
        entry.sent_script = None;
        let slot_bytes = size_of::<Slot>() * entry.declared_key_slots.capacity();
        if entry.encoded_request.capacity().max(slot_bytes) > REUSED_BUFFER_BYTES_MAX {
            *entry = ScriptEntry::default();
        }
        self.free_entry_indexes.push(index);
        if self.is_empty() && self.entries.len() > POOLED_SCRIPT_ENTRIES_MAX {
            (self.entries, self.free_entry_indexes) = Default::default();
        }
    }
}
