//! The merged order of a group with several leaders: the real `Merge` of two replicas.
//!
//! Raft is taken on trust here, since it has scopes of its own. Each lane is a list with a committed beginning, and a new
//! leader drops the rest.

use std::fmt::{self, Display, Formatter};

use sunstar_base::{Bytes, GroupId, Index, Micros, Term, WallTime};
use sunstar_merge::{Content, Cut, Entry, Merge, MergeConfig};

use crate::scope::{ANY, Protocol, Scope, Turn};

/// The first two take part from the start, led by the replicas of the same number.
const LANES: [GroupId; 3] = [GroupId(1), GroupId(2), GroupId(3)];
const CONFIG: MergeConfig = MergeConfig { clock_ahead_max: Micros(5), backlog_bytes_max: 1 << 20 };
/// No scope that installs snapshots merges more entries.
const CUTS_MAX: usize = 8;

pub(crate) fn scopes() -> Vec<Scope<Lanes>> {
    let always = [("learns|fills|sees", ANY)];
    // n1's clock is so far ahead that n2 does not follow it.
    let (apart, alike) = (
        Lanes { clocks: [20, 10], merges_at_once: true },
        Lanes { clocks: [10, 10], merges_at_once: true },
    );
    vec![
        Scope::new("lanes-clocks-apart", apart)
            .allow(&always)
            .allow(&[("n1 writes", 1), ("n2 writes", 1), ("reads", 1)])
            .reach(&["n1 answers a write", "n2 answers a read", "n2 merges g1"]),
        Scope::new("lanes-same-stamps", alike)
            .allow(&always)
            .allow(&[("n1 writes", 1), ("n2 writes", 1), ("reads", 1), ("ticks|restarts", 1)])
            .reach(&["n1 merges g2", "n2 merges g1", "n2 answers a read"]),
        Scope::new("lanes-merged-late", Lanes { merges_at_once: false, ..alike })
            .allow(&always)
            .allow(&[("n1 writes", 1), ("n2 writes", 1), ("reads", 1), ("merges", ANY)])
            .reach(&["n1 merges g2", "n1 answers a read"]),
        Scope::new("lanes-new-leader", apart)
            .allow(&always)
            .allow(&[("writes", 2), ("n2 takes over g1", 1)])
            .reach(&["n2 drops entries", "n1 merges g1"]),
        Scope::new("lanes-added", apart)
            .allow(&[("learns|fills", ANY), ("n2 sees g1", ANY)])
            .allow(&[("n1 adds", 1), ("n1 writes", 1), ("n2 writes to g3|n2 reads on g3", 1)])
            .reach(&["n1 merges g3", "n2 answers a read"]),
        Scope::new("lanes-removed", alike)
            .allow(&always)
            .allow(&[("n1 removes", 1), ("writes", 2)])
            .reach(&["n2 merges the removal", "n2 answers a write"]),
        Scope::new("lanes-installed-early", Lanes { merges_at_once: false, ..alike })
            .allow(&[("learns|fills|merges", ANY), ("n2 installs", 1)])
            .allow(&[("n1 writes", 2), ("n2 writes", 1), ("n2 reads", 1)])
            .reach(&[
                "n2 installs a cut before",
                "n2 refuses a cut",
                "n2 merges g1",
                "n2 answers a read",
            ]),
        Scope::new("lanes-installed-with-others", alike)
            .allow(&[("learns|fills", ANY), ("n2 sees g1", ANY), ("n2 installs", 1)])
            .allow(&[("n1 adds|n1 removes", 1), ("n1 writes", 1), ("n2 writes", 1)])
            .reach(&["n2 installs a cut with other lanes", "n1 merges g3", "n2 merges g1"]),
    ]
}

#[derive(Clone, Copy)]
pub(crate) struct Lanes {
    clocks: [u64; 2],
    /// Otherwise each entry is merged by a step of its own.
    merges_at_once: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Replica {
    merge: Merge,
    clock: WallTime,
    read: Option<Read>,
}

#[derive(Clone, Debug)]
struct Read {
    lane: GroupId,
    index: Index,
    /// The writes that were answered before it began.
    follows: Vec<Place>,
}

/// An entry's lane and index.
type Place = (GroupId, Index);

#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    logs: [Log; LANES.len()],
    /// The longest order that a replica has merged.
    order: Vec<Place>,
    /// The cut after each entry of that order.
    cuts: Vec<Cut>,
    /// Sorted.
    answered: Vec<Place>,
}

#[derive(Clone, Debug, Default)]
struct Log {
    /// Each entry, with the writes that were answered before it began.
    entries: Vec<(Entry, Vec<Place>)>,
    committed: u64,
    /// The replica that has taken over.
    new_leader: Option<usize>,
}

pub(crate) struct Event {
    replica: usize,
    lane: GroupId,
    happening: Happening,
}

