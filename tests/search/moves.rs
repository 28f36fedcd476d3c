//! The move of a slot: the real decisions of two or three leaders, and the real orders in their groups' logs.
//!
//! The shard master is taken on trust. Its maps are given, and each group learns the next one when it likes.

use std::fmt::{self, Display, Formatter};
use std::sync::Arc;

use sunstar_base::call::call_of;
use sunstar_base::{AlignedBuf, GroupId, NodeId, Slot, Time, WallTime};
use sunstar_kv::SlotState;
use sunstar_placement::{Command, FIRST_EPOCH, META, Master, NodeInfo, ShardMap};
use sunstar_reactor::LoneGroup;
use sunstar_wire::frame::{Frame, scan_trusted};
use sunstar_wire::map::SlotRun;
use sunstar_wire::movement::{Order, parse_message, parse_order};

use crate::machines::{Unprinted, apply_call, digest, number_at};
use crate::scope::{ANY, Protocol, Scope, Turn};

const KEY: &[u8] = b"a";
const GROUP_COUNT: u32 = 3;
/// A leader repeats its orders, so their number in a log needs a bound.
const ORDERS_MAX: usize = 7;
/// It has all other slots, and takes no step.
const BYSTANDER: GroupId = GroupId(GROUP_COUNT + 1);

pub(crate) fn scopes() -> Vec<Scope<Moves>> {
    // Each request for a piece, and each piece, changes a leader's estimates. So their copies need a bound.
    let scope = |name, owners, pulls| {
        let bounds =
            [("applies|learns|continues", ANY), ("gets Pull", pulls), ("gets Piece", pulls)];
        Scope::new(name, Moves::new(owners))
            .after("g1 writes")
            .allow(&[("g3 learns", u8::from(owners.contains(&3)) * 2)])
            .allow(&bounds)
    };
    vec![
        scope("move-under-writes", &[1, 2][..], 3)
            .allow(&[("writes", 2), ("g1 wakes|g2 wakes", 1)])
            .reach(&["g1 applies Freeze", "g2 serves", "g1 applies Drop", "g2 takes a write"]),
        scope("move-in-rounds", &[1, 2], 4)
            .after("g1 stores a large value")
            .allow(&[("writes", 1)])
            .reach(&["g1 applies Freeze", "g2 serves"]),
        scope("move-with-new-leaders", &[1, 2], 3)
            .allow(&[
                ("writes", 1),
                ("g1 changes its leader|g2 changes its leader", 1),
                ("g1 wakes|g2 wakes", 1),
            ])
            .reach(&["g1 applies Freeze", "g2 serves"]),
        scope("move-taken-back-once", &[1, 2, 1], 2).allow(&[("writes", 1), ("g1 wakes", 1)]).reach(&[
            "g1 applies Thaw",
            "g2 applies Freeze",
            "g1 serves",
        ]),
        scope("move-taken-back-and-given", &[1, 2, 1, 2], 2)
            .after("g1 learns; g1 applies; g2 learns; g2 applies; g1 gets Pull; g1 continues; g1 applies")
            .allow(&[("g1 wakes", 2)])
            .reach(&["g1 applies Thaw", "g2 serves"]),
        // g1 has not heard that g2 serves the slot.
        scope("move-passed-on-unheard", &[1, 2, 3], 1)
            .after("g1 learns; g1 applies; g2 learns; g2 applies; g1 gets Pull; g1 continues; g1 applies")
            .after("g2 gets Piece; g2 applies; g2 applies; lose")
            .allow(&[("g1 wakes", 4)])
            .reach(&["g3 serves", "g1 applies Drop"]),
        scope("move-passed-on-at-once", &[1, 2, 3], 2).allow(&[("g1 wakes", 2)]).reach(&[
            "g1 applies Thaw",
            "g2 serves",
            "g3 serves",
        ]),
    ]
}

