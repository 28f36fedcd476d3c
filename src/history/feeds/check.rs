//! Checks all observations of one feed against each other.

use std::collections::BTreeMap;

use sunstar_base::collections::ColdSort;
use sunstar_base::{Micros, Time};

use super::observation::{
    Change, Content, Cursor, Event, Feed, Keys, Observation, Observed, Read, Revision, Write,
    WriteOutcome,
};

/// A broken promise, and the details.
pub type FeedViolation = (&'static str, String);

/// What a check has covered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FeedSummary {
    /// Writes that were found in a revision.
    pub writes: u64,
    /// Listings that were compared with an earlier one plus its events.
    pub listings: u64,
    /// Events of keys that expired.
    pub expiries: u64,
    /// Reads of a trimmed history.
    pub gaps: u64,
    /// The longest time that a read went on although the write of its next revision had been acknowledged.
    pub delay_max: Micros,
}

type Verdict = Result<(), FeedViolation>;

struct Checker<'a> {
    feed: &'a Feed,
    observations: &'a [Observation],
    summary: &'a mut FeedSummary,
    /// The revisions that anybody has read in full, by number.
    revisions: BTreeMap<u64, &'a Revision>,
    /// All writes, by their value.
    writes: BTreeMap<&'a str, (&'a Write, WriteOutcome)>,
    /// The number of the revision that has each value.
    number_by_value: BTreeMap<&'a str, u64>,
}

/// What a request proves about the number of the feed's newest revision.
#[derive(Clone, Copy, Default)]
struct Bounds {
    at_start_max: Option<u64>,
    at_end_min: Option<u64>,
}

pub(super) fn check(
    feed: &Feed,
    observations: &[Observation],
    summary: &mut FeedSummary,
) -> Verdict {
    let (revisions, writes, number_by_value) = Default::default();
    let mut checker = Checker { feed, observations, summary, revisions, writes, number_by_value };
    checker.collect()?;
    for observation in observations {
        if let Observed::Page { read, next, revisions } = &observation.result {
            checker.check_page(read, next, revisions)?;
        }
    }
    checker.check_causes()?;
    checker.replay()?;
    checker.check_real_time()?;
    checker.check_losses()?;
    checker.measure_delays();
    Ok(())
}

impl<'a> Checker<'a> {
    /// Indexes writes and revisions, and checks that each number has one cursor.
    fn collect(&mut self) -> Verdict {
        let mut cursors = Vec::new();
        for observation in self.observations {
            match &observation.result {
                Observed::Write(write, outcome) => {
                    self.writes.insert(&write.value, (write, *outcome));
                }
                Observed::Listing { cursor, .. } => cursors.push(cursor),
                Observed::Page { read, next, revisions } => {
                    cursors.extend(revisions.iter().map(|it| &it.cursor).chain([next]));
                    if read.prefix == self.feed.prefix {
                        self.revisions.extend(revisions.iter().map(|it| (it.cursor.number, it)));
                    }
                }
                Observed::Gap(_) => {}
            }
        }
        cursors.cold_sort_by_key(|cursor| cursor.number);
        let rivals = cursors.windows(2).find(|it| it[0].number == it[1].number && it[0] != it[1]);
        rivals.map_or(Ok(()), |it| Err(("a revision of a feed has two cursors", format!("{it:?}"))))
    }

    fn check_page(&self, read: &Read, next: &Cursor, revisions: &[Revision]) -> Verdict {
        let fail = |what| Err((what, format!("{read:?} gets {next:?} and {revisions:?}")));
        if read.is_foreign {
            return fail("a feed accepts another feed's cursor");
        }
        let mut received = revisions.iter().peekable();
        for number in read.from.number + 1..=next.number {
            let revision = received.next_if(|it| it.cursor.number == number);
            if revision.is_none() && read.prefix == self.feed.prefix {
                return fail("a read of a feed has a hole");
            }
            let Some(known) = self.revisions.get(&number) else { continue };
            let expected = known.events.iter().filter(|it| it.key.starts_with(&read.prefix));
            if !expected.eq(revision.iter().flat_map(|it| &it.events)) {
                return Err(("readers of a feed disagree", format!("{known:?}; {revision:?}")));
            }
        }
        let has_excess = received.next().is_some() || revisions.len() > read.count_max;
        if has_excess || next.number < read.from.number {
            return fail("a read of a feed is outside its range");
        }
        Ok(())
    }

