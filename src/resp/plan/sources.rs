//! The sources of the scripts that a call names by hash. They precede it, each once (`schema/scripts.md`), and the client
//! core sends them only to a group that lacks them.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use sunstar_base::sources::{self, Name};

/// The maximum bytes of overhead, besides the text itself, of including a script's source in a request.
const SOURCE_OVERHEAD_BYTES: usize = 64;

#[derive(Debug)]
pub(crate) struct ScriptSource {
    pub(crate) name: Name,
    /// The Lua text. An `Arc`, because the client core shares it, and other drivers move that between threads.
    pub(crate) text: Arc<[u8]>,
    hash_prefix: Vec<u8>,
}

/// The script sources that a command or a transaction refers to.
#[derive(Clone, Debug, Default)]
pub(crate) struct ScriptSources {
    /// Each script's source, by the index of the command that runs it.
    by_command: BTreeMap<usize, Rc<ScriptSource>>,
    hashes: BTreeSet<Name>,
    /// The total bytes of the distinct script sources; `bytes_with_repeats` counts each as often as it is used.
    bytes: usize,
    bytes_with_repeats: usize,
}

impl ScriptSource {
    pub(crate) fn new(text: &[u8]) -> Rc<Self> {
        let (name, mut hash_prefix) = (sunstar_lua::script_sha1(text), Vec::new());
        sources::write([(&name, &[][..])], &mut hash_prefix);
        Rc::new(Self { name, text: text.into(), hash_prefix })
    }

    /// Returns the request prefix that names this script by hash. The text goes to the embedded client separately.
    pub(crate) fn hash_prefix(&self) -> &[u8] {
        &self.hash_prefix
    }

    /// Returns an upper bound on the bytes that this script's source adds to a request.
    pub(crate) fn bytes(&self) -> usize {
        self.text.len() + SOURCE_OVERHEAD_BYTES
    }
}

impl ScriptSources {
    pub(crate) fn add(&mut self, command: usize, source: Rc<ScriptSource>) {
        let size = source.bytes();
        self.bytes += if self.hashes.insert(source.name) { size } else { 0 };
        self.bytes_with_repeats += size;
        self.by_command.insert(command, source);
    }

    /// Adds the script sources of further commands, which follow those added so far.
    pub(crate) fn extend(&mut self, other: &Self) {
        for source in other.by_command.values() {
            let next = self.by_command.last_key_value().map_or(0, |(last, _)| last + 1);
            self.add(next, source.clone());
        }
    }

    /// An upper bound on the size in bytes of [`Self::call_prefix`].
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the total bytes of script source code if each command is sent separately, with its own copy.
    pub(crate) const fn bytes_with_repeats(&self) -> usize {
        self.bytes_with_repeats
    }

    /// Returns the request prefix that carries the script sources of all commands.
    pub(crate) fn call_prefix(&self) -> Vec<u8> {
        call_prefix_of(self.by_command.values().map(Rc::as_ref))
    }

    /// Returns the script sources without duplicates, in the order of [`Self::call_prefix`].
    pub(crate) fn distinct(&self) -> Vec<Rc<ScriptSource>> {
        let by_name: BTreeMap<_, _> = self.by_command.values().map(|it| (&it.name, it)).collect();
        by_name.into_values().cloned().collect()
    }

    /// Returns the request prefix that carries the script sources of only these commands.
    pub(crate) fn call_prefix_for(&self, commands: impl Iterator<Item = usize>) -> Vec<u8> {
        call_prefix_of(commands.filter_map(|command| self.by_command.get(&command)).map(Rc::as_ref))
    }
}

/// Returns the request prefix that names these scripts by hash. Their texts go to the embedded client separately.
pub(crate) fn hash_prefix_of(scripts: &[Rc<ScriptSource>]) -> Vec<u8> {
    let mut head = Vec::new();
    sources::write(scripts.iter().map(|it| (&it.name, &[][..])), &mut head);
    head
}

fn call_prefix_of<'a>(named: impl IntoIterator<Item = &'a ScriptSource>) -> Vec<u8> {
    let distinct: BTreeMap<_, _> = named.into_iter().map(|it| (&it.name, &it.text[..])).collect();
    let mut head = Vec::new();
    if !distinct.is_empty() {
        sources::write(distinct, &mut head);
    }
    head
}
