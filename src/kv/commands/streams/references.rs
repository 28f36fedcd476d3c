//! What a stream's groups have to say when entries are removed.

use sunstar_meter as meter;
use sunstar_rdb::StreamId;
use sunstar_store::collection::{Collection, Group};

use super::options::Policy;
use crate::calls::failure::Failure;
use crate::calls::{Outcome, work};

/// The groups of a stream, as far as a policy cares for them.
pub(super) struct References {
    /// Those that keep what they have yet to read or acknowledge.
    protecting: Vec<Group>,
    /// Those that forget what is removed.
    forgetting: Vec<Group>,
}

impl References {
    pub(super) fn of(stream: &Collection<'_>, policy: Policy) -> Self {
        let under = |wanted| {
            if policy == wanted { stream.groups().map(|it| it.1).collect() } else { Vec::new() }
        };
        Self {
            protecting: under(Policy::Acknowledged),
            forgetting: under(Policy::DeleteReferences),
        }
    }

    /// Whether an entry has to stay.
    pub(super) fn protect(&self, stream: &Collection<'_>, id: StreamId) -> bool {
        self.protecting.iter().any(|it| id > it.last || it.delivery(stream, id).is_some())
    }

    /// The first `count` entries below the rank `end` that need not stay. One pass goes through each group's pending IDs.
    pub(super) fn unprotected(
        &self,
        stream: &Collection<'_>,
        end: usize,
        count: usize,
    ) -> Result<Vec<StreamId>, Failure> {
        let read = self.protecting.iter().map(|it| it.last).min().unwrap_or(StreamId::MAX);
        let (ranks, first) =
            (stream.entries().start..end.min(stream.rank_above(read)), stream.counters().first);
        let pending_of =
            |group: &Group| group.pending_from(stream, first).map(|it| it.0).peekable();
        let mut pending: Vec<_> = self.protecting.iter().map(pending_of).collect();
        let (mut ids, mut found) = (stream.range(ranks).map(|it| it.id()), Vec::new());
        while found.len() < count
            && let Some(id) = ids.next()
        {
            meter::charge(pending.len() as u64);
            work::check(found.len())?;
            let is_pending = pending.iter_mut().any(|pending| {
                while pending.next_if(|&it| it < id).is_some() {}
                pending.peek() == Some(&id)
            });
            found.extend((!is_pending).then_some(id));
        }
        Ok(found)
    }

    /// These entries are being removed.
    pub(super) fn forget(&self, stream: &mut Collection<'_>, ids: &[StreamId]) -> Outcome {
        self.forgetting.iter().try_for_each(|group| {
            group.acknowledge(stream, ids);
            work::check(0)
        })
    }
}