    /// Checks that each revision consists of expiries and of whole writes, which no other revision has.
    fn check_causes(&mut self) -> Verdict {
        for (&number, &revision) in &self.revisions {
            let fail = |what| Err((what, format!("{revision:?}")));
            let mut unexplained: Vec<_> = revision.events.iter().collect();
            for (write, outcome) in self.writes_in(revision) {
                if outcome == WriteOutcome::Refused {
                    return fail("a feed has a write that was refused");
                }
                if self.number_by_value.insert(&write.value, number).is_some() {
                    return fail("a feed has a write twice");
                }
                for event in &write.events {
                    match unexplained.iter().position(|&it| it == event) {
                        Some(position) => _ = unexplained.remove(position),
                        None if event.change == Change::Deleted => {}
                        None => return fail("a revision has only a part of a write"),
                    }
                }
                self.summary.writes += 1;
            }
            if unexplained.iter().any(|it| it.change != Change::Expired) {
                return fail("an event of a feed has no cause");
            }
            self.summary.expiries += unexplained.len() as u64;
        }
        Ok(())
    }

    /// Returns the writes whose values a revision has. A gateway may commit those of several clients together.
    fn writes_in(&self, revision: &Revision) -> Vec<(&'a Write, WriteOutcome)> {
        let mut found = BTreeMap::new();
        for event in &revision.events {
            if let Change::Set(Content::String(value)) = &event.change {
                found.extend(self.writes.get(value.as_str()).map(|&write| (value, write)));
            }
        }
        found.into_values().collect()
    }

    /// Applies the revisions to each listing, and compares the result with the next.
    fn replay(&mut self) -> Verdict {
        let listings = self.observations.iter().filter_map(|it| match &it.result {
            Observed::Listing { prefix, cursor, keys } => Some((cursor.number, prefix, keys)),
            _ => None,
        });
        let mut listings: Vec<_> = listings.collect();
        listings.cold_sort_by_key(|&(number, prefix, _)| (number, prefix.len()));
        // The keys after revision `applied`. They are unknown after a revision that nobody has read.
        let (mut applied, mut state) = (0, None::<Keys>);
        for (number, prefix, listed) in listings {
            while applied < number
                && let Some(keys) = &mut state
            {
                applied += 1;
                match self.revisions.get(&applied) {
                    Some(revision) => self.apply(revision, keys)?,
                    None => state = None,
                }
            }
            if let Some(keys) = &state {
                if !keys.iter().filter(|(key, _)| key.starts_with(prefix)).eq(listed) {
                    let detail = format!("{prefix} at {number} has {listed:?}, not {keys:?}");
                    return Err(("a listing differs from an earlier one plus its events", detail));
                }
                self.summary.listings += 1;
            } else if *prefix == self.feed.prefix {
                (applied, state) = (number, Some(listed.clone()));
            }
        }
        Ok(())
    }

    fn apply(&self, revision: &Revision, keys: &mut Keys) -> Verdict {
        for Event { key, change } in &revision.events {
            let is_possible = match (change, keys.remove(key)) {
                (Change::Set(content), _) => keys.insert(key.clone(), content.clone()).is_none(),
                (Change::Deleted, before) => before.is_some(),
                (Change::Expired, Some(Content::String(value))) => {
                    self.writes.get(value.as_str()).is_some_and(|(write, _)| write.has_ttl)
                }
                (Change::Expired, _) => false,
            };
            if !is_possible {
                return Err((
                    "a feed removes a key that cannot go",
                    format!("{key}: {revision:?}"),
                ));
            }
        }
        // A listing would miss the lack of this event if the key is set again first.
        let mut events = self.writes_in(revision).into_iter().flat_map(|(write, _)| &write.events);
        let is_untouched = |key: &String| revision.events.iter().all(|it| it.key != *key);
        match events.find(|it| keys.contains_key(&it.key) && is_untouched(&it.key)) {
            Some(event) => Err(("a feed misses a deletion", format!("{event:?}: {revision:?}"))),
            None => Ok(()),
        }
    }

