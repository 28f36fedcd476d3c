//! Names what kept a load from going faster, and the remedy.
//!
//! A thread that is full is the limit. If none is, the commands wait for something: the disk, if its writes explain their
//! latency, and otherwise the network.

use serde::Serialize;
use sunstar_base::Slot;

use super::nodes::{CoreUse, NodeUse};
use super::report::ratio;
use super::tally::ThreadUsage;

/// What limits a load.
#[derive(Clone, Debug, Serialize)]
pub struct Limit {
    /// The kind, for programs.
    pub kind: LimitKind,
    /// The evidence and the remedy, in words.
    pub text: String,
}

/// The kinds of [`Limit`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum LimitKind {
    /// A thread of the load generator.
    Client,
    /// The CPUs for which the nodes and the load generator compete.
    Machine,
    /// One core, while others of its node have room.
    OneCore,
    /// All cores of a node.
    AllCores,
    /// The core that has a slot which many commands use.
    HotSlot,
    /// The writes to the log.
    Disk,
    /// A link to the nodes, or between them.
    Network,
    /// The number of commands in flight: nothing is full.
    InFlight,
}

/// What was seen in a run in which as many commands were in flight as were allowed.
pub(super) struct Observed<'a> {
    pub(super) threads: &'a [ThreadUsage],
    pub(super) nodes: &'a [NodeUse],
    /// The mean time from a command's submission to its reply.
    pub(super) latency_s: f64,
    /// The slot that is used most, and its share of the commands.
    pub(super) hottest_slot: (Slot, f64),
}

/// The share of its time from which a thread or a disk is full. It never reaches 1 while it waits for the others.
const FULL: f64 = 0.8;

/// If this program and the busiest core together have work for less than this share, they are not what commands wait for.
const HALF_IDLE: f64 = 0.5;

/// The share of its time from which a wait for a CPU or the disk is worth naming.
const LONG_WAIT: f64 = 0.2;

/// A command waits for no more than this many log writes in a row.
const WRITES_PER_COMMAND_MAX: f64 = 8.0;

/// Returns `None` if this program was not the limit, and no node could be read.
pub(super) fn find(seen: &Observed<'_>) -> Option<Limit> {
    let use_of = |it: &ThreadUsage| CoreUse {
        busy: ratio(it.cpu.0, it.elapsed.0),
        queued: ratio(it.queued.0, it.elapsed.0),
        ..CoreUse::default()
    };
    let client = seen.threads.iter().map(use_of).max_by(|a, b| load(a).total_cmp(&load(b)))?;
    let cores = seen.nodes.iter().flat_map(|node| node.cores.iter().map(move |core| (node, core)));
    let busiest = cores.max_by(|a, b| load(a.1).total_cmp(&load(b.1)));
    let core = busiest.map_or_else(CoreUse::default, |it| *it.1);
    let (kind, text) = if (is_full(&client) || is_full(&core))
        && client.queued.min(core.queued) >= LONG_WAIT
    {
        let text = format!(
            "the machine's CPUs: this program waited for one {} of the time, and a core {}. Give \
             the nodes and this program CPUs of their own.",
            percent(client.queued),
            percent(core.queued)
        );
        (LimitKind::Machine, text)
    } else if is_full(&client) && load(&client) >= load(&core) {
        let remedy = if client.queued >= LONG_WAIT { "Give it more CPUs" } else { "Add --threads" };
        (LimitKind::Client, format!("this program: a thread was {}. {remedy}.", describe(&client)))
    } else if is_full(&core) {
        let (kind, text) = full_core(busiest?.0, &core, seen.hottest_slot);
        let starved =
            " But first give the node more CPU time: other programs or a quota hold it back.";
        (kind, text + if core.queued > core.busy { starved } else { "" })
    } else {
        busiest?;
        waiting(seen, load(&client), load(&core))
    };
    Some(Limit { kind, text })
}

