//! Commands that have met a lock, and wait for their turn in its group's queue (`schema/across.md`).
//!
//! Those that wait for the same share one place. They have had no effect, so they can be rejected at any time.

use std::collections::BTreeMap;

use sunstar_base::{Slot, Time};

use super::stray::Stray;

#[derive(Debug, Default)]
pub(super) struct Queued {
    /// By the tickets of their calls.
    pub(super) places: BTreeMap<u64, Place>,
    /// The keys of `places`: by what they wait for, by the streams and slots of their commands, and by their tokens.
    by_wanted: BTreeMap<(Slot, Vec<u8>), u64>,
    by_stream: BTreeMap<(u64, Slot), u64>,
    by_token: BTreeMap<i64, u64>,
    /// Places whose commands were sent again. Each keeps new locks away until these are answered.
    pub(super) in_use: Vec<InUse>,
}

#[derive(Debug)]
pub(super) struct Place {
    /// Its name in the group.
    pub(super) name: [u8; 8],
    pub(super) slot: Slot,
    pub(super) wanted: Vec<u8>,
    pub(super) commands: Vec<Stray>,
    /// When it is to be renewed, unless a call is in flight.
    pub(super) renew_at: Option<Time>,
    token: Option<i64>,
}

#[derive(Debug)]
pub(super) struct InUse {
    pub(super) name: [u8; 8],
    pub(super) slot: Slot,
    /// Of its last command.
    pub(super) ticket: u64,
}

impl Queued {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    /// The place that a command of this stream and slot must not overtake.
    pub(super) fn ahead_of(&self, stream: u64, slot: Slot) -> Option<u64> {
        self.by_stream.get(&(stream, slot)).copied()
    }

    pub(super) fn waiting_for(&self, wanted: &(Slot, Vec<u8>)) -> Option<u64> {
        self.by_wanted.get(wanted).copied()
    }

    pub(super) fn of_token(&self, token: i64) -> Option<u64> {
        self.by_token.get(&token).copied()
    }

    pub(super) fn open(&mut self, id: u64, name: [u8; 8], (slot, wanted): (Slot, Vec<u8>)) {
        self.by_wanted.insert((slot, wanted.clone()), id);
        self.places.insert(
            id,
            Place { name, slot, wanted, commands: Vec::new(), renew_at: None, token: None },
        );
    }

    pub(super) fn join(&mut self, id: u64, command: Stray) {
        let place = self.places.get_mut(&id).expect("it is indexed");
        self.by_stream.insert((command.caller.stream, place.slot), id);
        place.commands.push(command);
    }

    /// The group will name this token when the place's turn has come.
    pub(super) fn expect(&mut self, id: u64, token: i64, renew_at: Time) {
        let place = self.places.get_mut(&id).expect("the caller has looked");
        (place.token, place.renew_at) = (Some(token), Some(renew_at));
        self.by_token.insert(token, id);
    }

    /// Takes out the commands whose deadline has come.
    pub(super) fn take_late(&mut self, now: Time) -> Vec<Stray> {
        let mut late = Vec::new();
        for (&id, Place { slot, commands, .. }) in &mut self.places {
            for command in commands.extract_if(.., |it| it.caller.deadline <= now) {
                self.by_stream.remove(&(command.caller.stream, *slot));
                late.push(command);
            }
            if !late.is_empty() {
                self.by_stream.extend(commands.iter().map(|it| ((it.caller.stream, *slot), id)));
            }
        }
        late
    }

    pub(super) fn close(&mut self, id: u64) -> Place {
        let mut place = self.places.remove(&id).expect("the caller has looked");
        self.by_wanted.remove(&(place.slot, std::mem::take(&mut place.wanted)));
        place.token.map(|token| self.by_token.remove(&token));
        for command in &place.commands {
            self.by_stream.remove(&(command.caller.stream, place.slot));
        }
        place
    }
}
