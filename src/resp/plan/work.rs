//! An owned copy of a command or transaction, kept because executing it may take several requests to groups.

use std::rc::Rc;

use sunstar_base::scope::Scope;
use sunstar_base::{Rules, Slot, WallTime};
use sunstar_txn::coordinator::Method;

use super::sources::{ScriptSource, ScriptSources};
use super::summary::{CommandSummary, Traits, is_one_slot};
use super::watch::{WatchedKey, exec_call};
use crate::protocol::{MemoryCharge, Rope};

#[derive(Debug, Default)]
pub(crate) struct OwnedCommand {
    /// The encoded command; for a transaction, its encoded commands, each as one argument.
    pub(crate) calls: Rope,
    pub(crate) sources: ScriptSources,
    /// The slot of each key of each command, then the slots of the watched keys.
    pub(crate) slots: Vec<Slot>,
    /// How many keys each call has.
    pub(crate) key_counts: Vec<usize>,
    pub(crate) watched_keys: Vec<WatchedKey>,
    /// The routing flags of the commands. [`Self::summary`] adds those that follow from the other fields.
    pub(crate) traits: Traits,
    /// When the client blocked, if this is a woken blocking command's retry, which may use keys reserved for it.
    pub(crate) waiting_since: Option<WallTime>,
    /// The slot whose log must decide a cross-group commit; `None` if any will do.
    pub(crate) primary_slot: Option<Slot>,
    /// The share of the memory budget that a large transaction's copied commands take.
    pub(crate) memory_charge: MemoryCharge,
}

impl OwnedCommand {
    pub(crate) fn from_call(call: Rope, slots: Vec<Slot>, traits: Traits) -> Self {
        Self { calls: call, key_counts: vec![slots.len()], slots, traits, ..Self::default() }
    }

    /// Attaches the source of the command's script, if the call refers to it only by hash.
    pub(crate) fn with_script_source(mut self, source: Option<Rc<ScriptSource>>) -> Self {
        if let Some(source) = source {
            self.sources.add(0, source);
        }
        self
    }

    pub(crate) const fn has_flag(&self, traits: Traits) -> bool {
        self.traits.intersects(traits)
    }

    pub(crate) const fn is_read(&self) -> bool {
        self.has_flag(Traits::READS)
    }

    pub(crate) fn summary(&self) -> CommandSummary<'_> {
        // A transaction that watches keys in several slots cannot be split, because one part must decide if all run.
        let watched = &self.slots[self.slots.len() - self.watched_keys.len()..];
        let bytes = self.calls.len() + self.sources.bytes_with_repeats();
        let traits = self.traits
            | Traits::WOKEN.only_if(self.waiting_since.is_some())
            | Traits::WATCHES.only_if(!watched.is_empty())
            | Traits::INDIVISIBLE.only_if(!is_one_slot(watched))
            | Traits::from_size(self.slots.len(), bytes);
        CommandSummary { slots: &self.slots, traits, size: self.size() }
    }

    /// Returns how a cross-group commit finds out what the commands read and write. A blocking command's attempt may
    /// use reserved keys, so it needs the primary slot for that.
    pub(crate) const fn commit_method(&self, rules: Rules) -> Method {
        if self.has_flag(Traits::TRY) || !self.has_flag(Traits::ANY_KEYS.union(Traits::DEPENDENT)) {
            Method::Drafted
        } else if rules.has_rehearsals() {
            Method::Rehearsed
        } else {
            Method::Tried
        }
    }

    /// Returns an upper bound on the bytes of the command or transaction, encoded as one request.
    pub(crate) fn size(&self) -> usize {
        let watched = self.watched_keys.iter().map(|it| it.key.len() + it.version.len() + 8);
        self.calls.len() + self.sources.bytes() + watched.sum::<usize>() + 32
    }

    /// Encodes the command or transaction as one request after `head`, without script sources or a `Scope` prefix.
    pub(crate) fn call_with_prefix(&self, mut head: Vec<u8>) -> Rope {
        if self.has_flag(Traits::TRANSACTION) {
            head.extend(exec_call(&self.watched_keys));
        }
        let mut call = Rope::from(head);
        call.append(&self.calls);
        call
    }

    /// Encodes the command or transaction and its script sources as one request, for a group that owns all its slots.
    pub(crate) fn to_call(&self) -> Rope {
        let mut head = self.sources.call_prefix();
        Scope { is_across: !is_one_slot(&self.slots), ..Scope::default() }.write(&mut head);
        self.call_with_prefix(head)
    }
}
