//! The channel between a rehearsal, which is a coroutine, and its gateway.

use std::cell::{RefCell, RefMut};
use std::rc::Rc;

use sunstar_base::{Micros, Time};
use sunstar_meter as meter;
use sunstar_txn::rehearsal::{Cue, MessagesBySlot};

use super::leases::KeyCopyLeases;
use crate::calls::Outcome;
use crate::calls::failure::Failure;

/// The memory that a cross-group transaction may always use at the gateway, so small ones run even when it is full.
const GUARANTEED_MEMORY_BYTES: usize = 4 << 20;

/// The gateway's current state, passed to the coroutine that tentatively runs a transaction whenever it resumes.
#[derive(Clone, Copy, Debug, Default)]
pub struct ResumeContext {
    /// The time by the gateway's own clock.
    pub now: Time,
    /// Whether the transaction has any locks.
    pub txn_holds_locks: bool,
    /// The bytes that the transaction may still allocate while the gateway runs it on copies of its keys.
    pub free_memory_bytes: usize,
}

/// The state shared between the gateway and a coroutine that runs a cross-group transaction on copies of its keys.
#[derive(Default)]
pub(super) struct GatewayLinkState {
    pub(super) pending_gateway_action: Option<Cue>,
    pub(super) responses: MessagesBySlot,
    pub(super) resume_context: ResumeContext,
    /// The bytes that the gateway uses to run this transaction on copies of its keys, and the limit on them.
    pub(super) memory_bytes: usize,
    pub(super) memory_max: usize,
    /// The reply, once an attempt has ended. An error means that the call had no effect.
    pub(super) reply: Option<Result<Vec<u8>, String>>,
    /// The encoded command counts, `MONITOR` lines and ACL denials of the last attempt's scripts.
    pub(super) script_activity: Vec<u8>,
    pub(super) key_copy_leases: KeyCopyLeases,
    /// The running time of the current script; `None` between scripts.
    pub(super) script_running_time: Option<Micros>,
    pub(super) has_multiple_clients: bool,
    /// Whether the call has started executing an `EXEC`.
    pub(super) is_transaction: bool,
    /// Whether the gateway has cancelled the rehearsal by dropping it.
    pub(super) is_cancelled: bool,
}

#[derive(Clone, Default)]
pub(super) struct GatewayLink(pub(super) Rc<RefCell<GatewayLinkState>>);

impl GatewayLink {
    /// Suspends the run until the gateway has performed `request`.
    pub(super) fn await_gateway(&self, request: Cue) -> Outcome<MessagesBySlot> {
        self.0.borrow_mut().pending_gateway_action = Some(request);
        meter::pause();
        let mut mailbox = self.0.borrow_mut();
        if mailbox.is_cancelled {
            return Err(Failure::Locked);
        }
        Ok(std::mem::take(&mut mailbox.responses))
    }

    pub(super) fn key_copy_leases(&self) -> RefMut<'_, KeyCopyLeases> {
        RefMut::map(self.0.borrow_mut(), |mailbox| &mut mailbox.key_copy_leases)
    }

    pub(super) fn resume_context(&self) -> ResumeContext {
        self.0.borrow().resume_context
    }

    /// Records the run's current memory use, and returns how many more bytes it may allocate.
    pub(super) fn report_memory_use(&self, memory: usize) -> usize {
        let mut mailbox = self.0.borrow_mut();
        mailbox.memory_bytes = memory;
        mailbox.memory_max.max(GUARANTEED_MEMORY_BYTES).saturating_sub(memory)
    }
}
