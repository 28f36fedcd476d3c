//! The sources of the scripts that a call names by hash. They precede it, each once (`schema/scripts.md`), and the client
//! core sends them only to a group that lacks them.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use sunstar_base::sources::{self, Name};

/// Bytes that a source takes in a call besides its own, at most.
const OVERHEAD: usize = 64;

/// A script or a library.
#[derive(Debug)]
pub(crate) struct Source {
    pub(crate) name: Name,
    /// Shared with the client core, which other drivers move between threads.
    pub(crate) text: Arc<[u8]>,
    named_head: Vec<u8>,
}

/// Those of a command, or of the commands of a transaction.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sources {
    /// By the number of the command that names it.
    by_command: BTreeMap<usize, Rc<Source>>,
    names: BTreeSet<Name>,
    /// Of each source once, and of each as often as it is named.
    bytes: usize,
    repeated_bytes: usize,
}

impl Source {
    pub(crate) fn new(text: &[u8]) -> Rc<Self> {
        let (name, mut named_head) = (sunstar_lua::name_of(text), Vec::new());
        sources::write([(&name, &[][..])], &mut named_head);
        Rc::new(Self { name, text: text.into(), named_head })
    }

    /// What precedes a call that uses only this source, which is lent to the client core.
    pub(crate) fn named_head(&self) -> &[u8] {
        &self.named_head
    }

    /// Bytes that the source takes in a call that brings it, or a few more.
    pub(crate) fn bytes(&self) -> usize {
        self.text.len() + OVERHEAD
    }
}

impl Sources {
    pub(crate) fn add(&mut self, command: usize, source: Rc<Source>) {
        let size = source.bytes();
        self.bytes += if self.names.insert(source.name) { size } else { 0 };
        self.repeated_bytes += size;
        self.by_command.insert(command, source);
    }

    /// Adds those of other commands, which follow its own.
    pub(crate) fn extend(&mut self, other: &Self) {
        for source in other.by_command.values() {
            let next = self.by_command.last_key_value().map_or(0, |(last, _)| last + 1);
            self.add(next, source.clone());
        }
    }

    /// Bytes of [`Self::head`], or a few more.
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// The same of all heads together, if each command is a call of its own.
    pub(crate) const fn repeated_bytes(&self) -> usize {
        self.repeated_bytes
    }

    /// What precedes a call of all the commands.
    pub(crate) fn head(&self) -> Vec<u8> {
        head_of(self.by_command.values().map(Rc::as_ref))
    }

    /// Each source once, in the order of [`Self::head`].
    pub(crate) fn distinct(&self) -> Vec<Rc<Source>> {
        let by_name: BTreeMap<_, _> = self.by_command.values().map(|it| (&it.name, it)).collect();
        by_name.into_values().cloned().collect()
    }

    /// What precedes a call of some of the commands.
    pub(crate) fn head_for(&self, commands: impl Iterator<Item = usize>) -> Vec<u8> {
        head_of(commands.filter_map(|command| self.by_command.get(&command)).map(Rc::as_ref))
    }
}

/// What precedes a call that uses these sources, if they are lent to the client core.
pub(crate) fn named_head_of(lent: &[Rc<Source>]) -> Vec<u8> {
    let mut head = Vec::new();
    sources::write(lent.iter().map(|it| (&it.name, &[][..])), &mut head);
    head
}

fn head_of<'a>(named: impl IntoIterator<Item = &'a Source>) -> Vec<u8> {
    let distinct: BTreeMap<_, _> = named.into_iter().map(|it| (&it.name, &it.text[..])).collect();
    let mut head = Vec::new();
    if !distinct.is_empty() {
        sources::write(distinct, &mut head);
    }
    head
}
