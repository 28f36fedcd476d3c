//! The channel between a trial run, which is a coroutine, and its gateway.

use std::cell::{RefCell, RefMut};
use std::rc::Rc;

use sunstar_base::{Micros, Time};
use sunstar_meter as meter;
use sunstar_txn::rehearsal::{Cue, SlotPayloads};

use super::leases::KeyCopyLeases;
use crate::calls::Outcome;
use crate::calls::failure::Failure;

/// The memory that a trial run may always use, so ordinary calls run however full the gateway is.
const GUARANTEED_MEMORY_BYTES: usize = 4 << 20;

/// The gateway's state, passed to a trial run each time it is resumed.
#[derive(Clone, Copy, Debug, Default)]
pub struct ResumeContext {
    /// The time by the gateway's own clock.
    pub now: Time,
    /// Whether the transaction has any locks.
    pub has_locks: bool,
    /// The additional bytes that the trial run may allocate.
    pub free_bytes: usize,
}

/// The state shared between a trial run and its gateway.
#[derive(Default)]
pub(super) struct LinkState {
    pub(super) request: Option<Cue>,
    pub(super) responses: SlotPayloads,
    pub(super) resume_context: ResumeContext,
    /// The trial run's current memory use and its limit, in bytes.
    pub(super) memory_bytes: usize,
    pub(super) memory_max: usize,
    /// The reply, once an attempt has ended. An error means that the call had no effect.
    pub(super) reply: Option<Result<Vec<u8>, String>>,
    /// The encoded command counts, `MONITOR` lines and ACL denials of the last attempt's scripts.
    pub(super) script_activity: Vec<u8>,
    pub(super) key_copy_leases: KeyCopyLeases,
    /// The running time of the current script; `None` between scripts.
    pub(super) script_time: Option<Micros>,
    pub(super) has_multiple_clients: bool,
    /// Whether the call has started executing an `EXEC`.
    pub(super) is_transaction: bool,
    /// Whether the gateway has cancelled the trial run by dropping it.
    pub(super) is_cancelled: bool,
}

#[derive(Clone, Default)]
pub(super) struct GatewayLink(pub(super) Rc<RefCell<LinkState>>);

impl GatewayLink {
    /// Suspends the run until the gateway has performed `request`.
    pub(super) fn await_gateway(&self, request: Cue) -> Outcome<SlotPayloads> {
        self.0.borrow_mut().request = Some(request);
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
