//! What transactions across groups did in cluster version 4. Logs of that version replay by this code for ever.

pub(crate) mod slot_locks;

use sunstar_meter::Terms;

use crate::calls::call::Call;
use crate::calls::keyspace::Keyspace;
use crate::calls::work;
use crate::planted::{PlantedBug, is_planted};

/// Executes a committed write as cluster version 4 did. In a range of slots it has the limits of version 3, and is lost if it meets one.
pub(super) fn commit(space: &mut Keyspace<'_>, call: Call<'_>) {
    debug_assert!(
        !space.rules().commits_without_limits() || is_planted(PlantedBug::CommitMeetsLimit)
    );
    if space.range.is_none() {
        space.begin_work();
    } else if is_planted(PlantedBug::CommitMeetsLimit) {
        work::begin(u64::MAX, &Terms { elements_max: 2, ..work::FIRST_TERMS });
    } else {
        work::begin(u64::MAX, &work::FIRST_TERMS);
    }
    let mut reply = space.inner_reply(Vec::new());
    _ = call.run(space, &mut reply);
}
