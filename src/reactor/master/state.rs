//! The shard master as replicated state: what the entries of group 0 do to it.

use sunstar_base::{Bytes, Index, Term};
use sunstar_kv::Machine;
use sunstar_placement::{META, Master, Refusal};

use crate::convert::map::{
    MapBytesError, decode_command, decode_map, decode_master, encode_master,
};
use crate::movement::orders::Hosted;

/// What became of an entry that asked something of the shard master.
#[derive(Debug)]
pub(crate) struct Governed {
    pub(super) term: Term,
    pub(super) index: Index,
    /// Nothing was to change, or the epoch that began, or why none did.
    pub(super) result: Result<Option<u64>, Refusal>,
}

/// The shard master that the state of the meta group holds; none of any other group, and before it began.
///
/// # Errors
/// If the annex is none of this version's.
pub(crate) fn master_of(machine: &Machine) -> Result<Option<Box<Master>>, MapBytesError> {
    let annex = machine.annex();
    if machine.group() != META || annex.is_empty() {
        return Ok(None);
    }
    Ok(Some(Box::new(decode_master(annex)?)))
}

/// Applying what the meta group's log says.
impl Hosted<'_> {
    /// The shard master begins with this map, unless there is one.
    pub(crate) fn found_master(&mut self, map: &[u8]) {
        if self.master.is_some() {
            return;
        }
        match decode_map(map) {
            Ok(map) => {
                *self.master = Some(Box::new(Master::new(map)));
                self.keep_master();
            }
            Err(error) => tracing::error!(%error, "a first shard map that is none is passed over"),
        }
    }

    /// The shard master obeys a command, or refuses. An empty one is a question.
    pub(crate) fn govern(&mut self, command: &[u8]) {
        let Some(master) = self.master.as_mut() else { return };
        let (index, term, at) = self.machine.applied();
        let result = if command.is_empty() {
            Ok(None)
        } else {
            match decode_command(command) {
                Ok(command) => master.apply(&command, at).map(Some),
                Err(error) => {
                    return tracing::error!(%index, %error, "a command that is none is passed over");
                }
            }
        };
        if result.as_ref().is_ok_and(Option::is_some) {
            self.keep_master();
        }
        self.governed.push(Governed { term, index, result });
    }

    fn keep_master(&mut self) {
        let master = self.master.as_ref().expect("there is one");
        let bytes = encode_master(master);
        self.machine.set_annex(Bytes::copy_of(&bytes));
    }
}
