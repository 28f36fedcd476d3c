//! Remembers what the nodes have reported, decides when a step is taken, and admits what operators ask for.

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::{GroupId, Micros, NodeId, Time, WallTime};

use super::admission::{Fitted, Seat, admit, fit};
use super::check::{Author, Objection, gives_slots, members};
use super::evictable::Evictable;
use super::plan::{Next, Plan};
use super::repair::TOGETHER_S;
use super::report::{GroupUsage, NodeState, Outlook};
use super::room::{Capacity, Facts};
use super::situation::{Health, Situation};
use super::sizes::Sizes;
use super::words::named;
use super::{chores, flags};
use crate::{Chores, Command, Layout, ShardMap, span};

/// How long a report counts. Nodes send one every two seconds.
const REPORT_LIFETIME: Micros = Micros::from_secs(5);

/// Reports that arrive closer together share one review, so a large cluster costs no more reviews than a small one.
const REVIEW_INTERVAL: Micros = Micros::from_millis(500);

/// A step that follows another so soon goes on with the same work, and does not wait to be wanted for long.
const CONTINUATION: Micros = Micros::from_secs(15);

/// How long an operator's command waits for nodes to delete the replicas that they have left. That takes about five
/// seconds, and the shard master keeps a request for eight.
const DELETION_TIMEOUT: Micros = Micros::from_secs(7);

/// The bytes of state that a core restores in a second, with their log (`docs/sizing.md`), and the shortest restart that
/// is worth telling of.
const LOADED_BYTES_PER_S: u64 = 128 << 20;
const RESTART_TOLD_S: u64 = 20;

/// What the shard master's leader remembers of the nodes. A new leader starts afresh.
#[derive(Debug, Default)]
pub struct Supervisor {
    /// The idle groups whose real members have no majority, whichever the map names. The leader keeps this current.
    pub stranded: BTreeSet<GroupId>,
    /// Each node's last state, however old.
    heard: BTreeMap<NodeId, Heard>,
    sizes: Sizes,
    /// What nodes have said of their memory when they joined, until they report.
    declared: BTreeMap<NodeId, u64>,
    /// When the first report came.
    began: Option<Time>,
    review_at: Time,
    /// A command that waits for replicas to be deleted is not fitted again before this.
    admit_at: Time,
    /// A report has come since the last review.
    has_news: bool,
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

/// An operator's command that may move slots or replicas.
#[derive(Debug)]
pub struct Request {
    /// The command.
    pub command: Command,
    /// When it came. A node gets slots only by sizes that were reported later.
    pub at: Time,
    /// It is to be logged whatever the check says.
    pub is_forced: bool,
    /// The `--memory` of the node that it adds, if that has said so.
    pub memory: Option<u64>,
}

/// What becomes of a [`Request`].
#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    /// This is to be logged.
    Admitted(Command),
    /// It would make the cluster worse.
    Refused(Objection),
    /// It is to be asked for again, from when [`Supervisor::has_heard_since`] it came.
    Waits,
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
    pub fn report(&mut self, now: Time, map: &ShardMap, node: NodeId, mut state: NodeState) {
        self.sizes.note(map, &state);
        let others = self.heard.iter().filter(|it| *it.0 != node && it.1.is_fresh(now));
        super::reads::add_reads(&mut state, others.map(|it| &it.1.state));
        let goes_on = |it: &&Heard| it.is_fresh(now) && it.state.uptime_s <= state.uptime_s;
        let since = self.heard.get(&node).filter(goes_on).map_or(now, |it| it.since);
        self.heard.insert(node, Heard { state, at: now, since });
        self.began.get_or_insert(now);
        self.has_news = true;
    }

    /// Whether any node has reported to this leader.
    pub const fn has_reports(&self) -> bool {
        self.began.is_some()
    }

    /// Whether `node` has last reported that it refuses another node's new data directory.
    pub fn refuses_any(&self, node: NodeId) -> bool {
        self.heard.get(&node).is_some_and(|it| !it.state.refused.is_empty())
    }

    /// When to review the reports that have come since the last review, if any has.
    pub fn due_at(&self) -> Option<Time> {
        self.has_news.then_some(self.review_at)
    }

