//! Finding one moment of the whole cluster.
//!
//! 1. One replica of each group, its *source*, takes an image of its state and reports the index.
//! 2. When all have answered, at the moment T, each source gets an ordinary linearizable read.
//! 3. If every read is answered at the index of its group's image, the images are the cluster's state at T.
//!
//! Everything in an image was applied before T. Everything that any replica had applied before T, and so everything
//! that a client or another group had learnt, is visible to the read, and thus in the image. Leader changes, lanes,
//! leases and follower reads need no rules of their own, because reads are linearizable with all of them.
//!
//! Under load the indices would never match, so the leaders stop proposing during these steps. A pause that misses
//! a leader or ends early costs another attempt and nothing else.
//!
//! A node pauses for a second at most, and a group may need longer for the scripts in its log. So after pauses have
//! been outlasted, one attempt has the host renew them.
//!
//! This is the "double collect" of atomic snapshot algorithms.

use sunstar_base::collections::{ColdSort, VecMap, VecSet};
use sunstar_base::{GroupId, Micros, NodeId, SLOT_COUNT, Slot, WallTime};
use sunstar_wire::backup::{BackupStep, PAUSE_MAX, Pinned};
use sunstar_wire::map::ClusterView;

use crate::host::{BackupError, Host, Question, Replica, ask};

/// The limit of a pause, unless the cluster has proved too slow for it.
const PAUSE_MIN: Micros = Micros::from_millis(100);

/// How long a pause is renewed, at most.
const RENEWED_PAUSE_MAX: Micros = Micros::from_secs(8);

/// How often images are taken within one pause.
const COLLECTS_MAX: usize = 32;

/// How long to wait for a failing source while its group works. Another replica must send whole slots.
const SOURCE_PATIENCE: Micros = Micros::from_secs(2);

/// One moment of the cluster, whose images the sources keep.
pub(crate) struct Moment {
    pub(crate) time: WallTime,
    pub(crate) images: VecMap<Replica, Pinned>,
    /// For each slot: who has its content, and what turns its expiries into dates.
    pub(crate) holders: Vec<(Replica, i64)>,
}

/// Finds moments for one backup.
pub(crate) struct Cutter {
    backup: u64,
    /// Each group's source, and since when it has been failing.
    sources: VecMap<GroupId, (NodeId, Option<WallTime>)>,
    /// The limit of the next pause.
    pause: Micros,
    /// Whether the next attempt renews its pause.
    renews: bool,
}

impl Cutter {
    pub(crate) const fn new(backup: u64) -> Self {
        Self { backup, sources: VecMap::new(), pause: PAUSE_MIN, renews: false }
    }

    pub(crate) fn cut(&mut self, host: &mut dyn Host) -> Result<Moment, BackupError> {
        let map = host.map()?;
        let (sources, paused) = self.choose(host, &map)?;
        let collected = if std::mem::take(&mut self.renews) {
            self.collect_renewing(host, &sources, &paused)
        } else {
            self.collect(host, &sources, &paused, None)
        };
        ask(host, &paused, |replica| {
            let image = collected.as_ref().ok().and_then(|(_, images)| images.get(&replica));
            Question::Step(self.backup, BackupStep::Resume { keep: image.map(|it| it.index) })
        });
        let (time, images) = collected?;
        let has_all_groups =
            images.len() == map.groups.len() && images.values().all(|it| it.epoch <= map.epoch);
        Ok(Moment { time, holders: holders(&images, has_all_groups)?, images })
    }

    /// Has the sources keep their newest `images` only. One that misses this drops them later by itself.
    pub(crate) fn keep(&self, host: &mut dyn Host, images: u8) {
        let sources: Vec<_> = self.sources().collect();
        ask(host, &sources, |_| Question::Step(self.backup, BackupStep::Keep { images }));
    }

    fn sources(&self) -> impl Iterator<Item = Replica> {
        self.sources.iter().map(|(&group, &(node, _))| Replica { group, node })
    }

    /// Returns the sources, and the replicas to pause, which include them. All have just answered a read, so no
    /// client is paused for a group that is down or a connection that is still to be made.
    fn choose(
        &mut self,
        host: &mut dyn Host,
        map: &ClusterView,
    ) -> Result<(Vec<Replica>, Vec<Replica>), BackupError> {
        let members: VecMap<_, _> = map.groups.iter().map(|it| (it.group, &it.members)).collect();
        let owners: VecSet<_> = map.slots.iter().map(|run| run.group).collect();
        self.sources
            .retain(|group, (node, _)| members.get(group).is_some_and(|it| it.contains(node)));
        let mut candidates: Vec<_> = self.sources().collect();
        for view in &map.groups {
            let leaders = view.other_leaders.iter().chain([&view.leader]);
            candidates.extend(leaders.map(|&node| Replica { group: view.group, node }));
        }
        candidates.cold_sort();
        candidates.dedup();
        let responses = ask(host, &candidates, |_| Question::Read);
        let probes: Vec<_> = candidates.into_iter().zip(responses).collect();
        let (mut sources, mut paused, mut failure) = (Vec::new(), Vec::new(), None);
        for probes in probes.chunk_by(|a, b| a.0.group == b.0.group) {
            let group = probes[0].0.group;
            let up: Vec<_> = probes.iter().filter(|it| it.1.is_ok()).map(|it| it.0).collect();
            if let Some(source) = self.choose_source(host.now(), &up) {
                sources.push(source);
                paused.extend(up);
            } else if owners.contains(&group) {
                failure = probes.iter().find_map(|it| it.1.as_ref().err().cloned());
            }
        }
        failure.map_or(Ok((sources, paused)), Err)
    }

