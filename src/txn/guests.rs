//! Lets blocked clients join the transaction of the first client in their wait queue. Needs cluster version 6
//! (`schema/across.md`).

use sunstar_base::Slot;
use sunstar_base::call::{arguments_of, call_of};

use crate::encoding::take_slot;

/// The ID suffix that marks a blocked client as able to share a transaction with other blocked clients.
pub const JOINABLE_ID_SUFFIX: &str = "+";

/// The "key is ready" reply prefix for a blocked client that can share transactions, if the group supports that.
pub const FIRST_WAITER_PREFIX: &[u8] = b"+FIRST ";

/// The prefix of the notice that invites a blocked client to join a transaction: a key has an element for it, but is
/// reserved for an earlier client. The key's position follows, in decimal.
pub const INVITED_PREFIX: &[u8] = b"+INVITED ";

/// The `BLOCK` step by which a client joins another's transaction. A [`JoinRequest`] lies between its ID and command.
pub const JOIN_STEP: &[u8] = b"JOIN";

/// The first argument of a blocking pop's transaction that also serves other blocked clients. A waiter ID and the pop
/// follow.
pub const SERVE_COMMAND: &[u8] = b"SERVE";

/// The queue position of a blocked client that joins another's transaction, and the condition for serving it.
#[derive(Debug, PartialEq, Eq)]
pub struct JoinRequest<'a> {
    /// The slot and ID of the record that holds the blocked client's position in the wait queue.
    pub watcher: (Slot, &'a [u8]),
    /// The keys that the client listed before the offered key. They must have no element for the client.
    pub earlier_keys: Vec<&'a [u8]>,
}

impl<'a> JoinRequest<'a> {
    /// Encodes the request. It starts with a length, so a permission check cannot mistake it for a command name.
    pub fn encode(&self) -> Vec<u8> {
        let (slot, id) = self.watcher;
        call_of([&slot.number().to_le_bytes()[..], id].iter().chain(&self.earlier_keys))
    }

    /// Decodes a request, or returns `None` if it is malformed.
    pub fn read(bytes: &'a [u8]) -> Option<Self> {
        let [mut slot, id, ref earlier_keys @ ..] = arguments_of(bytes)?[..] else { return None };
        let watcher = (take_slot(&mut slot).filter(|_| slot.is_empty())?, id);
        Some(Self { watcher, earlier_keys: earlier_keys.to_vec() })
    }
}