#[derive(Clone, Copy)]
enum Happening {
    Write,
    /// The leader appends the empty entry that the other lanes wait for.
    Fill,
    AddLane,
    RemoveLane,
    /// The replica hears of the lane's last entry, and of its leader's clock.
    See,
    /// The replica gets the lane's next committed entry. A leader commits it.
    Learn,
    TakeOver,
    Read,
    Merge,
    Tick,
    /// The replica starts from a snapshot of what it has merged.
    Restart,
    /// The replica gets a snapshot of so many merged entries.
    Install(usize),
}

impl Display for Event {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let lane = self.lane;
        write!(f, "n{} ", self.replica + 1)?;
        match self.happening {
            Happening::Write => write!(f, "writes to {lane}"),
            Happening::Fill => write!(f, "fills {lane}"),
            Happening::AddLane => write!(f, "adds g3 through {lane}"),
            Happening::RemoveLane => write!(f, "removes g2 through {lane}"),
            Happening::See => write!(f, "sees {lane}"),
            Happening::Learn => write!(f, "learns a commit of {lane}"),
            Happening::TakeOver => write!(f, "takes over {lane}"),
            Happening::Read => write!(f, "reads on {lane}"),
            Happening::Merge => write!(f, "merges an entry"),
            Happening::Tick => write!(f, "ticks"),
            Happening::Restart => write!(f, "restarts"),
            Happening::Install(count) => write!(f, "installs the cut at {count}"),
        }
    }
}

impl Protocol for Lanes {
    type Node = Replica;
    type History = History;
    type Event = Event;

    fn nodes(&self) -> Vec<Replica> {
        let merge = Merge::new(CONFIG, Cut::first([LANES[0], LANES[1]]));
        self.clocks
            .map(|it| Replica { merge: merge.clone(), clock: WallTime(it), read: None })
            .into()
    }

    fn inputs(&self) -> Vec<Event> {
        use Happening as H;
        let of_lanes =
            [H::Write, H::Fill, H::AddLane, H::RemoveLane, H::See, H::Learn, H::TakeOver, H::Read];
        let of_lanes = LANES.into_iter().flat_map(|lane| of_lanes.map(|it| (lane, it)));
        let own = [H::Merge, H::Tick, H::Restart].into_iter().chain((1..=CUTS_MAX).map(H::Install));
        let all = of_lanes.chain(own.map(|it| (LANES[0], it)));
        all.flat_map(|(lane, happening)| [0, 1].map(|replica| Event { replica, lane, happening }))
            .collect()
    }

    fn place(event: &Event) -> usize {
        event.replica
    }

    fn handle(&self, before: &Replica, event: &Event, turn: &mut Turn<Self>) -> Option<Replica> {
        let (mut replica, &Event { replica: at, lane, happening }) = (before.clone(), event);
        let Replica { merge, clock, read } = &mut replica;
        let (answered, log) = (&turn.history.answered, &mut turn.history.logs[position(lane)]);
        let (leader, now) = (log.leader(lane), *clock);
        let last = log.entries.last().map_or(WallTime(0), |it| it.0.timestamp);
        let mut append = |merge: &mut Merge, timestamp, content| {
            let index = Index(log.entries.len() as u64 + 1);
            let term = Term(1 + u64::from(log.new_leader.is_some()));
            log.entries.push((Entry { index, term, timestamp, content }, answered.clone()));
            merge.appended(now, lane, timestamp);
        };
        let may_write = leader == at && merge.admit(lane, 1).is_ok();
        let stamp = merge.stamp(now, last);
        match happening {
            Happening::Write if may_write => {
                append(merge, stamp, Content::Commands(Bytes::copy_of(b"w")));
            }
            Happening::AddLane if may_write => append(merge, stamp, Content::AddLane(LANES[2])),
            Happening::RemoveLane if may_write => {
                append(merge, stamp, Content::RemoveLane(LANES[1]));
            }
            Happening::Fill if leader == at => {
                let wanted = merge.wanted(lane, last)?;
                append(merge, wanted, Content::Nothing);
            }
            Happening::See if leader != at && last.0 > 0 => {
                merge.appended(now, lane, last);
                merge.heard(now, lane, WallTime(self.clocks[leader]));
            }
            Happening::Learn => {
                let index =
                    merge.next_index(lane).filter(|it| leader == at || it.0 <= log.committed)?;
                merge.committed(now, lane, log.entry(index)?.0.clone());
                log.committed = log.committed.max(index.0);
            }
            Happening::TakeOver if leader != at => {
                let committed = log.committed;
                if log.entry(Index(committed + 1)).is_some() {
                    turn.notes.push(format!("n{} drops entries", at + 1));
                }
                log.entries.retain(|it| it.0.index.0 <= committed);
                log.new_leader = Some(at);
            }
            Happening::Read if leader == at && read.is_none() && merge.takes_part(lane) => {
                *read = Some(Read { lane, index: Index(log.committed), follows: answered.clone() });
            }
            Happening::Merge => {}
            Happening::Tick => clock.0 += 1,
            Happening::Restart => (*merge, *read) = (Merge::new(CONFIG, merge.cut()), None),
            Happening::Install(count) => {
                let what = install(merge, turn.history.cuts.get(count - 1)?);
                turn.notes.push(format!("n{} {what}", at + 1));
            }
            _ => return None,
        }
        if self.merges_at_once {
            while replica.merge_next(at, turn).is_some() {}
        } else if matches!(happening, Happening::Merge) {
            replica.merge_next(at, turn)?;
        }
        replica.answer(at, turn);
        Some(replica)
    }

