//! Skips the states that others cover.
//!
//! A state *covers* another if both have the same nodes, history and spent bounds, and it has every message of the other.
//! It can then take every step that the other can, with the same result. So only the largest networks need a search.

use sunstar_base::collections::Map;

use crate::world::{Local, State};

/// One bit for each message.
type Network = Box<[u64]>;

/// The networks that no other covers, for each combination of nodes.
#[derive(Default)]
pub(crate) struct Covering(Map<Local, Vec<Network>>);

impl Covering {
    /// Records a state, unless an earlier one covers it. Returns whether it did.
    pub(crate) fn admit(&mut self, state: &State) -> bool {
        let (network, known) = (bits_of(state), self.0.entry(state.local).or_default());
        if known.iter().any(|it| covers(it, &network)) {
            return false;
        }
        known.retain(|it| !covers(&network, it));
        known.reserve_exact(1);
        known.push(network);
        true
    }

    /// Whether a later state covers this admitted one.
    pub(crate) fn is_superseded(&self, state: &State) -> bool {
        let (network, mut known) = (bits_of(state), self.0.get(&state.local).into_iter().flatten());
        known.any(|it| covers(it, &network) && *it != network)
    }
}

fn bits_of(state: &State) -> Network {
    let mut words = vec![0; state.network.last().map_or(0, |&it| usize::from(it) / 64 + 1)];
    for &message in &state.network {
        words[usize::from(message) / 64] |= 1 << (message % 64);
    }
    words.into()
}

fn covers(wide: &[u64], narrow: &[u64]) -> bool {
    wide.len() >= narrow.len() && wide.iter().zip(narrow).all(|(wide, narrow)| narrow & !wide == 0)
}
