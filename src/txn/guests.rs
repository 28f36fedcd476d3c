//! Lets blocked clients join the transaction of the first client in their wait queue. Needs cluster version 6
//! (`schema/across.md`).

use sunstar_base::Slot;
use sunstar_base::call::{arguments_of, call_of};

use crate::encoding::take_slot;

/// The ID suffix that marks a blocked client as able to share a transaction with other blocked clients.
pub const JOINABLE_ID_SUFFIX: &str = "+";

/// The prefix of the reply that tells a blocked client that its key is ready, and that other blocked clients may join
/// its transaction. Sent only if both the client and the group support that.
pub const FIRST_WAITER_PREFIX: &[u8] = b"+FIRST ";

/// The prefix of the notice that invites a blocked client to join a transaction: a key has an element for it, but is
/// reserved for an earlier client. The key's position follows, in decimal.
pub const JOIN_INVITE_PREFIX: &[u8] = b"+INVITED ";

/// The `BLOCK` subcommand by which a blocked client joins the transaction of the first client in its wait queue. A
/// [`JoinTxnRequest`] is encoded between the client's ID and its command.
pub const JOIN_SUBCOMMAND: &[u8] = b"JOIN";

/// The internal command that runs a blocked client's pop and, in the same transaction, serves the clients queued behind
/// it. Its arguments are the client's ID and the pop.
pub const SERVE_COMMAND: &[u8] = b"SERVE";

/// A blocked client's request to be served in the transaction of the first client in its wait queue.
#[derive(Debug, PartialEq, Eq)]
pub struct JoinTxnRequest<'a> {
    /// The slot and ID of the record that holds the blocked client's position in the wait queue.
    pub wait_record: (Slot, &'a [u8]),
    /// The keys that precede the ready key in the client's blocking command. None may have an element for the client.
    pub keys_before_ready: Vec<&'a [u8]>,
}

impl<'a> JoinTxnRequest<'a> {
    /// Encodes the request. It starts with a length, so a permission check cannot mistake it for a command name.
    pub fn encode(&self) -> Vec<u8> {
        let (slot, id) = self.wait_record;
        call_of([&slot.number().to_le_bytes()[..], id].iter().chain(&self.keys_before_ready))
    }

    /// Decodes a request, or returns `None` if it is malformed.
    pub fn read(bytes: &'a [u8]) -> Option<Self> {
        let [mut slot, id, ref earlier_keys @ ..] = arguments_of(bytes)?[..] else { return None };
        let wait_record = (take_slot(&mut slot).filter(|_| slot.is_empty())?, id);
        Some(Self { wait_record, keys_before_ready: earlier_keys.to_vec() })
    }
}
