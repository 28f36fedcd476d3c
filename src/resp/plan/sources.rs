//! The Lua source of the scripts that a request refers to by hash. Each is encoded once, in front of the request
//! (`schema/scripts.md`), and is actually sent only to a group that does not have it yet.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use sunstar_base::sources::{self, Name};

/// The maximum bytes of overhead, besides the text itself, of including a script's source in a request.
const SOURCE_OVERHEAD_BYTES: usize = 64;

/// The most channels that are taken from the text of a script or library.
const LITERALS_MAX: usize = 256;

const PUBLISH: &[u8] = b"publish";

#[derive(Debug)]
pub(crate) struct ScriptSource {
    pub(crate) hash: Name,
    /// The Lua text. An `Arc`, because the client core shares it, and other drivers move that between threads.
    pub(crate) text: Arc<[u8]>,
    reference_header: Vec<u8>,
    /// [`Self::published_literals`], found when a node with subscribers first runs the script.
    literals: OnceCell<Option<Vec<Vec<u8>>>>,
}

/// The script sources that a command or a transaction refers to.
#[derive(Clone, Debug, Default)]
pub(crate) struct ScriptSources {
    /// Each script's source, by the index of the command that runs it.
    by_command: BTreeMap<usize, Rc<ScriptSource>>,
    hashes: BTreeSet<Name>,
    /// The total bytes of the distinct script sources; `bytes_including_duplicates` counts each as often as it is used.
    unique_bytes: usize,
    bytes_including_duplicates: usize,
}

impl ScriptSource {
    pub(crate) fn new(text: &[u8]) -> Rc<Self> {
        let (hash, mut reference_header) = (sunstar_lua::sha1_hex_array(text), Vec::new());
        sources::write([(&hash, &[][..])], &mut reference_header);
        Rc::new(Self { hash, text: text.into(), reference_header, literals: OnceCell::new() })
    }

    /// Returns the strings that follow a quoted `PUBLISH` or `SPUBLISH` in the text, and so may be channels. Returns `None` if
    /// the text lacks that word.
    pub(crate) fn published_literals(&self) -> Option<&[Vec<u8>]> {
        let find = || {
            self.text.windows(PUBLISH.len()).find(|it| it.eq_ignore_ascii_case(PUBLISH))?;
            let parts = self.text.split(|byte| b"'\"".contains(byte));
            let pairs = parts.clone().zip(parts.skip(2)).filter(|(name, _)| names_publish(name));
            Some(pairs.map(|(_, channel)| channel.to_vec()).take(LITERALS_MAX).collect())
        };
        self.literals.get_or_init(find).as_deref()
    }

    /// Returns the bytes to put before a request to refer to this script by hash. They do not include its source.
    pub(crate) fn reference_header(&self) -> &[u8] {
        &self.reference_header
    }

    /// Returns an upper bound on the bytes that this script's source adds to a request.
    pub(crate) fn encoded_size(&self) -> usize {
        self.text.len() + SOURCE_OVERHEAD_BYTES
    }
}

impl ScriptSources {
    pub(crate) fn add(&mut self, command: usize, source: Rc<ScriptSource>) {
        let size = source.encoded_size();
        self.unique_bytes += if self.hashes.insert(source.hash) { size } else { 0 };
        self.bytes_including_duplicates += size;
        self.by_command.insert(command, source);
    }

    /// Adds the script sources of further commands, which follow those added so far.
    pub(crate) fn extend(&mut self, other: &Self) {
        for source in other.by_command.values() {
            let next = self.by_command.last_key_value().map_or(0, |(last, _)| last + 1);
            self.add(next, source.clone());
        }
    }

    /// An upper bound on the size in bytes of [`Self::encode_as_call_prefix`].
    pub(crate) const fn encoded_size(&self) -> usize {
        self.unique_bytes
    }

    /// Returns the total bytes of script source code if each command is sent separately, with its own copy.
    pub(crate) const fn bytes_including_duplicates(&self) -> usize {
        self.bytes_including_duplicates
    }

    /// Returns the request prefix that carries the script sources of all commands.
    pub(crate) fn encode_as_call_prefix(&self) -> Vec<u8> {
        encode_script_sources(self.by_command.values().map(Rc::as_ref))
    }

    /// Returns the script sources without duplicates, in the order of [`Self::encode_as_call_prefix`].
    pub(crate) fn unique_sources(&self) -> Vec<Rc<ScriptSource>> {
        let by_name: BTreeMap<_, _> = self.by_command.values().map(|it| (&it.hash, it)).collect();
        by_name.into_values().cloned().collect()
    }

    /// Returns the request prefix that carries the script sources of only these commands.
    pub(crate) fn encode_sources_for_commands(
        &self,
        commands: impl Iterator<Item = usize>,
    ) -> Vec<u8> {
        let sources = commands.filter_map(|command| self.by_command.get(&command));
        encode_script_sources(sources.map(Rc::as_ref))
    }
}

/// Whether `word` is `PUBLISH` or `SPUBLISH`, in any case.
pub(crate) const fn names_publish(word: &[u8]) -> bool {
    word.eq_ignore_ascii_case(PUBLISH) || word.eq_ignore_ascii_case(b"spublish")
}

/// Returns a request prefix that lists only the hashes of `scripts`. Their source texts are passed on separately.
pub(crate) fn encode_script_hashes(scripts: &[Rc<ScriptSource>]) -> Vec<u8> {
    let mut head = Vec::new();
    sources::write(scripts.iter().map(|it| (&it.hash, &[][..])), &mut head);
    head
}

fn encode_script_sources<'a>(named: impl IntoIterator<Item = &'a ScriptSource>) -> Vec<u8> {
    let distinct: BTreeMap<_, _> = named.into_iter().map(|it| (&it.hash, &it.text[..])).collect();
    let mut head = Vec::new();
    if !distinct.is_empty() {
        sources::write(distinct, &mut head);
    }
    head
}
