//! The results of recent `PFCOUNT`s, which are not replicated.

use std::cell::RefCell;

/// How many results are remembered. Their memory is small enough to go uncounted.
const PLACES: usize = 1 << 10;

/// What a result was computed from: the hash of the key's name, and that of its slot's content. Any change of the key
/// changes the latter, so nothing has to be forgotten.
type Source = [u64; 2];

/// A direct-mapped cache, allocated at its first use.
#[derive(Default)]
pub(crate) struct Estimates(RefCell<Vec<Option<(Source, i64)>>>);

impl Estimates {
    pub(crate) fn get(&self, source: Source) -> Option<i64> {
        let (known, estimate) = (*self.0.borrow().get(place_of(source))?)?;
        (known == source).then_some(estimate)
    }

    /// Remembers `estimate`, and returns it.
    pub(crate) fn insert(&self, source: Source, estimate: i64) -> i64 {
        let mut places = self.0.borrow_mut();
        places.resize(PLACES, None);
        places[place_of(source)] = Some((source, estimate));
        estimate
    }
}

fn place_of([name, _]: Source) -> usize {
    usize::try_from(name % PLACES as u64).expect("below the count")
}