#[derive(Clone)]
pub(crate) struct Moves {
    maps: Arc<[ShardMap]>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Group {
    inputs: Unprinted<Vec<Happening>>,
    text: String,
    /// The position of the newest map that it knows.
    map: usize,
    now: Time,
    wake_at: Option<Time>,
    /// The orders that its leader has proposed, oldest first.
    proposed: Vec<Vec<u8>>,
    order_count: usize,
    is_serving: bool,
    value: u64,
}

pub(crate) struct Event {
    group: GroupId,
    happening: Happening,
}

#[derive(Clone)]
enum Happening {
    Message(Vec<u8>),
    Apply,
    Learn,
    Wake,
    /// The leader has more to send at once.
    Continue,
    Write,
    /// The slot becomes too large to be frozen before it is copied.
    Grow,
    /// The orders that are not applied yet are lost.
    ChangeLeader,
}

impl Display for Event {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} ", self.group)?;
        match &self.happening {
            Happening::Message(bytes) => {
                let kind = with_frame(bytes, |it| first_word(&format!("{:?}", parse_message(it))));
                write!(f, "gets {kind} {}", digest(bytes))
            }
            Happening::Apply => write!(f, "applies an order"),
            Happening::Learn => write!(f, "learns the next map"),
            Happening::Continue => write!(f, "continues"),
            Happening::Wake => write!(f, "wakes"),
            Happening::Write => write!(f, "writes"),
            Happening::Grow => write!(f, "stores a large value"),
            Happening::ChangeLeader => write!(f, "changes its leader"),
        }
    }
}