fn full_core(node: &NodeUse, core: &CoreUse, (slot, share): (Slot, f64)) -> (LimitKind, String) {
    let NodeUse { name, cores, .. } = node;
    let (state, count) = (describe(core), cores.len());
    let executed: f64 = cores.iter().map(|it| it.executed).sum();
    let is_executing = |it: &CoreUse| it.executed > executed / 100.0;
    let executing = cores.iter().filter(|it| is_executing(it)).count();
    let with_room = cores.iter().filter(|it| load(it) < load(core) / 2.0).count();
    let has_hot_slot = is_executing(core) && share >= core.executed / executed / 2.0;
    if has_hot_slot {
        let text = format!(
            "a hot slot: {} of the commands use slot {slot}, whose core on {name} was {state}. \
             More cores cannot help: use more keys or {{tags}}.",
            percent(share)
        );
        (LimitKind::HotSlot, text)
    } else if is_executing(core) && executing < count && with_room > 0 {
        let text = format!(
            "one core: {name} executes commands on {executing} of {count} cores, and one was \
             {state}. `sunstar ctl spread` puts more to work, if it has groups for them."
        );
        (LimitKind::OneCore, text)
    } else if with_room * 2 >= count {
        let remedy = "Use more --connections, or see `sunstar ctl status`";
        (LimitKind::OneCore, format!("one core: on {name} one of {count} was {state}. {remedy}."))
    } else {
        let remedy = "Restart with a higher --smp, or add nodes";
        (LimitKind::AllCores, format!("all cores of {name}: the busiest was {state}. {remedy}."))
    }
}

fn waiting(seen: &Observed<'_>, client_load: f64, core_load: f64) -> (LimitKind, String) {
    let slowest = |node: &NodeUse| {
        node.cores
            .iter()
            .copied()
            .max_by(|a, b| a.writing.total_cmp(&b.writing))
            .unwrap_or_default()
    };
    let writes = |node: &&NodeUse| node.cores.iter().any(|it| it.executed > 0.0);
    let mut disks: Vec<_> =
        seen.nodes.iter().filter(writes).map(|it| (&it.name, slowest(it))).collect();
    // A majority acknowledges a write, so the median disk decides.
    disks.sort_by(|a, b| a.1.writing.total_cmp(&b.1.writing));
    let explains =
        |it: &&(_, CoreUse)| it.1.write_seconds * WRITES_PER_COMMAND_MAX >= seen.latency_s;
    let disk = disks.get(disks.len() / 2).filter(explains);
    if let Some((name, disk)) = disk.filter(|it| it.1.writing >= FULL) {
        let text = format!(
            "the disk: {name} was always writing its log, {:.1} ms at a time. More --in-flight \
             shares each write among more commands; beyond that, use faster disks.",
            disk.write_seconds * 1e3
        );
        return (LimitKind::Disk, text);
    }
    let sum = |figure: fn(&NodeUse) -> f64| seen.nodes.iter().map(figure).sum::<f64>();
    let inside_s = sum(|it| it.command_seconds) / sum(|it| it.commands).max(1.0);
    // A node does not count the time in which a command waits in its socket, so a fifth is much.
    let is_inside = inside_s >= seen.latency_s / 5.0;
    let is_writing = disk.is_some_and(|it| it.1.writing >= LONG_WAIT);
    if client_load + core_load >= HALF_IDLE || is_writing || is_inside && seen.nodes.len() == 1 {
        let text = format!(
            "the commands in flight: the busiest core was {} busy, and this program {}. Raise \
             --in-flight.",
            percent(core_load),
            percent(client_load)
        );
        return (LimitKind::InFlight, text);
    }
    let text = format!(
        "the network {}: a command took {:.1} ms, {:.1} of them in the cluster, while cores and \
         disks had room. More --in-flight hides a delay; beyond that, use a faster link.",
        if is_inside { "between the nodes" } else { "to the nodes" },
        seen.latency_s * 1e3,
        inside_s.min(seen.latency_s) * 1e3
    );
    (LimitKind::Network, text)
}

