//! Finds out whether a node holds too much data, and which of its groups have the coldest keys.
//!
//! ```text
//!  core 0 ──Survey──▶ every core ──Survey──▶ the leaders of its groups: the size of the data, and a sample of ranks
//!         ◀─Reports──            ◀─Report───
//!         ──Quotas──▶            ──Evict───▶ the leaders that have the coldest keys (`evicting`)
//! ```
//!
//! A node's own count only gives cause for a survey. Its replicas may lag, each by another amount, and then add up to more
//! than there ever was: a key that was renamed is in two of them. Only leaders know the present sizes, and the reads.
//!
//! Every node surveys, not only those that lead: nodes hold different groups, and have different `--memory`.

use sunstar_base::{CoreId, Micros, NodeId, Time};
use sunstar_kv::LEAST_RANK;
use sunstar_wire::peer::RoomMessage;

use crate::core::Core;
use crate::host::Host;
use crate::messages::memory::{Body, Quota, Report, Shortfall};
use crate::replica::Replica;
use crate::state::memory::pressure::Survey;
use crate::state::memory::quotas::{EvictionLimits, quotas};
use crate::state::memory::share::BANK;

/// The shortest pause between two surveys. As a rule it is longer than an entry takes to commit.
const SURVEY_PAUSE: Micros = Micros::from_millis(5);

/// Keys that the groups of a node sample for a survey, all together.
const SAMPLES: u64 = 128;

/// A survey waits for a leader's answer for an election timeout divided by this.
const TIMEOUT_PART: u64 = 4;

/// Takes the core's next steps in a survey: asks its groups' leaders, reports to core 0, and passes
/// quotas on.
pub(super) fn survey(host: &mut Host, now: Time) {
    let (core, replicas) = (&mut host.core, &mut host.replicas);
    core.maybe_begin_node_survey(now);
    if std::mem::take(&mut core.memory.pressure.is_surveyed) {
        let until = now + Micros(core.config.election_timeout.0 / TIMEOUT_PART);
        let (number, awaited, reports) = (core.next_number(), Vec::new(), Vec::new());
        core.memory.pressure.survey = Some(Survey { number, until, awaited, reports });
        for replica in replicas.iter_mut().filter(|it| it.counted.data > 0) {
            replica.ask_leader(core, now, number);
        }
    }
    let is_over = |survey: &mut Survey| survey.awaited.is_empty() || survey.until <= now;
    if let Some(Survey { awaited, mut reports, .. }) = core.memory.pressure.survey.take_if(is_over)
    {
        let silent = replicas.iter().filter(|it| awaited.contains(&it.group));
        reports.extend(silent.map(Replica::unconfirmed_report));
        core.tell(now, BANK, Body::Reports(reports));
    } else if let Some(until) = core.memory.pressure.survey.as_ref().map(|survey| survey.until) {
        core.memory.pressure.wake(until);
    }
    for quota in std::mem::take(&mut host.core.memory.pressure.quotas) {
        if let Some(i) = host.position(quota.group) {
            host.replicas[i].pass_quota_on(&mut host.core, now, quota);
        }
    }
}

impl Core {
    /// On core 0: when the next survey is to begin, if there is cause for one.
    pub(super) fn node_survey_at(&self) -> Option<Time> {
        let pressure = &self.memory.pressure;
        let is_idle = self.config.core == BANK && pressure.node_survey.awaited == 0;
        let has_excess = || self.node_evictable() > 0 && self.node_data() > self.data_limit();
        (is_idle && (pressure.node_survey.shortfall.is_some() || has_excess()))
            .then_some(pressure.node_survey.next_at)
    }

    fn maybe_begin_node_survey(&mut self, now: Time) {
        if self.node_survey_at().is_some_and(|at| at <= now) {
            let node_survey = &mut self.memory.pressure.node_survey;
            (node_survey.current, node_survey.awaited) =
                (node_survey.shortfall.take(), self.config.smp);
            for core in 0..self.config.smp {
                self.tell(now, CoreId(core), Body::Survey);
            }
        }
    }

    /// On core 0: notes that a command waits for keys to be evicted.
    pub(super) fn take_shortfall(&mut self, shortfall: Shortfall) {
        let largest = &mut self.memory.pressure.node_survey.shortfall;
        *largest = largest.filter(|it| it.bytes > shortfall.bytes).or(Some(shortfall));
    }

    /// On core 0: takes the reports of one core's groups, and decides the quotas once all cores
    /// have reported.
    pub(super) fn take_reports(&mut self, now: Time, from: CoreId, reports: Vec<Report>) {
        let node_survey = &mut self.memory.pressure.node_survey;
        node_survey.reports.push((from, reports));
        node_survey.awaited -= 1;
        if node_survey.awaited > 0 {
            return;
        }
        node_survey.next_at = now + SURVEY_PAUSE;
        let (shortfall, by_core) =
            (node_survey.current.take(), std::mem::take(&mut node_survey.reports));
        let all: Vec<&Report> = by_core.iter().flat_map(|(_, reports)| reports).collect();
        let samples = self.memory.pressure.rule.map_or(1, |rule| rule.samples.into());
        let limits = EvictionLimits { limit: self.data_limit(), margin: self.margin(), samples };
        let quotas = quotas(&all, limits, shortfall);
        let spared = all.iter().map(|it| it.spared).fold(0, u64::saturating_add);
        for (core, reports) in &by_core {
            let own =
                quotas.iter().filter(|quota| reports.iter().any(|it| it.group == quota.group));
            self.tell(now, *core, Body::Quotas(own.copied().collect(), spared));
        }
    }