    /// The command to log now, if any.
    pub fn review(&mut self, now: Time, wall: WallTime, seat: Seat<'_>) -> Option<Command> {
        (self.review_at, self.has_news) = (now + REVIEW_INTERVAL, false);
        let map = seat.master.latest();
        self.heard.retain(|node, _| map.node(*node).is_some());
        self.declared.retain(|node, _| map.node(*node).is_some() && !self.heard.contains_key(node));
        self.note_returns(now, down_in(&self.health(now, seat)).collect());
        let facts = self.own_facts(now, seat);
        let situation = self.situation(now, wall, seat, &facts);
        let (plan, outlook) = Self::outlook_of(&situation);
        // A new leader has not heard yet who is taking a backup.
        let chores = if self.has_watched(now) { chores::next(&situation) } else { BTreeMap::new() };
        let change = flags::policy_change(&situation);
        let is_paused = seat.master.policy().is_paused;
        (self.outlook, self.chores) = (outlook, chores);
        self.readmit = plan.readmit.into_iter().filter(|_| !is_paused).collect();
        if change.is_some() {
            self.review_at = now;
            return change;
        }
        let wanted = self.wanted.take();
        let next = plan.next.filter(|_| !is_paused)?;
        let since_of =
            |it: Option<(Micros, Time)>| it.filter(|it| it.0 == next.patience).map(|it| it.1);
        let since = since_of(wanted).unwrap_or(now);
        let goes_on = since_of(self.taken).is_some_and(|at| now < at + CONTINUATION);
        // A node that has not reported yet may be too small for what the step gives it.
        let knows_all = self.has_watched(now)
            || map
                .nodes
                .iter()
                .all(|it| self.heard.contains_key(&it.id) || facts.down.contains(&it.id));
        if now < since + next.patience && !goes_on || !knows_all {
            self.wanted = Some((next.patience, since));
            return None;
        }
        self.taken = Some((next.patience, now));
        Some(next.command)
    }

    /// The command to log for a layout that the cluster takes by itself.
    ///
    /// # Errors
    /// If it would make the cluster worse.
    pub fn arrange(&self, now: Time, seat: Seat<'_>, layout: Layout) -> Result<Command, Objection> {
        let (facts, command) = (self.own_facts(now, seat), Command::Arrange(layout));
        // A new cluster is empty, and its nodes may not have reported yet.
        if layout == Layout::New || self.began.is_none() {
            return Ok(fit(&facts, seat, command, Author::Cluster).command);
        }
        admit(&facts, seat, command)
    }

    /// Decides about an operator's command. `down`: the nodes that the leader does not reach.
    pub fn admit(
        &mut self,
        now: Time,
        seat: Seat<'_>,
        down: &BTreeSet<NodeId>,
        request: &Request,
    ) -> Verdict {
        if now < self.admit_at {
            return Verdict::Waits;
        }
        let map = seat.master.latest();
        if let Command::AddNode(node) | Command::AddNodeIn(node, _) = &request.command
            && map.node(node.id).is_none()
        {
            // A removed node may have had this ID.
            self.heard.remove(&node.id);
            self.declared.remove(&node.id);
            self.declared.extend(request.memory.map(|memory| (node.id, memory)));
        }
        let facts = self.facts(now, map, down.clone());
        let Fitted { command, after, verdict } =
            fit(&facts, seat, request.command.clone(), Author::Operator);
        let goes_by_sizes =
            gives_slots(map, &after.map) || verdict.is_err() || after.map.has_drained_members();
        if goes_by_sizes && !self.has_heard_since(now, request.at, map, down) {
            return Verdict::Waits;
        }
        let will_load = |group| {
            let all = members(map, group);
            facts.weights.loading.contains(&group)
                && 2 * all.iter().filter(|it| !down.contains(it)).count() > all.len()
        };
        match verdict {
            Err(Objection::UnknownSize(group)) if !request.is_forced && will_load(group) => {
                self.admit_at = now + REVIEW_INTERVAL;
                Verdict::Waits
            }
            Err(objection) if !request.is_forced => {
                let Some(leftovers) = hindering_leftovers(facts, seat, &request.command) else {
                    return Verdict::Refused(objection);
                };
                let until = request.at + DELETION_TIMEOUT;
                self.admit_at = until.min(now + REVIEW_INTERVAL);
                if now < until { Verdict::Waits } else { Verdict::Refused(leftovers) }
            }
            _ => Verdict::Admitted(command),
        }
    }