    fn bounds(&self, observation: &Observation) -> Bounds {
        match &observation.result {
            Observed::Write(write, outcome) => {
                let number = self.number_by_value.get(write.value.as_str()).copied();
                Bounds {
                    at_start_max: number.map(|number| number - 1),
                    at_end_min: number.filter(|_| *outcome == WriteOutcome::Acknowledged),
                }
            }
            Observed::Listing { cursor, .. } => {
                Bounds { at_start_max: Some(cursor.number), at_end_min: Some(cursor.number) }
            }
            Observed::Page { read, next, revisions } => {
                // A read that blocks may return with the first revisions that reach its gateway.
                let count_max = if read.blocks { 1 } else { read.count_max };
                let is_complete = read.prefix == self.feed.prefix && revisions.len() < count_max;
                let number = Some(next.number);
                Bounds { at_start_max: number.filter(|_| is_complete), at_end_min: number }
            }
            Observed::Gap(_) => Bounds::default(),
        }
    }

    fn check_real_time(&self) -> Verdict {
        let mut moments = Vec::new();
        for it in self.observations {
            let Bounds { at_start_max, at_end_min } = self.bounds(it);
            moments.extend(at_start_max.map(|number| (it.began, false, number, it)));
            moments.extend(at_end_min.map(|number| (it.ended, true, number, it)));
        }
        moments.cold_sort_by_key(|&(time, is_end, ..)| (time, is_end));
        let mut newest = (0, None);
        for (_, is_end, number, observation) in moments {
            if is_end && number > newest.0 {
                newest = (number, Some(observation));
            } else if !is_end && number < newest.0 {
                let detail =
                    format!("{observation:?} follows {number}, but began after {newest:?}");
                return Err(("the order of a feed contradicts real time", detail));
            }
        }
        Ok(())
    }

    /// Checks that trimming explains each `GAP`, and each acknowledged write that no reader has seen.
    fn check_losses(&mut self) -> Verdict {
        let bounds: Vec<_> = self.observations.iter().map(|it| (it, self.bounds(it))).collect();
        let newest_min = |at: Time| {
            let earlier = bounds.iter().filter(|it| it.0.ended < at);
            earlier.filter_map(|it| it.1.at_end_min).max().unwrap_or(0)
        };
        let newest_max = |at: Time| {
            let later = bounds.iter().filter(|it| it.0.began > at);
            later.filter_map(|it| it.1.at_start_max).min().unwrap_or(u64::MAX)
        };
        for &(it, Bounds { at_end_min, .. }) in &bounds {
            match &it.result {
                Observed::Write(_, WriteOutcome::Acknowledged) if at_end_min.is_none() => {
                    let mut numbers = newest_min(it.began) + 1..=newest_max(it.ended);
                    if numbers.all(|number| self.revisions.contains_key(&number)) {
                        return Err(("a feed misses an acknowledged write", format!("{it:?}")));
                    }
                }
                Observed::Gap(read) if !read.is_foreign => {
                    let newest = newest_max(it.ended);
                    if newest <= read.from.number + self.feed.revisions_kept_min {
                        let detail = format!("{it:?}, at revision {newest} or before");
                        return Err(("a feed has a gap where it must have history", detail));
                    }
                    self.summary.gaps += 1;
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn measure_delays(&mut self) {
        let mut acknowledged_at = BTreeMap::new();
        for it in self.observations.iter().filter(|it| matches!(it.result, Observed::Write(..))) {
            acknowledged_at.extend(self.bounds(it).at_end_min.map(|number| (number, it.ended)));
        }
        for it in self.observations {
            if let Observed::Page { read, .. } = &it.result
                && read.prefix == self.feed.prefix
                && let Some(&at) = acknowledged_at.get(&(read.from.number + 1))
            {
                let delay = it.ended.since(at.max(it.began).min(it.ended));
                self.summary.delay_max = self.summary.delay_max.max(delay);
            }
        }
    }
}
