//! The planner's table, `routes.md`. `UPDATE_EXPECT=1` rewrites it.

use std::fmt::Write as _;
use std::rc::Rc;

use expect_test::expect_file;
use sunstar_base::{ClusterId, NodeId, Slot};
use sunstar_commands::Command;
use sunstar_placement::{NodeInfo, ShardMap};
use sunstar_wire::resp::RequestParser;

use super::*;
use crate::node::{Outages, RedisMode, TopologyView};
use crate::protocol::{Args, IN_PLACE_PARSER_LIMITS, Rope, keys};

/// The commands to plan. The keys `a`, `b` and `c` are in three groups; `d` is in another slot of the group of `a`.
const COMMAND_CASES: &[(&str, &str, Traits)] = &[
    ("", "SET a 1", Traits::empty()),
    ("", "GET a", Traits::empty()),
    ("", "BITPOS a 1", Traits::empty()),
    (" of a `NO-TOUCH` client", "GET a", Traits::DIRECT.union(Traits::UNLOGGED)),
    ("", "MSET a 1 d 1", Traits::empty()),
    ("", "MSET a 1 b 1", Traits::empty()),
    ("", "MSETEX 2 a 1 b 1 EX 1", Traits::empty()),
    ("", "MSETEX 2 a 1 b 1 NX", Traits::empty()),
    ("", "MGET a b", Traits::empty()),
    ("", "SINTER a b", Traits::empty()),
    ("", "RENAME a d", Traits::empty()),
    ("", "RENAME a b", Traits::empty()),
    ("", "SORT a GET b*", Traits::empty()),
    ("", "EVAL script 1 a", Traits::ANY_KEYS),
    ("", "EVAL script 2 a b", Traits::ANY_KEYS),
    (" in `MULTI`", "SET a 1", Traits::TRANSACTION),
    (" in `MULTI`", "MSET a 1 b 1", Traits::TRANSACTION),
    (" in `MULTI`, watched", "MSET a 1 b 1", Traits::TRANSACTION.union(Traits::WATCHES)),
    (" in `ONCE`", "SET a 1", Traits::ONCE),
    (" in `ONCE`", "MSET a 1 b 1", Traits::ONCE),
    ("", "BLPOP a 0", Traits::empty()),
    ("", "BLPOP a d 0", Traits::empty()),
    ("", "BLPOP a b 0", Traits::empty()),
    ("", "XREAD BLOCK 0 STREAMS a b 0 0", Traits::empty()),
    ("", "XREAD STREAMS a b 0 0", Traits::empty()),
    ("", "SCAN 0", Traits::empty()),
    ("", "DBSIZE", Traits::empty()),
    ("", "FLUSHDB", Traits::empty()),
    ("", "SWAPDB 0 1", Traits::empty()),
];

type ContextCase = (&'static str, u32, fn(&mut PlanContext<'_>));

const PLANNER_SCENARIOS: [ContextCase; 9] = [
    ("One group", 1, |_| {}),
    ("Three groups", 3, |_| {}),
    ("… in a scattered pipeline", 3, |at| at.batch_routing = BatchRouting::IdleAfterMultiGroup),
    ("… behind a commit", 3, |at| {
        at.batch_routing = BatchRouting::SharedCommit { trailing_one_group_commands: 0 }
    }),
    ("… for a caching client", 3, |at| {
        (at.has_client_tracking, at.tracks_script_reads) = (true, true);
    }),
    ("`split`", 3, |at| at.routing_policy.cross_group = CrossGroupPolicy::SplitBySlot),
    ("`refuse`", 3, |at| at.routing_policy.cross_group = CrossGroupPolicy::Refuse),
    ("Cluster listener", 3, |at| at.listener_mode = RedisMode::Cluster),
    ("… of the only master, scattered", 3, |at| {
        (at.listener_mode, at.is_master_of_all) = (RedisMode::Cluster, true);
        at.batch_routing = BatchRouting::IdleAfterMultiGroup;
    }),
];

#[test]
fn each_kind_of_work_has_its_route() {
    let names = PLANNER_SCENARIOS.map(|(name, ..)| name).join(" | ");
    let mut table =
        format!("| Work | {names} |\n{}|\n", "|---".repeat(PLANNER_SCENARIOS.len() + 1));
    for &(label, line, traits) in COMMAND_CASES {
        let work = parse_command_line(line, traits);
        let cells =
            PLANNER_SCENARIOS.map(|column| describe_plan(plan_in_context(column, work.summary())));
        writeln!(table, "| `{line}`{label} | {} |", cells.join(" | ")).expect("a string");
    }
    table.push_str(
        "\n`a` and `d` are keys of one group, and `b` is of another. A route with `!` is exclusive: alone in its batch.\n",
    );
    expect_file!["routes.md"].assert_eq(&table);
}