    /// Takes a leader's answer to the survey `number`.
    pub(super) fn take_report(&mut self, now: Time, number: u64, report: Report) {
        let pressure = &mut self.memory.pressure;
        let Some(survey) = pressure.survey.as_mut().filter(|it| it.number == number) else {
            return;
        };
        if let Some(at) = survey.awaited.iter().position(|&group| group == report.group) {
            survey.awaited.swap_remove(at);
            survey.reports.push(report);
            if survey.awaited.is_empty() {
                pressure.wake(now);
            }
        }
    }
}

impl Replica {
    fn ask_leader(&mut self, core: &mut Core, now: Time, number: u64) {
        let is_there = |&node: &NodeId| node == core.config.node || core.peers.is_up(node);
        let report = match self.raft.leader().filter(is_there).filter(|_| self.is_here()) {
            None => Some(self.unconfirmed_report()),
            Some(_) if !core.peers.versions.in_force.rules().surveys_leaders_for_eviction() => {
                Some(self.report_as_in_version_5(core, now))
            }
            Some(leader) => {
                core.memory.pressure.survey.iter_mut().for_each(|it| it.awaited.push(self.group));
                self.say_of_room(core, now, leader, RoomMessage::Survey { number });
                None
            }
        };
        if let Some(survey) = &mut core.memory.pressure.survey {
            survey.reports.extend(report);
        }
    }

    /// The report for a group whose leader does not answer. Any of its data may be gone by now, so
    /// no key is evicted on its account.
    fn unconfirmed_report(&self) -> Report {
        let data = self.counted.data;
        Report { group: self.group, data, unsure: data, ..Report::default() }
    }

    /// The report for a group in cluster version 5, whose leader may run a program that answers no
    /// survey. No member knows all reads, so groups give way by their sizes.
    fn report_as_in_version_5(&mut self, core: &Core, now: Time) -> Report {
        let report = Report { ranks: Vec::new(), ..self.own_report(core, now) };
        let each = report.evictable.div_ceil(SAMPLES);
        Report { ranks: (0..SAMPLES).map(|tie| (LEAST_RANK + tie, each)).collect(), ..report }
    }

    /// On a leader: answers a member's survey with the group's sizes and a sample of ranks.
    pub(super) fn answer_survey(&mut self, core: &mut Core, now: Time, node: NodeId, number: u64) {
        if !self.governs() {
            return;
        }
        let Report { data, unsure, evictable, spared, ranks, .. } = self.own_report(core, now);
        let words = ranks.into_iter().flat_map(<[u64; 2]>::from);
        let ranks = &words.flat_map(u64::to_le_bytes).collect::<Vec<_>>();
        let report = RoomMessage::Report { number, data, unsure, evictable, spared, ranks };
        self.say_of_room(core, now, node, report);
    }

    fn own_report(&mut self, core: &Core, now: Time) -> Report {
        let (data, going, time) =
            (self.machine.data(), self.evicting_bytes(), self.log_time(core, now));
        let evictable = data.evictable(core.memory.pressure.evictable());
        self.room.evicting.ranks.take_if(|(_, until)| *until <= now);
        let (ranks, _) = self.room.evicting.ranks.get_or_insert_with(|| {
            // Each key of the node is about as likely to be sampled, whichever group has it.
            let count = SAMPLES.saturating_mul(evictable).div_ceil(core.node_evictable().max(1));
            let count = usize::try_from(count.min(SAMPLES)).expect("they are few");
            (weighted(self.machine.sample_ranks(count, time), evictable), now + SURVEY_PAUSE)
        });
        Report {
            group: self.group,
            data: data.bytes.saturating_sub(going),
            unsure: self.machine.leaving_bytes(),
            evictable: evictable.saturating_sub(going),
            spared: self.machine.spared_bytes(time),
            ranks: ranks.clone(),
        }
    }

    fn pass_quota_on(&mut self, core: &mut Core, now: Time, quota: Quota) {
        let Some(leader) = self.raft.leader() else { return };
        let Quota { bytes, data, rank_min, .. } = quota;
        let message = if core.peers.versions.in_force.rules().surveys_leaders_for_eviction() {
            RoomMessage::Evict { bytes, data, rank_min }
        } else {
            RoomMessage::Shrink {
                bytes: self.counted.state.saturating_sub(self.counted.data) + data,
            }
        };
        self.say_of_room(core, now, leader, message);
    }
}

/// Decodes the ranks of a report.
pub(super) fn read_ranks(bytes: &[u8]) -> Vec<(u64, u64)> {
    let pairs = bytes.as_chunks().0.as_chunks().0.iter();
    pairs.map(|&[rank, bytes]| (u64::from_le_bytes(rank), u64::from_le_bytes(bytes))).collect()
}

/// Scales the costs of sampled keys, so that they add up to the `total` of all keys.
fn weighted(mut ranks: Vec<(u64, u64)>, total: u64) -> Vec<(u64, u64)> {
    let sampled: u64 = ranks.iter().map(|(_, cost)| cost).sum();
    for (_, bytes) in &mut ranks {
        let share = (u128::from(*bytes) * u128::from(total)).div_ceil(sampled.into());
        *bytes = u64::try_from(share).expect("a part of `total`");
    }
    ranks
}
