//! What is kept of each script that is in flight as a tentative call, in buffers that later scripts reuse.

use std::rc::Rc;

use sunstar_base::Slot;
use sunstar_txn::Step as Kind;

use crate::node::Mode;
use crate::plan::{Plan, Source, Step};

/// Places that are kept while no script is in flight, at most.
const PLACES_KEPT_MAX: usize = 2048;

/// Bytes of each buffer that a free place keeps, at most.
const BUFFER_KEPT_MAX: usize = 1 << 10;

/// The scripts in flight that are not multi-step commands yet. The `part` of a script's step is its index in `places`.
#[derive(Debug)]
pub(crate) struct LocalScripts {
    pub(super) places: Vec<Place>,
    free: Vec<u32>,
    /// The encoded prefix `CROSS LOCAL`, which makes a call tentative.
    pub(super) head: Vec<u8>,
}

#[derive(Debug, Default)]
pub(super) struct Place {
    pub(super) sent: Option<Sent>,
    /// The script's call, as it was submitted.
    pub(super) call: Vec<u8>,
    /// The slots of the script's declared keys.
    pub(super) slots: Vec<Slot>,
}

/// What is needed to turn a script in flight into a multi-step command.
#[derive(Debug)]
pub(super) struct Sent {
    /// The number that the script would have as a multi-step command.
    pub(super) number: u64,
    pub(super) source: Option<Rc<Source>>,
    /// The offset in `Place::call` at which the script's own call begins, behind the prefixes.
    pub(super) start: usize,
    pub(super) plan: Plan,
    pub(super) mode: Mode,
    pub(super) database: u8,
    pub(super) in_burst: usize,
}

impl Default for LocalScripts {
    fn default() -> Self {
        Self { places: Vec::new(), free: Vec::new(), head: Kind::Local.head() }
    }
}

impl LocalScripts {
    pub(super) const fn is_empty(&self) -> bool {
        self.free.len() == self.places.len()
    }

    pub(super) fn reserve(&mut self) -> u32 {
        self.free.pop().unwrap_or_else(|| {
            self.places.push(Place::default());
            u32::try_from(self.places.len() - 1).expect("far fewer calls are in flight")
        })
    }

    /// The place of a step, if that is a script's. Other multi-step commands number their parts too.
    pub(super) fn find(&mut self, number: u64, step: Step) -> Option<&mut Place> {
        let place = self.places.get_mut(step.part as usize)?;
        place.sent.as_ref().is_some_and(|sent| sent.number == number).then_some(place)
    }

    pub(super) fn release(&mut self, index: u32) {
        let place = &mut self.places[index as usize];
        place.sent = None;
        if place.call.capacity().max(size_of::<Slot>() * place.slots.capacity()) > BUFFER_KEPT_MAX {
            *place = Place::default();
        }
        self.free.push(index);
        if self.is_empty() && self.places.len() > PLACES_KEPT_MAX {
            (self.places, self.free) = Default::default();
        }
    }
}
