//! Remembers what the nodes have reported, and decides when a step is taken.

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::{GroupId, Micros, NodeId, Time, WallTime};

use super::chores;
use super::plan::Plan;
use super::repair::TOGETHER_S;
use super::report::{Chores, NodeState, Outlook};
use super::situation::{Health, Situation};
use crate::{Choices, Command, Master, PolicyChange, Step};

/// How long a report counts. Nodes send one every two seconds.
const REPORT_LIFETIME: Micros = Micros::from_secs(5);

/// Reports that arrive closer together share one review, so a large cluster costs no more reviews than a small one.
const REVIEW_INTERVAL: Micros = Micros::from_millis(500);

/// A step that follows another so soon goes on with the same work, and does not wait to be wanted for long.
const CONTINUATION: Micros = Micros::from_secs(15);

/// What the shard master's leader remembers of the nodes. A new leader starts afresh.
#[derive(Debug, Default)]
pub struct Supervisor {
    /// Each node's last state, however old.
    heard: BTreeMap<NodeId, Heard>,
    /// When the first report came.
    began: Option<Time>,
    review_at: Time,
    /// The nodes that were down at the last review, and for how many seconds.
    down: BTreeMap<NodeId, u64>,
    /// When the time of such a node began anew.
    reprieved: BTreeMap<NodeId, Time>,
    /// Since when every review has wanted a step with this patience.
    wanted: Option<(Micros, Time)>,
    /// When the last step was taken, and its patience.
    taken: Option<(Micros, Time)>,
    /// The results of the last review.
    outlook: Outlook,
    readmit: Vec<NodeId>,
    chores: BTreeMap<NodeId, Chores>,
}

#[derive(Debug)]
struct Heard {
    state: NodeState,
    at: Time,
    /// When its reports began without a break.
    since: Time,
}

impl Heard {
    fn is_fresh(&self, now: Time) -> bool {
        now <= self.at + REPORT_LIFETIME
    }
}

impl Supervisor {
    /// Takes a node's report.
    pub fn report(&mut self, now: Time, node: NodeId, mut state: NodeState) {
        let others = self.heard.iter().filter(|it| *it.0 != node && it.1.is_fresh(now));
        super::reads::add_reads(&mut state, others.map(|it| &it.1.state));
        let goes_on = |it: &&Heard| it.is_fresh(now) && it.state.uptime_s <= state.uptime_s;
        let since = self.heard.get(&node).filter(goes_on).map_or(now, |it| it.since);
        self.heard.insert(node, Heard { state, at: now, since });
        self.began.get_or_insert(now);
    }

    /// Whether a review would do anything.
    pub fn is_due(&self, now: Time) -> bool {
        now >= self.review_at
    }

    /// The command to log now, if any. `own`: the node that leads the shard master. `settled`: the groups that have
    /// the members which the map names.
    pub fn review(
        &mut self,
        (now, wall): (Time, WallTime),
        (master, own): (&Master, NodeId),
        settled: &BTreeSet<GroupId>,
    ) -> Option<Command> {
        self.review_at = now + REVIEW_INTERVAL;
        self.heard.retain(|node, _| master.latest().node(*node).is_some());
        let situation = self.situation((now, wall), (master, own), settled);
        let down = situation.health.keys().filter_map(|&it| Some((it, situation.down_s(it)?)));
        self.note_returns(now, down.collect());
        let situation = self.situation((now, wall), (master, own), settled);
        let (plan, outlook) = Self::outlook_of(&situation);
        // A new leader has not heard yet who is taking a backup.
        let has_heard_all = self.began.is_some_and(|began| began + REPORT_LIFETIME <= now);
        let chores = if has_heard_all { chores::next(&situation) } else { BTreeMap::new() };
        let change = policy_change(&situation);
        let is_paused = master.policy().is_paused;
        (self.outlook, self.chores) = (outlook, chores);
        self.readmit = plan.readmit.into_iter().filter(|_| !is_paused).collect();
        if let Some(change) = change {
            self.review_at = now;
            return Some(Command::SetPolicy(change));
        }
        let wanted = self.wanted.take();
        let next = plan.next.filter(|_| !is_paused)?;
        let since_of =
            |it: Option<(Micros, Time)>| it.filter(|it| it.0 == next.patience).map(|it| it.1);
        let since = since_of(wanted).unwrap_or(now);
        let goes_on = since_of(self.taken).is_some_and(|at| now < at + CONTINUATION);
        if now < since + next.patience && !goes_on {
            self.wanted = Some((next.patience, since));
            return None;
        }
        self.taken = Some((next.patience, now));
        Some(Command::Take(Step {
            epoch: master.latest().epoch,
            why: next.why,
            action: next.action,
        }))
    }

    /// A partition does not end for all nodes at once. So when one returns, those lost with it are waited for anew.
    fn note_returns(&mut self, now: Time, down: BTreeMap<NodeId, u64>) {
        let back = self.down.iter().filter(|(node, _)| !down.contains_key(node));
        for (_, &back_s) in back {
            let others = self.down.iter().filter(|it| it.1.abs_diff(back_s) <= TOGETHER_S);
            self.reprieved.extend(others.map(|(&node, _)| (node, now)));
        }
        self.reprieved.retain(|node, _| down.contains_key(node));
        self.down = down;
    }

    /// What a node is told of the last review. Only the leader's own node lets others in, so that no two do.
    pub fn answer(&mut self, node: NodeId, own: NodeId) -> Outlook {
        let mut chores = self.chores.remove(&node).unwrap_or_default();
        // Until its next report says so.
        if let Some(heard) = self.heard.get_mut(&node).filter(|_| chores != Chores::default()) {
            heard.state.backup.is_busy = true;
        }
        if node == own {
            chores.readmit.clone_from(&self.readmit);
        }
        Outlook { chores, ..self.outlook.clone() }
    }