/// Returns the share of its time in which a thread had work.
fn load(thread: &CoreUse) -> f64 {
    thread.busy + thread.queued
}

/// A thread that is starved of CPU holds up the others too, and then waits for them, so it need not reach [`FULL`].
fn is_full(thread: &CoreUse) -> bool {
    load(thread) >= FULL || thread.queued >= LONG_WAIT.max(2.0 * thread.busy)
}

fn describe(thread: &CoreUse) -> String {
    let waiting = format!(", and waited for a CPU {} of the time", percent(thread.queued));
    let waiting = if thread.queued >= LONG_WAIT { &waiting } else { "" };
    format!("{} busy{waiting}", percent(thread.busy))
}

fn percent(share: f64) -> String {
    format!("{:.0}%", share.min(1.0) * 100.0)
}

#[cfg(test)]
mod tests {
    use sunstar_base::Micros;

    use super::LimitKind::*;
    use super::*;

    /// `client` is a thread's busy and queued percentage. A command takes 10 ms.
    fn kind(client: [u64; 2], nodes: &[&[CoreUse]], hot_share: f64) -> Option<LimitKind> {
        let [cpu, queued] = client.map(Micros);
        let node = |cores: &&[CoreUse]| NodeUse {
            cores: cores.to_vec(),
            commands: 1.0,
            command_seconds: 0.009,
            ..NodeUse::default()
        };
        let limit = find(&Observed {
            threads: &[ThreadUsage { elapsed: Micros(100), cpu, queued }],
            nodes: &nodes.iter().map(node).collect::<Vec<_>>(),
            latency_s: 0.01,
            hottest_slot: (Slot::default(), hot_share),
        });
        limit.map(|it| it.kind)
    }

    #[test]
    fn each_limit_is_told_from_the_others() {
        let idle = CoreUse::default();
        let easy = CoreUse { busy: 0.1, executed: 1.0, writing: 0.1, write_seconds: 3e-4, ..idle };
        let (full, starved) = (CoreUse { busy: 0.95, ..easy }, CoreUse { queued: 0.8, ..easy });
        let slow_disk = CoreUse { writing: 1.0, write_seconds: 5e-3, ..easy };
        let often_writing = CoreUse { writing: 1.0, ..easy };
        let cases: [(_, &[&[CoreUse]], _, _); 16] = [
            ([10, 0], &[], 0.0, None),
            ([95, 0], &[], 0.0, Some(Client)),
            ([10, 85], &[&[easy]], 0.0, Some(Client)),
            ([30, 40], &[&[starved]], 0.0, Some(Machine)),
            ([10, 0], &[&[idle, starved]], 0.0, Some(OneCore)),
            ([85, 0], &[&[full, idle, idle]], 0.1, Some(OneCore)),
            ([10, 0], &[&[full, full]], 0.0, Some(AllCores)),
            ([10, 0], &[&[full]], 0.0, Some(AllCores)),
            ([10, 0], &[&[full, idle]], 0.9, Some(HotSlot)),
            ([10, 0], &[&[full, easy, easy, easy]], 0.3, Some(HotSlot)),
            ([10, 0], &[&[easy], &[slow_disk], &[slow_disk]], 0.0, Some(Disk)),
            ([10, 0], &[&[easy], &[easy], &[slow_disk]], 0.0, Some(Network)),
            ([10, 0], &[&[often_writing], &[often_writing]], 0.0, Some(Network)),
            ([5, 0], &[&[CoreUse { queued: 0.3, ..easy }; 2]], 0.0, Some(AllCores)),
            ([5, 0], &[&[easy], &[CoreUse { writing: 0.5, ..slow_disk }]], 0.0, Some(InFlight)),
            ([60, 0], &[&[easy], &[easy]], 0.0, Some(InFlight)),
        ];
        for (number, (client, nodes, hot_share, expected)) in cases.into_iter().enumerate() {
            assert_eq!(kind(client, nodes, hot_share), expected, "case {number}");
        }
    }
}
