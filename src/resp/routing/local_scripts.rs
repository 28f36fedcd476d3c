//! Reusable buffers for the scripts that are in flight as optimistic single-group calls.

use std::rc::Rc;

use sunstar_base::Slot;
use sunstar_txn::Step as Kind;

use crate::node::RedisMode;
use crate::plan::{Plan, ScriptSource, Step};

/// The maximum number of entries that are kept while no script is in flight.
const IDLE_ENTRIES_MAX: usize = 2048;

/// The maximum capacity in bytes that each buffer of a free entry retains.
const BUFFER_KEPT_MAX: usize = 1 << 10;

/// The scripts in flight that are not multi-step commands yet. The `tag` of a script's step is its index in `entries`.
#[derive(Debug)]
pub(crate) struct LocalScripts {
    pub(super) entries: Vec<ScriptEntry>,
    free_entries: Vec<u32>,
    /// The encoded prefix `CROSS LOCAL`, which makes a group undo the call if it needs another group.
    pub(super) call_prefix: Vec<u8>,
}

#[derive(Debug, Default)]
pub(super) struct ScriptEntry {
    pub(super) sent_script: Option<SentScript>,
    /// The script's call, as it was submitted.
    pub(super) call: Vec<u8>,
    /// The slots of the script's declared keys.
    pub(super) slots: Vec<Slot>,
}

/// The state needed to turn a script in flight into a multi-step command.
#[derive(Debug)]
pub(super) struct SentScript {
    /// The ID that the script would have as a multi-step command.
    pub(super) job_id: u64,
    pub(super) source: Option<Rc<ScriptSource>>,
    /// The offset in `ScriptEntry::call` at which the script's own call begins, after the prefixes.
    pub(super) call_offset: usize,
    pub(super) plan: Plan,
    pub(super) redis_mode: RedisMode,
    pub(super) database: u8,
    pub(super) in_flight_at_start: usize,
}

impl Default for LocalScripts {
    fn default() -> Self {
        Self { entries: Vec::new(), free_entries: Vec::new(), call_prefix: Kind::Local.head() }
    }
}

impl LocalScripts {
    pub(super) const fn is_empty(&self) -> bool {
        self.free_entries.len() == self.entries.len()
    }

    pub(super) fn reserve(&mut self) -> u32 {
        self.free_entries.pop().unwrap_or_else(|| {
            self.entries.push(ScriptEntry::default());
            u32::try_from(self.entries.len() - 1).expect("far fewer calls are in flight")
        })
    }

    /// Returns the entry of the script that this step belongs to, or `None` for a step of another multi-step command.
    pub(super) fn find(&mut self, number: u64, step: Step) -> Option<&mut ScriptEntry> {
        let entry = self.entries.get_mut(step.tag as usize)?;
        entry.sent_script.as_ref().is_some_and(|sent| sent.job_id == number).then_some(entry)
    }

    pub(super) fn release(&mut self, index: u32) {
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
