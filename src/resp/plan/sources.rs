//! The sources of the scripts that a call names by hash. They precede it, each once (`schema/scripts.md`), and the client
//! core sends them only to a group that lacks them.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use sunstar_base::sources::{self, Name};

/// The most bytes that a source adds to a call besides its text.
const OVERHEAD: usize = 64;

/// The source of a script or a library.
#[derive(Debug)]
pub(crate) struct Source {
    pub(crate) name: Name,
    /// The Lua text. An `Arc`, because the client core shares it, and other drivers move that between threads.
    pub(crate) text: Arc<[u8]>,
    named_head: Vec<u8>,
}

/// The sources that a command names, or the commands of a transaction.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sources {
    /// Each source, by the number of the command that names it.
    by_command: BTreeMap<usize, Rc<Source>>,
    names: BTreeSet<Name>,
    /// The size of all sources, counting each once; `repeated_bytes` counts each as often as it is named.
    bytes: usize,
    repeated_bytes: usize,
}

impl Source {
    pub(crate) fn new(text: &[u8]) -> Rc<Self> {
        let (name, mut named_head) = (sunstar_lua::name_of(text), Vec::new());
        sources::write([(&name, &[][..])], &mut named_head);
        Rc::new(Self { name, text: text.into(), named_head })
    }

    /// The prefix that names this source in a call, whose text is lent to the client core.
    pub(crate) fn named_head(&self) -> &[u8] {
        &self.named_head
    }

    /// An upper bound on the bytes that the source takes in a call that brings it.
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

    /// Adds the sources of further commands, which follow those added so far.
    pub(crate) fn extend(&mut self, other: &Self) {
        for source in other.by_command.values() {
            let next = self.by_command.last_key_value().map_or(0, |(last, _)| last + 1);
            self.add(next, source.clone());
        }
    }

    /// An upper bound on the size in bytes of [`Self::head`].
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// The size in bytes of all heads together, if each command is sent as a call of its own.
    pub(crate) const fn repeated_bytes(&self) -> usize {
        self.repeated_bytes
    }

    /// The prefix that brings the sources in a call of all the commands.
    pub(crate) fn head(&self) -> Vec<u8> {
        head_of(self.by_command.values().map(Rc::as_ref))
    }

    /// The sources without repeats, in the order of [`Self::head`].
    pub(crate) fn distinct(&self) -> Vec<Rc<Source>> {
        let by_name: BTreeMap<_, _> = self.by_command.values().map(|it| (&it.name, it)).collect();
        by_name.into_values().cloned().collect()
    }

    /// The prefix that brings the sources in a call of only these commands.
    pub(crate) fn head_for(&self, commands: impl Iterator<Item = usize>) -> Vec<u8> {
        head_of(commands.filter_map(|command| self.by_command.get(&command)).map(Rc::as_ref))
    }
}

/// The prefix that names these sources in a call, whose texts are lent to the client core.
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
