//! The `ACKED` and `DELREF` policies: how consumer groups constrain or follow the removal of stream entries.

use std::ops::Range;

use sunstar_base::ReplayRules;
use sunstar_meter as meter;
use sunstar_rdb::StreamId;
use sunstar_store::collection::{Collection, LagCounters, StreamGroup};

use super::options::DeletePolicy;
use crate::calls::{Outcome, work};

/// The consumer groups that a removal policy has to consult or update.
pub(super) struct GroupReferences {
    /// The consumer groups that must have read and acknowledged an entry before the `ACKED` option may remove it.
    referencing_groups: Vec<StreamGroup>,
    /// Under `DELREF`: the groups from whose pending lists removed entries are dropped.
    groups_to_clean: Vec<StreamGroup>,
}

impl GroupReferences {
    pub(super) fn for_policy(stream: &Collection<'_>, policy: DeletePolicy) -> Self {
        let under = |wanted| {
            if policy == wanted { stream.groups().map(|it| it.1).collect() } else { Vec::new() }
        };
        let referencing_groups = under(DeletePolicy::OnlyIfAcknowledged);
        Self { referencing_groups, groups_to_clean: under(DeletePolicy::DeleteReferences) }
    }

    /// Returns whether a consumer group has yet to read or acknowledge the entry `id`.
    pub(super) fn is_entry_referenced(&self, stream: &Collection<'_>, id: StreamId) -> bool {
        let groups = &self.referencing_groups;
        groups.iter().any(|it| id > it.last_id || it.delivery(stream, id).is_some())
    }

    /// Returns the first `count` entries below rank `end` that no consumer group still needs. The caller removes them.
    pub(super) fn select_removable_ids(
        &self,
        stream: &mut Collection<'_>,
        end: usize,
        count: usize,
        rules: ReplayRules,
    ) -> Outcome<Vec<StreamId>> {
        let read =
            self.referencing_groups.iter().map(|it| it.last_id).min().unwrap_or(StreamId::MAX);
        let (start, unread) = (stream.entry_ranks().start, stream.rank_after_id(read));
        let LagCounters { first_id, stream_header, .. } = stream.lag_counters();
        let mut found = Vec::new();
        if !rules.keeps_trim_frontier() || self.referencing_groups.is_empty() {
            let ranks = start..end.min(unread);
            self.collect_unreferenced_entries(stream, ranks, first_id, count, &mut found)?;
            return Ok(found);
        }
        // Flushing leaves the positions `start..end` valid: consumer group records are stored after all stream entries.
        self.referencing_groups.iter().for_each(|group| group.flush_acks(stream));
        let id_at = |stream: &Collection<'_>, rank| {
            stream.ids_in(rank..stream.end_of_entries(), false).next()
        };
        let (bound, mut looked_at) = (id_at(stream, end), Vec::new());
        for id in stream.trim_candidates().take_while(|&id| bound.is_none_or(|it| id < it)) {
            if found.len() == count {
                break;
            }
            work::check_work_limits(found.len())?;
            looked_at.push(id);
            if stream.has_entry(id) && !self.is_entry_referenced(stream, id) {
                found.push(id);
            }
        }
        let first_id = first_id.max(stream.trim_frontier());
        let ranks = stream.rank_at_or_after(first_id)..end.min(unread);
        let reached =
            self.collect_unreferenced_entries(stream, ranks, first_id, count, &mut found)?;
        // The next trim may skip all IDs below `frontier`. Entries that a consumer group has yet to read cannot be
        // trimmed, and that includes future ones unless every group is past the stream's last ID.
        let frontier = match id_at(stream, reached).filter(|_| reached < unread) {
            None if read <= stream_header.last_id => StreamId::MAX,
            id => id.unwrap_or(stream_header.last_id),
        };
        stream.mark_untrimmable(&looked_at, frontier);
        Ok(found)
    }

    /// Adds to `found`, until it has `count` IDs, the entries at positions `ranks` that no consumer group still needs.
    /// Returns the position where it stopped. Reads each group's pending IDs only once, from `first` on.
    fn collect_unreferenced_entries(
        &self,
        stream: &Collection<'_>,
        ranks: Range<usize>,
        first: StreamId,
        count: usize,
        found: &mut Vec<StreamId>,
    ) -> Outcome<usize> {
        let pending_of =
            |group: &StreamGroup| group.pending_from_id(stream, first).map(|it| it.0).peekable();
        let mut pending: Vec<_> = self.referencing_groups.iter().map(pending_of).collect();
        let (mut reached, mut ids) = (ranks.start, stream.ids_in(ranks, false));
        while found.len() < count
            && let Some(id) = ids.next()
        {
            meter::charge(pending.len() as u64);
            work::check_work_limits(found.len())?;
            let is_pending = pending.iter_mut().any(|pending| {
                while pending.next_if(|&it| it < id).is_some() {}
                pending.peek() == Some(&id)
            });
            found.extend((!is_pending).then_some(id));
            reached += 1;
        }
        Ok(reached)
    }

    /// Removes `ids` from the consumer groups' pending lists, under `DELREF`.
    pub(super) fn remove_pending(&self, stream: &mut Collection<'_>, ids: &[StreamId]) -> Outcome {
        self.groups_to_clean.iter().try_for_each(|group| {
            group.acknowledge(stream, ids);
            work::check_work_limits(0)
        })
    }
}
