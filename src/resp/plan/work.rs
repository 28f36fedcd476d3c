//! A command or a transaction that has a buffer of its own, because it may take more than one call.

use std::rc::Rc;

use sunstar_base::scope::Scope;
use sunstar_base::{Rules, Slot, WallTime};
use sunstar_txn::coordinator::Method;

use super::sources::{ScriptSource, ScriptSources};
use super::summary::{Summary, Traits, is_one_slot};
use super::watch::{WatchedKey, exec_call};
use crate::protocol::{MemoryCharge, Rope};

#[derive(Debug, Default)]
pub(crate) struct Work {
    /// The encoded command; for a transaction, its encoded commands, each as one argument.
    pub(crate) calls: Rope,
    pub(crate) sources: ScriptSources,
    /// The slot of each key of each call, then the slots of the watched keys.
    pub(crate) slots: Vec<Slot>,
    /// How many keys each call has.
    pub(crate) key_counts: Vec<usize>,
    pub(crate) watched_keys: Vec<WatchedKey>,
    /// The traits of the work's commands. [`Self::summary`] adds those that follow from the other fields.
    pub(crate) traits: Traits,
    /// When the blocking command began to wait, if this is a woken client's attempt for which keys may be reserved.
    pub(crate) waiting_since: Option<WallTime>,
    /// The slot that a cross-group commit must use as its primary; `None` if any will do.
    pub(crate) primary_slot: Option<Slot>,
    /// The budget's charge for the commands that a large transaction has copied.
    pub(crate) memory_charge: MemoryCharge,
}

impl Work {
    pub(crate) fn from_call(call: Rope, slots: Vec<Slot>, traits: Traits) -> Self {
        Self { calls: call, key_counts: vec![slots.len()], slots, traits, ..Self::default() }
    }

    /// Attaches the source of the command's script, if the call refers to it only by hash.
    pub(crate) fn with_source(mut self, source: Option<Rc<ScriptSource>>) -> Self {
        if let Some(source) = source {
            self.sources.add(0, source);
        }
        self
    }

    pub(crate) const fn has_trait(&self, traits: Traits) -> bool {
        self.traits.intersects(traits)
    }

    pub(crate) const fn is_read(&self) -> bool {
        self.has_trait(Traits::READS)
    }

    pub(crate) fn summary(&self) -> Summary<'_> {
        // Work with watched keys in several slots cannot be split, because a single part must decide for all others.
        let watched = &self.slots[self.slots.len() - self.watched_keys.len()..];
        let traits = self.traits
            | Traits::WOKEN.only_if(self.waiting_since.is_some())
            | Traits::WATCHES.only_if(!watched.is_empty())
            | Traits::INDIVISIBLE.only_if(!is_one_slot(watched))
            | Traits::from_size(self.slots.len(), self.calls.len() + self.sources.repeated_bytes());
        Summary { slots: &self.slots, traits, size: self.size() }
    }

    /// Returns how a commit determines the work's reads and writes. Work on reserved keys needs the primary slot for that.
    pub(crate) const fn commit_method(&self, rules: Rules) -> Method {
        if self.has_trait(Traits::TRY) || !self.has_trait(Traits::ANY_KEYS.union(Traits::DEPENDENT))
        {
            Method::Drafted
        } else if rules.has_rehearsals() {
            Method::Rehearsed
        } else {
            Method::Tried
        }
    }

    /// An upper bound on the size in bytes of the work as one call.
    pub(crate) fn size(&self) -> usize {
        let watched = self.watched_keys.iter().map(|it| it.key.len() + it.version.len() + 8);
        self.calls.len() + self.sources.bytes() + watched.sum::<usize>() + 32
    }

    /// Encodes the work as one call after `head`, without its sources or a scope.
    pub(crate) fn call_with_prefix(&self, mut head: Vec<u8>) -> Rope {
        if self.has_trait(Traits::TRANSACTION) {
            head.extend(exec_call(&self.watched_keys));
        }
        let mut call = Rope::from(head);
        call.append(&self.calls);
        call
    }

    /// Encodes the work as one call with its sources, for a group that owns all its slots.
    pub(crate) fn to_call(&self) -> Rope {
        let mut head = self.sources.call_prefix();
        Scope { is_across: !is_one_slot(&self.slots), ..Scope::default() }.write(&mut head);
        self.call_with_prefix(head)
    }
}