    /// `up`: the replicas of one group that answer.
    fn choose_source(&mut self, now: WallTime, up: &[Replica]) -> Option<Replica> {
        let Replica { group, node: first } = *up.first()?;
        let (node, failing) = self.sources.entry(group).or_insert((first, None));
        if !up.iter().any(|replica| replica.node == *node) {
            if now.0.abs_diff(failing.get_or_insert(now).0) < SOURCE_PATIENCE.0 {
                return None;
            }
            *node = first;
        }
        *failing = None;
        Some(Replica { group, node: *node })
    }

    /// Collects within a pause that the host renews.
    fn collect_renewing(
        &mut self,
        host: &mut dyn Host,
        sources: &[Replica],
        paused: &[Replica],
    ) -> Result<(WallTime, VecMap<Replica, Pinned>), BackupError> {
        // Under the backup's own ID, a renewal would displace the pin that waits for its answer.
        let renewer = !self.backup;
        let renewal = Question::Step(renewer, BackupStep::Pin { pause: PAUSE_MAX });
        let renewals: Vec<_> = paused.iter().map(|&replica| (replica, renewal.clone())).collect();
        let until = WallTime(host.now().0 + RENEWED_PAUSE_MAX.0);
        host.repeat(&renewals, RENEWED_PAUSE_MAX);
        let collected = self.collect(host, sources, paused, Some(until));
        host.repeat(&[], Micros(0));
        ask(host, paused, |_| Question::Step(renewer, BackupStep::Resume { keep: None }));
        collected
    }

    /// Takes images until reads confirm them.
    fn collect(
        &mut self,
        host: &mut dyn Host,
        sources: &[Replica],
        paused: &[Replica],
        renewed_until: Option<WallTime>,
    ) -> Result<(WallTime, VecMap<Replica, Pinned>), BackupError> {
        let (mut asked, begun) = (paused, host.now());
        let mut pause = if renewed_until.is_some() { PAUSE_MAX } else { self.pause };
        for _ in 0..COLLECTS_MAX {
            let mut images = self.pin(host, asked, pause)?;
            images.retain(|replica, _| sources.binary_search(replica).is_ok());
            let time = host.now();
            let mut is_confirmed = true;
            for (read, source) in ask(host, sources, |_| Question::Read).into_iter().zip(sources) {
                is_confirmed &= read?.index == images[source].index;
            }
            if is_confirmed {
                self.pause = Micros(self.pause.0 - self.pause.0 / 16).max(PAUSE_MIN);
                return Ok((time, images));
            }
            if let Some(until) = renewed_until {
                if host.now().0 >= until.0 {
                    break;
                }
                // A leader waits for its log to be applied only while the backup's own pause lasts.
                continue;
            }
            if images.values().any(|image| !image.is_paused) {
                let is_outlasted = host.now().0.saturating_sub(begun.0) >= PAUSE_MAX.0;
                self.renews = is_outlasted && self.pause > PAUSE_MIN;
                self.pause = Micros(2 * self.pause.0).min(PAUSE_MAX);
                break;
            }
            (asked, pause) = (sources, Micros(0));
        }
        Err(BackupError::Transient(
            "the groups kept changing during the pause, as they do under slow scripts".to_owned(),
        ))
    }

    fn pin(
        &self,
        host: &mut dyn Host,
        replicas: &[Replica],
        pause: Micros,
    ) -> Result<VecMap<Replica, Pinned>, BackupError> {
        let pin = |_| Question::Step(self.backup, BackupStep::Pin { pause });
        let mut images = VecMap::new();
        for (response, &replica) in ask(host, replicas, pin).into_iter().zip(replicas) {
            let image = Pinned::parse(&response?.value).map_err(|error| replica.failed(error))?;
            images.insert(replica, image);
        }
        Ok(images)
    }
}

/// Finds each slot in the images of one moment.
///
/// The group that serves a slot has its content. If none does, the last group that served it still has it frozen.
/// Earlier owners may have outdated frozen copies, so a frozen copy counts only if it is the only one and no group
/// was overlooked. `has_all_groups`: there is an image of each group in a map, and none of them has seen a newer
/// map, under which it could have given a slot to some other group.
pub(crate) fn holders(
    images: &VecMap<Replica, Pinned>,
    has_all_groups: bool,
) -> Result<Vec<(Replica, i64)>, BackupError> {
    let mut holders = vec![None; SLOT_COUNT.into()];
    let mut frozen_copies = vec![0_u32; SLOT_COUNT.into()];
    for (&replica, image) in images.iter().filter(|_| has_all_groups) {
        for (slot, ahead) in image.frozen.iter() {
            let copies = &mut frozen_copies[slot.position()];
            *copies += 1;
            holders[slot.position()] = (*copies == 1).then_some((replica, ahead));
        }
    }
    for (&replica, image) in images {
        for (slot, ahead) in image.served.iter() {
            holders[slot.position()] = Some((replica, ahead));
        }
    }
    let missing =
        |slot| BackupError::Transient(format!("no group that answers serves slot {slot}"));
    Slot::all().zip(holders).map(|(slot, holder)| holder.ok_or_else(|| missing(slot))).collect()
}
