//! Relieves the node that leads the most commands: by a change of leader, which copies nothing, or else of hot slots.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use sunstar_base::{Micros, NodeId};

use super::situation::{Health, Proposal, Situation};
use super::split;
use crate::{Action, GroupInfo};

/// A step must take this share of its commands off the busiest node, and so many a second.
const GAIN_PERCENT: u64 = 20;
const GAIN_MIN: u64 = 500;

/// Slots move only from a node that has a core as busy as this,
const BUSY_PERCENT: u64 = 50;
/// and take at most this part of their group's bytes along.
const BYTES_PART: u64 = 8;

/// Load comes and goes faster than bytes do.
const PATIENCE: Micros = Micros::from_secs(30);

/// The commands a second of the groups that each node is to lead.
struct Loads<'a> {
    situation: &'a Situation<'a>,
    led: BTreeMap<NodeId, u64>,
    busiest: NodeId,
}

/// Takes a step that gains clearly, if there is one.
pub(super) fn even_out(situation: &Situation<'_>) -> Option<Proposal> {
    let mut led: BTreeMap<_, _> = situation.takers().into_iter().map(|node| (node, 0)).collect();
    for group in &situation.map.groups {
        led.entry(group.preferred_leader).and_modify(|sum| *sum += commands(situation, group));
    }
    let (&busiest, &most) = led.iter().max_by_key(|(_, sum)| **sum)?;
    let is_led =
        |it: &&GroupInfo| it.preferred_leader == busiest && !situation.policy.is_fixed(it.id);
    let groups: Vec<_> = situation.map.groups.iter().filter(is_led).collect();
    let loads = Loads { situation, led, busiest };
    let (what, action) = loads.change_leader(&groups).or_else(|| loads.move_hot_slots(&groups))?;
    let why = format!("{busiest} leads {most} commands a second: {what}");
    Some(Proposal { why, action, patience: PATIENCE })
}

fn commands(situation: &Situation<'_>, group: &GroupInfo) -> u64 {
    situation.usage.get(&group.id).map_or(0, |usage| usage.commands())
}

impl Loads<'_> {
    /// By how much the busier of the two nodes is relieved if so many commands go to `to`, if that is clear.
    fn gain(&self, commands: u64, to: NodeId) -> Option<u64> {
        let most = self.led[&self.busiest];
        let gain = commands.min(most.checked_sub(self.led.get(&to)? + commands)?);
        (gain >= GAIN_MIN && gain * 100 >= most * GAIN_PERCENT).then_some(gain)
    }

    fn change_leader(&self, groups: &[&GroupInfo]) -> Option<(String, Action)> {
        let situation = self.situation;
        let choices =
            groups.iter().filter(|it| !situation.map.has_lanes(it.id)).flat_map(|&group| {
                let has_led =
                    move |node| situation.formerly(group.id).any(|it| it.preferred_leader == node);
                situation.policy.may_lead(&group.members).into_iter().filter_map(move |to| {
                    let gain =
                        self.gain(commands(situation, group), to).filter(|_| !has_led(to))?;
                    Some((gain, group.id, to))
                })
            });
        let (_, group, to) = choices.max()?;
        Some((format!("have {to} lead {group}"), Action::Lead(group, to)))
    }

    fn move_hot_slots(&self, groups: &[&GroupInfo]) -> Option<(String, Action)> {
        let situation = self.situation;
        let Health::Up(_, state) = situation.health[&self.busiest] else { return None };
        let from = groups.iter().max_by_key(|group| commands(situation, group))?.id;
        // An idle group stays so: whether more groups pay is the forecast's question.
        let may_shift = |group| {
            split::may_shift(situation.map, situation.policy, group)
                && !situation.map.has_lanes(group)
        };
        let may_take = |it: &&GroupInfo| situation.slots.contains_key(&it.id) && may_shift(it.id);
        let owners = situation.map.groups.iter().filter(may_take);
        let (least, to) = owners
            .filter_map(|it| Some((self.led.get(&it.preferred_leader)?, it)))
            .min_by_key(|it| it.0)?;
        let (mut parts, given) =
            (situation.usage.get(&from)?.parts.clone(), situation.just_given_by(Some(to.id)));
        parts.retain(|part| given.iter().all(|it| it.1 < part.run.0 || part.run.1 < it.0));
        parts.sort_by_key(|part| Reverse(part.commands));
        let (wanted, allowed) =
            ((self.led[&self.busiest] - least) / 2, situation.weight(from).bytes / BYTES_PART);
        let (mut moved, mut bytes) = (0, 0);
        parts.retain(|part| {
            let fits = part.commands > 0
                && moved + part.commands <= wanted
                && bytes + part.bytes <= allowed;
            if fits {
                (moved, bytes) = (moved + part.commands, bytes + part.bytes);
            }
            fits
        });
        let held = situation.held();
        let has_room =
            to.members.iter().all(|node| situation.facts.fits(*node, held[node].bytes + bytes));
        let may = state.busy_percent >= BUSY_PERCENT && may_shift(from) && has_room;
        self.gain(moved, to.preferred_leader).filter(|_| may)?;
        let runs = parts.iter().map(|part| part.run).collect();
        let what = format!("give the slots of {from} with {moved} of them to {}", to.id);
        Some((what, Action::MoveSlots { from, to: to.id, runs }))
    }
}
