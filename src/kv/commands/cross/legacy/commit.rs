//! The commit of a prepared slot in cluster version 4.

use sunstar_meter::Terms;

use crate::calls::call::Call;
use crate::calls::keyspace::Keyspace;
use crate::calls::work;
use crate::planted::{Mistake, makes};

/// Executes a committed write as cluster version 4 did. In a range of slots it has the limits of version 3, and is lost if it meets one.
pub(crate) fn run(space: &mut Keyspace<'_>, call: Call<'_>) {
    if space.range.is_none() {
        space.begin_work();
    } else if makes(Mistake::CommitMeetsLimit) {
        work::begin(u64::MAX, &Terms { elements_max: 2, ..work::FIRST_TERMS });
    } else {
        work::begin(u64::MAX, &work::FIRST_TERMS);
    }
    let mut reply = space.inner_reply(Vec::new());
    _ = call.run(space, &mut reply);
}
