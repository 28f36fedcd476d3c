//! How a stream's consumer groups protect or forget the entries that are removed.

use std::ops::Range;

use sunstar_base::Rules;
use sunstar_meter as meter;
use sunstar_rdb::StreamId;
use sunstar_store::collection::{Collection, Counters, Group};

use super::options::Policy;
use crate::calls::failure::Failure;
use crate::calls::{Outcome, work};

/// The groups of a stream, as far as a policy cares for them.
pub(super) struct References {
    /// The groups that keep entries which they have yet to read or acknowledge.
    protecting: Vec<Group>,
    /// The groups that forget the entries which are removed.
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

    /// The first `count` entries below the rank `end` that need not stay, which the caller removes.
    pub(super) fn take_unprotected(
        &self,
        stream: &mut Collection<'_>,
        end: usize,
        count: usize,
        rules: Rules,
    ) -> Result<Vec<StreamId>, Failure> {
        let read = self.protecting.iter().map(|it| it.last).min().unwrap_or(StreamId::MAX);
        let (start, unread) = (stream.entries().start, stream.rank_above(read));
        let Counters { first, header, .. } = stream.counters();
        let mut found = Vec::new();
        if !rules.keeps_trim_frontier() || self.protecting.is_empty() {
            self.walk(stream, start..end.min(unread), first, count, &mut found)?;
            return Ok(found);
        }
        // Records stand behind the entries, so the ranks stay.
        self.protecting.iter().for_each(|group| group.settle(stream));
        let id_at = |stream: &Collection<'_>, rank| {
            stream.ids_in(rank..stream.end_of_entries(), false).next()
        };
        let (bound, mut looked_at) = (id_at(stream, end), Vec::new());
        for id in stream.loose().take_while(|&id| bound.is_none_or(|it| id < it)) {
            if found.len() == count {
                break;
            }
            work::check(found.len())?;
            looked_at.push(id);
            found.extend((stream.has_entry(id) && !self.protect(stream, id)).then_some(id));
        }
        let first = first.max(stream.frontier());
        let ranks = stream.rank_from(first)..end.min(unread);
        let reached = self.walk(stream, ranks, first, count, &mut found)?;
        // Later entries are protected too, unless all groups are ahead of the stream.
        let frontier = match id_at(stream, reached).filter(|_| reached < unread) {
            None if read <= header.last => StreamId::MAX,
            id => id.unwrap_or(header.last),
        };
        stream.note_protected(&looked_at, frontier);
        Ok(found)
    }

    /// Adds the unprotected entries of these ranks to `found`, until that has `count`. Returns the rank at which it has
    /// stopped. One pass goes through each group's pending IDs from `first` on.
    fn walk(
        &self,
        stream: &Collection<'_>,
        ranks: Range<usize>,
        first: StreamId,
        count: usize,
        found: &mut Vec<StreamId>,
    ) -> Result<usize, Failure> {
        let pending_of =
            |group: &Group| group.pending_from(stream, first).map(|it| it.0).peekable();
        let mut pending: Vec<_> = self.protecting.iter().map(pending_of).collect();
        let (mut reached, mut ids) = (ranks.start, stream.ids_in(ranks, false));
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
            reached += 1;
        }
        Ok(reached)
    }

    /// Has the groups forget these entries, which are being removed.
    pub(super) fn forget(&self, stream: &mut Collection<'_>, ids: &[StreamId]) -> Outcome {
        self.forgetting.iter().try_for_each(|group| {
            group.acknowledge(stream, ids);
            work::check(0)
        })
    }
}