    /// The same as of now, for an operator.
    pub fn look(
        &self,
        time: (Time, WallTime),
        master: (&Master, NodeId),
        settled: &BTreeSet<GroupId>,
    ) -> Outlook {
        Self::outlook_of(&self.situation(time, master, settled)).1
    }

    fn outlook_of(situation: &Situation<'_>) -> (Plan, Outlook) {
        let plan = Plan::of(situation);
        let readmits =
            plan.readmit.first().map(|node| format!("{node} has a new data directory: let it in"));
        let outlook = Outlook {
            policy: situation.policy.clone(),
            next: plan.next.as_ref().map(|it| it.why.clone()).or(readmits),
            waits: plan.waits.iter().cloned().chain(unheeded_flag(situation)).collect(),
            steps: situation.master.last_steps(),
            backups: situation
                .master
                .catalogue()
                .status(chores::failure(situation), situation.now.0 / 1_000),
            chores: Chores::default(),
        };
        (plan, outlook)
    }

    fn situation<'a>(
        &'a self,
        (now, wall): (Time, WallTime),
        (master, own): (&'a Master, NodeId),
        settled: &'a BTreeSet<GroupId>,
    ) -> Situation<'a> {
        let (map, policy) = (master.latest(), master.policy());
        let mut fresh: Vec<_> = self.heard.values().filter(|it| it.is_fresh(now)).collect();
        // Of two nodes that claim a group, the later counts.
        fresh.sort_by_key(|it| it.at);
        let led = fresh.iter().flat_map(|it| &it.state.groups);
        let usage: BTreeMap<_, _> = led.map(|usage| (usage.group, usage)).collect();
        let reached: BTreeSet<_> = usage.values().flat_map(|it| &it.reached).collect();
        let mut silences = BTreeMap::<NodeId, Vec<u64>>::new();
        for &(node, seconds) in fresh.iter().flat_map(|it| &it.state.down) {
            silences.entry(node).or_default().push(seconds);
        }
        let seconds_since = |then: Time| now.since(then).0 / 1_000_000;
        let mut health = |node: NodeId| {
            let heard = self.heard.get(&node);
            if let Some(heard) = heard.filter(|it| it.is_fresh(now)) {
                return Health::Up(seconds_since(heard.since), &heard.state);
            }
            let is_missed =
                self.heard.get(&own).is_some_and(|it| it.state.down.iter().any(|it| it.0 == node));
            match silences.remove(&node).filter(|_| is_missed && !reached.contains(&node)) {
                // One that has just started, or has long lacked this one link, does not decide.
                Some(mut seconds) => {
                    seconds.sort_unstable();
                    let median = seconds[seconds.len() / 2];
                    let later = heard.map(|it| it.at).max(self.reprieved.get(&node).copied());
                    Health::Down(later.map_or(median, |it| median.min(seconds_since(it))))
                }
                None => Health::Silent,
            }
        };
        let refused = self.heard.get(&own).into_iter().flat_map(|it| &it.state.refused).copied();
        Situation {
            master,
            map,
            policy,
            now: wall,
            watched_s: self.began.map_or(0, seconds_since),
            health: map.nodes.iter().map(|node| (node.id, health(node.id))).collect(),
            refused: refused.filter(|&node| map.node(node).is_some()).collect(),
            usage,
            settled,
            slots: map.slot_counts(),
        }
    }
}

/// The flags that all nodes have, and that are new. A node that is down does not count.
fn new_flags(situation: &Situation<'_>) -> Choices {
    let mut all = situation.health.values().filter_map(|health| match health {
        Health::Up(_, state) => Some(state.flags.clone()),
        Health::Silent => Some(Choices::default()),
        Health::Down(_) => None,
    });
    let first = all.next().unwrap_or_default();
    let common = all.fold(first, |common, flags| common.since(&common.since(&flags)));
    common.since(&situation.policy.flags)
}

/// Why `--replicas` has no effect yet. It waits for all nodes, because those that keep a replica are chosen blindly.
fn unheeded_flag(situation: &Situation<'_>) -> Option<String> {
    let replicas = new_flags(situation).replicas?;
    let hosts = situation.policy.hosts(situation.map);
    let up = hosts.iter().filter(|&&node| situation.down_s(node).is_none()).count();
    let lanes = situation.map.lanes.iter().map(|it| it.id.lane() + 1).max().unwrap_or(1);
    if lanes > replicas.into() {
        return Some(format!(
            "--replicas {replicas} has no effect while a group has {lanes} lanes"
        ));
    }
    let needed = hosts.len().max(replicas.into());
    (up < needed).then(|| format!("--replicas {replicas} takes effect once {needed} nodes are up"))
}

/// What the nodes' flags make of the policy.
fn policy_change(situation: &Situation<'_>) -> Option<PolicyChange> {
    let mut choices = new_flags(situation);
    choices.replicas.take_if(|_| unheeded_flag(situation).is_some());
    let zones = situation.health.iter().filter_map(|(&node, health)| {
        let Health::Up(_, state) = health else { return None };
        let known = situation.policy.zones.get(&node).map_or("", String::as_str);
        (state.zone != known).then(|| (node, state.zone.clone()))
    });
    let change = PolicyChange { choices, zones: zones.collect(), ..PolicyChange::default() };
    (change != PolicyChange::default()).then_some(PolicyChange { are_flags: true, ..change })
}
