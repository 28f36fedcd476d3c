//! An owned copy of a command or transaction, kept because executing it may take several requests to groups.

use std::rc::Rc;

use sunstar_base::scope::Scope;
use sunstar_base::{Slot, WallTime};
use sunstar_pool::MemoryCharge;
use sunstar_txn::coordinator::Method;

use super::sources::{ScriptSource, ScriptSources};
use super::summary::{CommandSummary, Traits, is_one_slot};
use super::watch::{WatchedKey, encode_exec_header};
use crate::protocol::Rope;

#[derive(Debug, Default)]
pub(crate) struct OwnedCommand {
    /// The encoded command; for a transaction, its encoded commands, each as one argument.
    pub(crate) calls: Rope,
    pub(crate) script_sources: ScriptSources,
    /// The slot of each key of each command, then the slots of the watched keys.
    pub(crate) slots: Vec<Slot>,
    /// How many keys each call has.
    pub(crate) key_count_per_call: Vec<usize>,
    pub(crate) watched_keys: Vec<WatchedKey>,
    /// The routing flags of the commands. [`Self::summary`] adds those that follow from the other fields.
    pub(crate) traits: Traits,
    /// Set when a woken blocking command is retried: the time it first blocked. It may then pop from keys held for it.
    pub(crate) waiting_since: Option<WallTime>,
    /// The slot in whose Raft log a cross-group transaction's commit decision must be written; `None` for any slot.
    pub(crate) home_slot: Option<Slot>,
    /// Counts this copy of a large transaction's commands against the pool's long part.
    pub(crate) memory_charge: MemoryCharge,
}

impl OwnedCommand {
    pub(crate) fn from_call(calls: Rope, slots: Vec<Slot>, traits: Traits) -> Self {
        Self { calls, key_count_per_call: vec![slots.len()], slots, traits, ..Self::default() }
    }

    /// Attaches the source of the command's script, if the call refers to it only by hash.
    pub(crate) fn with_script_source(mut self, source: Option<Rc<ScriptSource>>) -> Self {
        if let Some(source) = source {
            self.script_sources.add(0, source);
        }
        self
    }

    pub(crate) const fn has_any_trait(&self, traits: Traits) -> bool {
        self.traits.intersects(traits)
    }

    pub(crate) const fn is_read(&self) -> bool {
        self.has_any_trait(Traits::READS)
    }

    pub(crate) fn summary(&self) -> CommandSummary<'_> {
        // Watched keys in several slots rule out a split by slot, because no single part could check them all.
        let watched = &self.slots[self.slots.len() - self.watched_keys.len()..];
        let bytes = self.calls.len() + self.script_sources.bytes_including_duplicates();
        let traits = self.traits
            | Traits::WOKEN.only_if(self.waiting_since.is_some())
            | Traits::WATCHES.only_if(!watched.is_empty())
            | Traits::INDIVISIBLE.only_if(!is_one_slot(watched))
            | Traits::bulky_if_over_limit(self.slots.len(), bytes);
        CommandSummary { slots: &self.slots, traits, size: self.size() }
    }

    /// Returns how a cross-group transaction finds out which keys it reads and writes. A blocking command is never run
    /// at the gateway for that, because it may use keys that are reserved for its client.
    pub(crate) const fn commit_method(&self) -> Method {
        if self.has_any_trait(Traits::TRY)
            || !self.has_any_trait(Traits::ANY_KEYS.union(Traits::DEPENDENT))
        {
            Method::Drafted
        } else {
            Method::Rehearsed
        }
    }

    /// Returns an upper bound on the bytes of the command or transaction, encoded as one request.
    pub(crate) fn size(&self) -> usize {
        let watched = self.watched_keys.iter().map(|it| it.key.len() + it.sign.len() + 8);
        self.calls.len() + self.script_sources.encoded_size() + watched.sum::<usize>() + 32
    }

    /// Returns `head` followed by the encoded command or transaction. Adds no script sources and no `Scope` prefix.
    pub(crate) fn encode_after_prefix(&self, mut head: Vec<u8>) -> Rope {
        if self.has_any_trait(Traits::TRANSACTION) {
            head.extend(encode_exec_header(&self.watched_keys));
        }
        let mut call = Rope::from(head);
        call.append(&self.calls);
        call
    }

    /// Encodes the command or transaction and its script sources as one request, for a group that owns all its slots.
    pub(crate) fn to_call(&self) -> Rope {
        let mut head = self.script_sources.encode_as_call_prefix();
        Scope { is_across: !is_one_slot(&self.slots), ..Scope::default() }.write(&mut head);
        self.encode_after_prefix(head)
    }
}