    fn check(&self, _: &[&Replica], _: &History) {}
}

impl Replica {
    fn merge_next(&mut self, at: usize, turn: &mut Turn<Lanes>) -> Option<()> {
        let History { logs, order, cuts, answered } = &mut turn.history;
        let node = at + 1;
        let mut count = usize::try_from(self.merge.index().0).expect("it is small");
        let merged = self.merge.take_merged(self.clock)?;
        let place = (merged.lane, merged.entry.index);
        if count == order.len() {
            // A new lane's empty entries from before it takes part are not merged.
            let earlier = logs[position(place.0)].entries.iter().map(|it| &it.0);
            let mut needed =
                earlier.filter(|it| it.index < place.1 && it.content != Content::Nothing);
            assert!(
                needed.all(|it| order.contains(&(place.0, it.index))),
                "n{node} skips an entry"
            );
            assert!(!order.contains(&place), "n{node} merges {place:?} twice");
            order.push(place);
            cuts.push(self.merge.cut());
        }
        assert_eq!(order[count], place, "n{node} merges another order");
        assert_eq!(cuts[count], self.merge.cut(), "n{node} has another cut");
        count += 1;
        assert_eq!(merged.index.0, count as u64, "n{node} numbers the order wrongly");
        let has_all = |places: &[Place]| places.iter().all(|it| order[..count].contains(it));
        let what = match merged.entry.content {
            Content::RemoveLane(lane) => {
                let of_lane: Vec<_> = answered.iter().copied().filter(|it| it.0 == lane).collect();
                assert!(has_all(&of_lane), "an answered write is removed with {lane}");
                "the removal".to_owned()
            }
            Content::Commands(_) => {
                let (_, follows) = logs[position(place.0)].entry(place.1).expect("it is committed");
                assert!(
                    has_all(follows),
                    "{place:?} comes before a write that was answered earlier"
                );
                place.0.to_string()
            }
            _ => "an empty entry".to_owned(),
        };
        turn.notes.push(format!("n{node} merges {what}"));
        Some(())
    }

    fn answer(&mut self, at: usize, turn: &mut Turn<Lanes>) {
        let History { logs, order, answered, .. } = &mut turn.history;
        for (lane, log) in LANES.into_iter().zip(logs).filter(|(lane, log)| log.leader(*lane) == at)
        {
            let fixed = self.merge.fixed_index(lane);
            let writes =
                log.entries.iter().filter(|it| matches!(it.0.content, Content::Commands(_)));
            for (entry, _) in writes.filter(|it| it.0.index <= fixed) {
                if let Err(free) = answered.binary_search(&(lane, entry.index)) {
                    answered.insert(free, (lane, entry.index));
                    turn.notes.push(format!("n{} answers a write", at + 1));
                }
            }
        }
        let Some(Read { lane, index, follows }) = &self.read else { return };
        match self.merge.read_index(*lane, *index) {
            Ok(None) => return,
            Ok(Some(merged)) => {
                let seen = &order[..usize::try_from(merged.0).expect("it is small")];
                assert!(
                    follows.iter().all(|it| seen.contains(it)),
                    "n{} serves a stale read",
                    at + 1
                );
                turn.notes.push(format!("n{} answers a read", at + 1));
            }
            Err(_) => {}
        }
        self.read = None;
    }
}

impl Log {
    fn leader(&self, lane: GroupId) -> usize {
        self.new_leader.unwrap_or(position(lane).min(1))
    }

    fn entry(&self, index: Index) -> Option<&(Entry, Vec<Place>)> {
        self.entries.iter().find(|it| it.0.index == index)
    }
}

/// Returns what has happened, in the words of goals.
fn install(merge: &mut Merge, cut: &Cut) -> &'static str {
    let before = merge.cut();
    let is_installed = merge.install(cut.clone());
    let newer = if cut.index > before.index { cut } else { &before };
    assert_eq!(merge.cut(), *newer, "the merge is not at the newer of two cuts");
    assert_eq!(is_installed, *newer != before, "the state is not that of the merge");
    if !is_installed {
        "refuses a cut"
    } else if !cut.lanes.keys().eq(before.lanes.keys()) {
        "installs a cut with other lanes"
    } else if merge.waiting() > 0 {
        "installs a cut before entries that wait"
    } else {
        "installs a cut"
    }
}

fn position(lane: GroupId) -> usize {
    lane.0 as usize - 1
}