    /// Whether every node that is up and reports has done so after `then`, or has had the time.
    pub fn has_heard_since(
        &self,
        now: Time,
        then: Time,
        map: &ShardMap,
        down: &BTreeSet<NodeId>,
    ) -> bool {
        let is_awaited = |node: &NodeId| match self.heard.get(node) {
            Some(heard) => heard.is_fresh(now) && heard.at <= then,
            None => !self.has_watched(now),
        };
        let mut up = map.nodes.iter().map(|node| node.id).filter(|node| !down.contains(node));
        now >= then + REPORT_LIFETIME || !up.any(|node| is_awaited(&node))
    }

    /// Whether every node that reports has had the time to.
    fn has_watched(&self, now: Time) -> bool {
        self.began.is_some_and(|began| began + REPORT_LIFETIME <= now)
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

    /// The outlook as of now, for an operator.
    pub fn look(&self, now: Time, wall: WallTime, seat: Seat<'_>) -> Outlook {
        Self::outlook_of(&self.situation(now, wall, seat, &self.own_facts(now, seat))).1
    }

    fn outlook_of(situation: &Situation<'_>) -> (Plan, Outlook) {
        let plan = Plan::of(situation);
        let readmits =
            plan.readmit.first().map(|node| format!("{node} has a new data directory: let it in"));
        let outlook = Outlook {
            policy: situation.policy.clone(),
            next: plan.next.as_ref().and_then(Next::why).or(readmits),
            waits: plan.waits.iter().cloned().chain(flags::unheeded_flag(situation)).collect(),
            spreading: spreading(situation),
            steps: situation.seat.master.last_steps(),
            backups: situation
                .seat
                .master
                .catalogue()
                .status(chores::failure(situation), situation.now.0 / 1_000),
            chores: Chores::default(),
        };
        (plan, outlook)
    }

    /// The reports that still count. Of two nodes that claim a group, the later comes last.
    fn fresh(&self, now: Time) -> Vec<&NodeState> {
        let mut fresh: Vec<_> = self.heard.values().filter(|it| it.is_fresh(now)).collect();
        fresh.sort_by_key(|it| it.at);
        fresh.into_iter().map(|it| &it.state).collect()
    }

    fn usage(&self, now: Time) -> BTreeMap<GroupId, &GroupUsage> {
        self.fresh(now).into_iter().flat_map(|it| &it.groups).map(|it| (it.group, it)).collect()
    }

    /// For the cluster's own steps. A node that only the leader misses is not replaced, but it gets nothing either.
    fn own_facts(&self, now: Time, Seat { master, own, .. }: Seat<'_>) -> Facts {
        let missed = self.heard.get(&own).into_iter().flat_map(|it| &it.state.down);
        self.facts(now, master.latest(), missed.map(|it| it.0).collect())
    }

    fn facts(&self, now: Time, map: &ShardMap, down: BTreeSet<NodeId>) -> Facts {
        let fresh = self.fresh(now);
        // The limits of the cluster are the same for a node that has not heard of them yet.
        let (maxmemory, evicts) = fresh.last().map_or((0, false), |it| (it.maxmemory, it.evicts));
        let outdated = self.heard.values().filter(|it| !it.is_fresh(now)).map(|it| &it.state);
        let evictable = &Evictable::of(&outdated.chain(fresh.iter().copied()).collect::<Vec<_>>());
        let declared = self.declared.iter().map(|(&node, &memory)| {
            (
                node,
                Capacity::of(
                    &NodeState { memory, maxmemory, evicts, ..NodeState::default() },
                    evictable,
                ),
            )
        });
        let reported =
            self.heard.iter().map(|(&node, it)| (node, Capacity::of(&it.state, evictable)));
        let unmapped = self.heard.iter().filter(|it| it.1.is_fresh(now)).map(|(node, it)| {
            let others = it.state.replicas.iter().filter(|it| !members(map, it.0).contains(node));
            (*node, others.copied().collect())
        });
        let owners = map.slot_counts();
        let stranded = map.groups.iter().filter(|it| {
            let lost = it.members.iter().filter(|node| down.contains(node)).count();
            !owners.contains_key(&it.id)
                && (2 * lost >= it.members.len() || self.stranded.contains(&it.id))
        });
        Facts {
            stranded: stranded.map(|it| it.id).collect(),
            weights: self.sizes.weights(map, &fresh),
            capacities: declared.chain(reported).collect(),
            unmapped: unmapped.collect(),
            down,
        }
    }

    fn health(
        &self,
        now: Time,
        Seat { master, own, .. }: Seat<'_>,
    ) -> BTreeMap<NodeId, Health<'_>> {
        let usage = self.usage(now);
        let reached: BTreeSet<_> = usage.values().flat_map(|it| &it.reached).collect();
        let mut silences = BTreeMap::<NodeId, Vec<u64>>::new();
        for &(node, seconds) in self.fresh(now).into_iter().flat_map(|it| &it.down) {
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
        master.latest().nodes.iter().map(|node| (node.id, health(node.id))).collect()
    }

    fn situation<'a>(
        &'a self,
        now: Time,
        wall: WallTime,
        seat: Seat<'a>,
        facts: &'a Facts,
    ) -> Situation<'a> {
        let (master, map) = (seat.master, seat.master.latest());
        let refused =
            self.heard.get(&seat.own).into_iter().flat_map(|it| &it.state.refused).copied();
        Situation {
            seat,
            map,
            policy: master.policy(),
            now: wall,
            watched_s: self.began.map_or(0, |began| now.since(began).0 / 1_000_000),
            health: self.health(now, seat),
            refused: refused.filter(|&node| map.node(node).is_some()).collect(),
            usage: self.usage(now),
            facts,
            sizes: facts.weights.by_group(map),
            slots: map.slot_counts(),
        }
    }
}

