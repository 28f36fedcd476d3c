//! How a rehearsal, which has a stack of its own, waits for its gateway.

use std::cell::{RefCell, RefMut};
use std::rc::Rc;

use sunstar_base::{Micros, Time};
use sunstar_meter as meter;
use sunstar_txn::rehearsal::{Bodies, Cue};

use super::leases::Leases;
use crate::calls::failure::Failure;

/// The memory that a rehearsal may always take, so ordinary calls run however full the gateway is.
const FREE_BYTES: usize = 4 << 20;

/// What a gateway tells its rehearsal each time that it resumes it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Situation {
    /// The time by the gateway's own clock.
    pub now: Time,
    /// Whether the transaction has any locks.
    pub has_locks: bool,
    /// The bytes that the rehearsal may take beyond those that it has.
    pub room: usize,
}

/// What the rehearsal and its gateway leave for each other.
#[derive(Default)]
pub(super) struct Mailbox {
    pub(super) cue: Option<Cue>,
    pub(super) receipts: Bodies,
    pub(super) situation: Situation,
    /// The bytes that the rehearsal has, and may have.
    pub(super) memory: usize,
    pub(super) memory_max: usize,
    /// The reply, once a run has ended. An error has had no effect.
    pub(super) reply: Option<Result<Vec<u8>, String>>,
    /// What the scripts of that run have done.
    pub(super) notes: Vec<u8>,
    pub(super) leases: Leases,
    /// For how long the present script has run; `None` between scripts.
    pub(super) script_time: Option<Micros>,
    /// The call merges those of several clients.
    pub(super) is_shared: bool,
    /// The call has begun an `EXEC`.
    pub(super) is_transaction: bool,
    /// Nobody waits for the rehearsal any more.
    pub(super) is_cancelled: bool,
}

#[derive(Clone, Default)]
pub(super) struct Link(pub(super) Rc<RefCell<Mailbox>>);

impl Link {
    /// Suspends the rehearsal until the gateway has done what `cue` asks.
    pub(super) fn wait(&self, cue: Cue) -> Result<Bodies, Failure> {
        self.0.borrow_mut().cue = Some(cue);
        meter::pause();
        let mut mailbox = self.0.borrow_mut();
        if mailbox.is_cancelled {
            return Err(Failure::Locked);
        }
        Ok(std::mem::take(&mut mailbox.receipts))
    }

    pub(super) fn leases(&self) -> RefMut<'_, Leases> {
        RefMut::map(self.0.borrow_mut(), |mailbox| &mut mailbox.leases)
    }

    pub(super) fn situation(&self) -> Situation {
        self.0.borrow().situation
    }

    /// Notes the bytes that the rehearsal has by now, and returns how many more it may take.
    pub(super) fn room_beside(&self, memory: usize) -> usize {
        let mut mailbox = self.0.borrow_mut();
        mailbox.memory = memory;
        mailbox.memory_max.max(FREE_BYTES).saturating_sub(memory)
    }
}
