//! A command or a transaction that has a buffer of its own, because it may take more than one call.

use std::rc::Rc;

use sunstar_base::scope::Scope;
use sunstar_base::{Rules, Slot, WallTime};
use sunstar_txn::coordinator::Method;

use super::outline::{Outline, Traits, is_one_slot};
use super::sources::{Source, Sources};
use super::watch::{Watched, exec_call};
use crate::protocol::{Charge, Rope};

#[derive(Debug, Default)]
pub(crate) struct Work {
    /// One call, or a transaction's calls as arguments.
    pub(crate) calls: Rope,
    pub(crate) sources: Sources,
    /// The slot of each key of each call, then the slots of the watched keys.
    pub(crate) slots: Vec<Slot>,
    /// How many keys each call has.
    pub(crate) key_counts: Vec<usize>,
    pub(crate) watched: Vec<Watched>,
    /// The traits of the work's commands. [`Self::outline`] adds those that follow from the other fields.
    pub(crate) traits: Traits,
    /// Since when the blocking command of a try has waited, if keys may be reserved for it.
    pub(crate) woken: Option<WallTime>,
    /// The slot in which a commit has to be decided, if that matters.
    pub(crate) primary: Option<Slot>,
    /// The budget's charge for the commands that a large transaction has copied.
    pub(crate) charge: Charge,
}

impl Work {
    pub(crate) fn command(call: Rope, slots: Vec<Slot>, traits: Traits) -> Self {
        Self { calls: call, key_counts: vec![slots.len()], slots, traits, ..Self::default() }
    }

    /// Adds the source of a command's script, if the call only names it.
    pub(crate) fn with_source(mut self, source: Option<Rc<Source>>) -> Self {
        if let Some(source) = source {
            self.sources.add(0, source);
        }
        self
    }

    /// Whether the work has any of these traits.
    pub(crate) const fn has(&self, traits: Traits) -> bool {
        self.traits.intersects(traits)
    }

    pub(crate) const fn reads(&self) -> bool {
        self.has(Traits::READS)
    }

    pub(crate) fn outline(&self) -> Outline<'_> {
        // The part with the watched keys decides for all others, so there can be only one.
        let watched = &self.slots[self.slots.len() - self.watched.len()..];
        let traits = self.traits
            | Traits::WOKEN.when(self.woken.is_some())
            | Traits::WATCHES.when(!watched.is_empty())
            | Traits::INDIVISIBLE.when(!is_one_slot(watched))
            | Traits::of_bulk(self.slots.len(), self.calls.len() + self.sources.repeated_bytes());
        Outline { slots: &self.slots, traits, size: self.size() }
    }

    /// How a commit finds out what the work needs. Only a primary slot knows for whom a key is reserved.
    pub(crate) const fn method(&self, rules: Rules) -> Method {
        if self.has(Traits::TRY) || !self.has(Traits::ANY_KEYS.union(Traits::DEPENDENT)) {
            Method::Drafted
        } else if rules.has_rehearsals() {
            Method::Rehearsed
        } else {
            Method::Tried
        }
    }

    /// An upper bound on the size in bytes of the work as one call.
    pub(crate) fn size(&self) -> usize {
        let watched = self.watched.iter().map(|it| it.key.len() + it.sign.len() + 8);
        self.calls.len() + self.sources.bytes() + watched.sum::<usize>() + 32
    }

    /// The work as one call behind `head`, without its sources and a scope.
    pub(crate) fn behind(&self, mut head: Vec<u8>) -> Rope {
        if self.has(Traits::TRANSACTION) {
            head.extend(exec_call(&self.watched));
        }
        let mut call = Rope::from(head);
        call.append(&self.calls);
        call
    }

    /// The work as one call with its sources, for a group that has all its slots.
    pub(crate) fn whole(&self) -> Rope {
        let mut head = self.sources.head();
        Scope { is_across: !is_one_slot(&self.slots), ..Scope::default() }.write(&mut head);
        self.behind(head)
    }
}