fn with_frame<T>(bytes: &[u8], work: impl FnOnce(&Frame<'_>) -> T) -> T {
    work(&scan_trusted(&AlignedBuf::copy_of(bytes)).expect("a leader has encoded it"))
}

/// Returns the variant's name from the `Debug` text of a parsed frame.
fn first_word(text: &str) -> String {
    text.trim_start_matches("Ok(Some(").chars().take_while(char::is_ascii_alphabetic).collect()
}

impl Moves {
    /// `owners` are the groups that have the slot, in one map after the other.
    fn new(owners: &[u32]) -> Self {
        let (client_address, peer_address) = ("n1:1".to_owned(), "n1:2".to_owned());
        let node = NodeInfo { id: NodeId(1), client_address, peer_address };
        let mut master =
            Master::new(ShardMap::initial(vec![node], BYSTANDER.0).expect("it is valid"));
        let mut give = |slots, to| {
            master.apply(&Command::Move { slots, to }, WallTime(0)).expect("it is a change");
            master.map().clone()
        };
        give(Slot::all().collect(), BYSTANDER);
        let maps = owners.iter().map(|&it| give(vec![Slot::of_key(KEY)], GroupId(it))).collect();
        Self { maps }
    }

    /// Builds a group that has adopted the first map.
    fn found(&self, id: GroupId) -> LoneGroup {
        let (mut group, slot) = (LoneGroup::new(id), Slot::of_key(KEY).number());
        let own = SlotRun { first: slot, last: slot, group: META };
        let gained_slots = Vec::from_iter((id == GroupId(1)).then_some(own));
        let begin = Order::BeginEpoch { epoch: FIRST_EPOCH, gained_slots, lost_slots: Vec::new() };
        with_frame(&begin.to_frame(), |it| group.apply(it, &self.maps[0]));
        for adopt in group.decide(Time(0), &self.maps[0], None, false).orders {
            with_frame(&adopt, |it| group.apply(it, &self.maps[0]));
        }
        group.change_leader();
        group
    }

    /// Takes one input. Returns the frames to send, and what was done.
    fn take(
        &self,
        host: &mut Group,
        group: &mut LoneGroup,
        input: &Happening,
    ) -> Option<(Vec<Event>, String)> {
        let mut note = String::new();
        match input {
            Happening::Message(_) => {}
            Happening::Apply if !host.proposed.is_empty() && host.order_count < ORDERS_MAX => {
                host.order_count += 1;
                with_frame(&host.proposed.remove(0), |order| {
                    note = format!("applies {}", first_word(&format!("{:?}", parse_order(order))));
                    group.apply(order, &self.maps[host.map]);
                });
            }
            Happening::Learn if host.map + 1 < self.maps.len() => host.map += 1,
            Happening::Wake => host.now = host.wake_at.filter(|&it| it > host.now)?,
            Happening::Continue => _ = host.wake_at.filter(|&it| it <= host.now)?,
            Happening::Write => {
                apply_call(
                    &mut group.machine,
                    WallTime(0),
                    Slot::of_key(KEY),
                    &call_of([b"INCR", KEY]),
                )?;
                return Some((Vec::new(), "takes a write".to_owned()));
            }
            Happening::Grow => {
                let call = call_of(["SETRANGE", "{a}large", "20000", "x"]);
                apply_call(&mut group.machine, WallTime(0), Slot::of_key(KEY), &call)?;
            }
            Happening::ChangeLeader => {
                group.change_leader();
                host.proposed.clear();
            }
            Happening::Apply | Happening::Learn => return None,
        }
        let (map, is_pending) = (&self.maps[host.map], !host.proposed.is_empty());
        let decision = if let Happening::Message(bytes) = input {
            with_frame(bytes, |it| {
                group.decide(host.now, map, parse_message(it).expect("it is sound"), is_pending)
            })
        } else {
            host.wake_at = None;
            group.decide(host.now, map, None, is_pending)
        };
        host.wake_at = host.wake_at.into_iter().chain(decision.wake_at).min();
        for order in decision.orders {
            if !host.proposed.contains(&order) {
                host.proposed.push(order);
            }
        }
        let messages =
            decision.messages.into_iter().filter(|(to, _)| (1..=GROUP_COUNT).contains(&to.0));
        let sent =
            messages.map(|(group, bytes)| Event { group, happening: Happening::Message(bytes) });
        Some((sent.collect(), note))
    }
}

impl Protocol for Moves {
    type Node = Group;
    /// How many writes were acknowledged.
    type History = u64;
    type Event = Event;

    fn nodes(&self) -> Vec<Group> {
        (1..=GROUP_COUNT)
            .map(|id| Group { text: id.to_string(), is_serving: id == 1, ..Group::default() })
            .collect()
    }

    fn inputs(&self) -> Vec<Event> {
        use Happening::{Apply, ChangeLeader, Continue, Grow, Learn, Wake, Write};
        let of_group = |id| {
            [Apply, Learn, Wake, Continue, Write, Grow, ChangeLeader]
                .map(|happening| Event { group: GroupId(id), happening })
        };
        (1..=GROUP_COUNT).flat_map(of_group).collect()
    }

    fn place(event: &Event) -> usize {
        event.group.0 as usize - 1
    }

    fn handle(&self, before: &Group, event: &Event, turn: &mut Turn<Self>) -> Option<Group> {
        let (id, mut host, mut group) = (event.group, Group::default(), self.found(event.group));
        for input in &before.inputs.0 {
            self.take(&mut host, &mut group, input).expect("it was taken before");
        }
        let (sent, note) = self.take(&mut host, &mut group, &event.happening)?;
        group.machine.check_invariants();
        host.inputs.0 = before.inputs.0.iter().chain([&event.happening]).cloned().collect();
        host.text = format!("{id} {group:?}");
        host.is_serving = group.machine.slot_state(Slot::of_key(KEY)) == SlotState::Served;
        host.value = number_at(&group.machine, KEY);
        turn.history += u64::from(matches!(event.happening, Happening::Write));
        turn.sent = sent;
        turn.notes.push(format!("{id} {note}"));
        turn.notes.extend((host.is_serving && !before.is_serving).then(|| format!("{id} serves")));
        Some(host)
    }

    fn check(&self, groups: &[&Group], &written: &u64) {
        let mut owners = groups.iter().filter(|it| it.is_serving);
        let served = owners.next().map_or(written, |it| it.value);
        assert!(owners.next().is_none(), "two groups serve the slot");
        assert_eq!(served, written, "the slot is served without its last writes");
        assert!(groups.iter().any(|it| it.value == written), "no group has the last write");
    }
}
