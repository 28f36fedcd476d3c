//! How blocked clients share the transaction of the first one in their line, from cluster version 6 on (`schema/across.md`).

use sunstar_base::Slot;
use sunstar_base::call::{arguments_of, call_of};

use crate::encoding::take_slot;

/// What the ID of a watcher ends with if its client can be a guest, and can serve guests.
pub const SOCIABLE: &str = "+";

/// What such a watcher gets in place of [`READY`](crate::locks::READY), from a group that knows [`SERVE`].
pub const FIRST: &[u8] = b"+FIRST ";

/// What the notice to such a watcher begins with if a key has an element for it, but is reserved for a client ahead of it.
/// The key's position follows, in decimal.
pub const INVITED: &[u8] = b"+INVITED ";

/// The step of `BLOCK` that makes a client a guest. An encoded [`Seat`] stands between its ID and its command.
pub const JOIN: &[u8] = b"JOIN";

/// The first argument of a transaction's call that serves guests. The ID of its own client's wait and that client's pop follow.
pub const SERVE: &[u8] = b"SERVE";

/// A guest's place in a line, and the condition on which it may be served there.
#[derive(Debug, PartialEq, Eq)]
pub struct Seat<'a> {
    /// The slot and the ID of the client's watcher, whose turn the guest takes.
    pub watcher: (Slot, &'a [u8]),
    /// The keys that the client has named before the one that it is invited to. They must have no element for it.
    pub earlier: Vec<&'a [u8]>,
}

impl<'a> Seat<'a> {
    /// Encodes the seat. It begins with a length, so no check of rights can take it for a command's name.
    pub fn encode(&self) -> Vec<u8> {
        let (slot, id) = self.watcher;
        call_of([&slot.number().to_le_bytes()[..], id].iter().chain(&self.earlier))
    }

    /// Decodes a seat; `None` if it is malformed.
    pub fn read(bytes: &'a [u8]) -> Option<Self> {
        let [mut slot, id, ref earlier @ ..] = arguments_of(bytes)?[..] else { return None };
        let watcher = (take_slot(&mut slot).filter(|_| slot.is_empty())?, id);
        Some(Self { watcher, earlier: earlier.to_vec() })
    }
}
