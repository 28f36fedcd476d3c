//! Lets one cross-group transaction pop for several clients that are blocked on a key: the others join the transaction
//! of the first in the queue. Needs cluster version 6 (`schema/across.md`).

use sunstar_base::Slot;
use sunstar_base::call::{arguments_of, call_of};

use crate::encoding::take_slot;

/// The ID suffix that marks a blocked client as able to share a transaction with other blocked clients.
pub const CAN_SHARE_TXN_SUFFIX: &str = "+";

/// The prefix of the reply that tells a blocked client that its key is ready, and that other blocked clients may join
/// its transaction. Sent only if both the client and the group support that.
pub const FIRST_IN_QUEUE_REPLY_PREFIX: &[u8] = b"+FIRST ";

/// The prefix of the notice to a blocked client that one of its keys has an element for it, but is reserved for an
/// earlier client, whose transaction it may join. The key's position follows, in decimal.
pub const TXN_INVITATION_PREFIX: &[u8] = b"+INVITED ";

/// The `BLOCK` subcommand by which a blocked client asks to be served by the same transaction as the first client
/// waiting for the key. Its arguments are the client's ID, a [`JoinTxnRequest`] and the blocking command.
pub const JOIN_TXN_SUBCOMMAND: &[u8] = b"JOIN";

/// The internal command that runs a blocked client's pop and, in the same transaction, serves the clients queued behind
/// it. Its arguments are the client's ID and the pop.
pub const SERVE_WAITERS_COMMAND: &[u8] = b"SERVE";

/// A blocked client's request to have its pop done by the transaction of the first client blocked on the same key.
#[derive(Debug, PartialEq, Eq)]
pub struct JoinTxnRequest<'a> {
    /// The slot and ID of the record that holds the blocked client's position in the wait queue.
    pub waiter_slot_and_id: (Slot, &'a [u8]),
    /// The keys that the blocking command lists before the key that became ready. They take priority, so the client is
    /// served only if they have no element for it.
    pub keys_before_ready_key: Vec<&'a [u8]>,
}

impl<'a> JoinTxnRequest<'a> {
    /// Encodes the request. It starts with a length, so a permission check cannot mistake it for a command name.
    pub fn encode(&self) -> Vec<u8> {
        let (slot, id) = self.waiter_slot_and_id;
        call_of([&slot.number().to_le_bytes()[..], id].iter().chain(&self.keys_before_ready_key))
    }

    /// Decodes a request, or returns `None` if it is malformed.
    pub fn read(bytes: &'a [u8]) -> Option<Self> {
        let [mut slot, id, ref earlier_keys @ ..] = arguments_of(bytes)?[..] else { return None };
        let waiter_slot_and_id = (take_slot(&mut slot).filter(|_| slot.is_empty())?, id);
        Some(Self { waiter_slot_and_id, keys_before_ready_key: earlier_keys.to_vec() })
    }
}