/// The objection to a command that passes the check only once the nodes hold nothing beside the map.
fn hindering_leftovers(mut facts: Facts, seat: Seat<'_>, command: &Command) -> Option<Objection> {
    let sizes = facts.unmapped.keys().map(|&node| (facts.taken(node, 0), node));
    let (bytes, node) = sizes.max().filter(|it| it.0 > 0)?;
    facts.unmapped.clear();
    let verdict = fit(&facts, seat, command.clone(), Author::Operator).verdict;
    verdict.is_ok().then_some(Objection::Leftovers { node, bytes })
}

/// The nodes that are down, and for how many seconds.
fn down_in(health: &BTreeMap<NodeId, Health<'_>>) -> impl Iterator<Item = (NodeId, u64)> {
    health.iter().filter_map(|(&node, it)| {
        if let Health::Down(seconds) = *it { Some((node, seconds)) } else { None }
    })
}

/// When memory will spread the slots, if they are gathered.
fn spreading(situation: &Situation<'_>) -> Option<String> {
    let (share, node) = situation.fullest().filter(|_| situation.map.layout.is_automatic())?;
    let owners = situation.groups().filter(|it| situation.slots.contains_key(&it.id));
    let holders: BTreeSet<_> = owners.flat_map(|it| &it.members).collect();
    let spares: Vec<_> =
        situation.takers().into_iter().filter(|it| !holders.contains(it)).collect();
    let whither = if spares.is_empty() { "nodes that join".to_owned() } else { named(spares) };
    let seconds = situation.sizes.values().max().map_or(0, |bytes| bytes / LOADED_BYTES_PER_S);
    let restart = if seconds < RESTART_TOLD_S {
        String::new()
    } else {
        format!(
            " One core loads each group, so a restart takes roughly {}; see --max-group-size.",
            span(seconds)
        )
    };
    Some(format!(
        "They spread to {whither} once a node uses over half of its memory; {node} uses {}%.{restart}",
        share.percent()
    ))
}