#[test]
fn an_oversized_command_is_never_batched_with_others() {
    let cases = COMMAND_CASES.iter().flat_map(|row| PLANNER_SCENARIOS.map(|it| (row, it)));
    for (&(_, line, traits), column) in cases {
        let work = parse_command_line(line, traits);
        let plan = plan_in_context(column, CommandSummary { size: 2 << 20, ..work.summary() });
        assert!(plan.is_exclusive || work.summary().has_any(Traits::WALKS), "{line}: {plan:?}");
    }
}

/// The slot that decides a commit could only guess a script's keys.
#[test]
fn only_an_old_cluster_runs_a_script_at_the_home_slot() {
    use sunstar_txn::coordinator::Method;

    for form in [Traits::empty(), Traits::TRANSACTION, Traits::ONCE] {
        let script = parse_command_line("EVAL script 2 a b", Traits::ANY_KEYS | form);
        assert_eq!(script.commit_method(), Method::Rehearsed);
    }
}

fn parse_command_line(line: &str, traits: Traits) -> OwnedCommand {
    let (mut parser, line) = (RequestParser::default(), format!("{line}\r\n"));
    parser.step(line.as_bytes(), &IN_PLACE_PARSER_LIMITS).expect("a command");
    let args = Args::new(&parser, line.as_bytes());
    let command = Command::for_client(args.at(0)).expect("a known one");
    let mut slots: Vec<_> = keys::command_keys(command, args).map(Slot::of_key).collect();
    let traits = traits
        | Traits::from_command(command, args)
        | Traits::from_key_slots(command, args, &slots);
    slots.extend(slots.is_empty().then(Slot::default));
    OwnedCommand::from_call(Rope::default(), slots, traits)
}

fn plan_in_context((_, groups, change): ContextCase, work: CommandSummary<'_>) -> Plan {
    let (client_address, peer_address, leaders, nodes, stats) = Default::default();
    let node = NodeInfo { id: NodeId(1), client_address, peer_address };
    let map = Rc::new(ShardMap::initial(vec![node], groups).expect("a map"));
    let view = TopologyView {
        cluster: ClusterId(7),
        node: NodeId(1),
        port_core: sunstar_base::CoreId(0),
        map,
        leaders,
        nodes,
        stats,
    };
    let outages = Outages::default();
    let cross_group = CrossGroupPolicy::Atomic;
    let mut at = PlanContext {
        topology: &view,
        rules: sunstar_base::Rules::NEWEST,
        is_single_group: view.is_single_group(),
        group_outages: &outages,
        routing_policy: RoutingPolicy { cross_group, keeps_pipeline_order: true },
        listener_mode: RedisMode::Plain,
        is_master_of_all: false,
        call_bytes_max: 1 << 20,
        batch_routing: BatchRouting::NothingInFlight,
        has_client_tracking: false,
        tracks_script_reads: false,
        is_releasing_locks: false,
    };
    change(&mut at);
    plan_route(work, at)
}

fn describe_plan(plan: Plan) -> String {
    use CommitSharing::{Piggybacked, SingleGroupScript, WithOwnPipeline};
    let route = match plan.route {
        Route::CrossSlot => return "`CROSSSLOT`".to_owned(),
        Route::Local => "local",
        Route::OneGroup(OneGroupCallKind::Plain) => "plain call",
        Route::OneGroup(OneGroupCallKind::MultiSlot { .. }) => "call across",
        Route::OneGroup(OneGroupCallKind::Optimistic { .. }) => "optimistic call",
        Route::OneGroup(OneGroupCallKind::Glance) => "glance",
        Route::LockedBatch => "locked batch",
        Route::CheckedMultiGroupRead(ReadConsistencyCheck::KeysUnchanged) => "stamped read",
        Route::CheckedMultiGroupRead(ReadConsistencyCheck::KeySetUnchanged) => "consistent scan",
        Route::CheckedMultiGroupRead(ReadConsistencyCheck::WaitForLocks) => "survey",
        Route::Commit if plan.commit_sharing == Piggybacked => "rides in the commit",
        Route::Commit if plan.commit_sharing == SingleGroupScript => "in its group, in the commit",
        Route::Commit if plan.commit_sharing == WithOwnPipeline => "commit with its batch",
        Route::Commit => "commit",
        Route::SplitBySlot => "split",
        Route::Blocking(BlockingWaitLocation::OneGroup { .. }) => "waits in its group",
        Route::Blocking(BlockingWaitLocation::Gateway) => "waits at the gateway",
    };
    format!("{route}{}", if plan.is_exclusive { " !" } else { "" })
}
