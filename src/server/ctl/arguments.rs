//! The command line of `sunstar ctl`.

use clap::{Arg, ArgGroup, Command};
use sunstar_backup_driver as backup;
use sunstar_cli::{
    bool_flag, command_with_subcommands, duration_flag, number_flag, output_flag, required_arg,
    value_flag,
};
use sunstar_remote::master::{admin_addr_flag, admin_command};

use super::force::force_flag;
use super::watch::watch_flag;
use super::{backups, plan, query, usage};

/// The command line of `sunstar ctl`, with all its subcommands.
pub fn command() -> Command {
    command_with_subcommands("ctl", "Query and administer a running cluster")
        .after_help(CTL_HELP)
        .subcommands([
            status_command(),
            watchable_command("health", "Check the cluster's health and list any problems")
                .after_help(HEALTH_HELP),
            query::command(),
            watchable_command(
                "nodes",
                "List nodes: whether each is up or draining, and what it holds",
            )
            .arg(epoch_arg()),
            watchable_command("groups", "List groups with their members, slots and progress")
                .arg(epoch_arg()),
            watchable_command(
                "shards",
                "Show which group owns which slots, and which slots are moving",
            )
            .arg(epoch_arg()),
            watchable_command("epochs", "List changes to the shard map, newest last").arg(
                number_flag("last", "COUNT").default_value("20").help("Number of epochs to show"),
            ),
            usage::command(),
        ])
        .subcommands(plan::commands())
        .subcommands([
            join_command(),
            map_change_command("leave", "Move all slots of these groups to the other groups")
                .args([required_arg("groups", "GROUP,…", "Such as g5,g6"), dry_run_flag()]),
            admin_command(
                "forget",
                "Remove a group from the shard map once it has left and holds no slots",
            )
            .arg(required_arg("group", "GROUP", "A group, such as g5")),
            user_command(),
            Command::new("reload")
                .about(
                    "Have nodes read their log level, certificates and [security] settings again",
                )
                .args([admin_addr_flag("Admin addresses of the nodes to reload"), output_flag()]),
            move_command(),
            gather_slots_command(),
            map_change_command(
                "spread",
                "Give every group an even share of the slots, to use all cores",
            ),
            map_change_command("drain", "Move all replicas off a node, so that it can be stopped")
                .arg(node_arg()),
            admin_command("undrain", "Let a node hold replicas again").arg(node_arg()),
            admin_command(
                "decommission",
                "Drain a node, wait until it holds nothing, and remove it",
            )
            .args([node_arg(), timeout_arg(), force_flag()]),
            group_change_command(
                "move-leader",
                "Make one of its voters the leader of a group or lane",
            )
            .arg(group_node_arg()),
            group_commands(),
            member_command(),
            backup::add_backup_args(admin_command(
                "backup",
                "Back up one moment of the whole cluster while it serves",
            )),
            backups::command(),
            backup::add_restore_args(admin_command(
                "restore",
                "Load a backup into a cluster of any shape",
            )),
        ])
}

const CTL_HELP: &str = "\
Any running node accepts these commands. Given several addresses, ctl uses the first that answers.

Exit codes: 0 success, or nothing to do; 1 refused (with reason and remedy) or unhealthy;
2 invalid arguments; 3 no node answered, or the change did not finish in time.

With --output json, standard output is one JSON object; a refusal has reason, message and remedy.";

const HEALTH_HELP: &str = "\
Checks that every node in the shard map is up; that every group has a leader, its assigned members
and no lagging replica; and that every slot is in its assigned group. For each node in --admin-addr
it also checks that the node is ready and does not suspect data loss, so list all nodes.

Exit codes: 0 healthy; 1 unhealthy, with the reasons; 3 health could not be determined.";

fn status_command() -> Command {
    let hash_help = "Show each replica's state hash; hashes must match at the same applied index";
    Command::new("status")
        .about("Show all nodes and groups; exit with 0 if every queried node is ready")
        .arg(admin_addr_flag(
            "Admin addresses of the nodes to query; the replicas of each are listed",
        ))
        .args([bool_flag("hash", hash_help), watch_flag(), output_flag()])
}

fn user_command() -> Command {
    let name = required_arg("name", "NAME", "The user");
    let help = "Rules of ACL SETUSER, such as on '~app:*' +@read; they come after all options";
    let rules =
        Arg::new("rules").value_name("RULE").num_args(0..).allow_hyphen_values(true).help(help);
    let help = "After the rules, give the user the password in this file";
    let password = value_flag("new-password-file", "FILE", help);
    command_with_subcommands("user", "List and change the cluster's users")
        .subcommand(admin_command("list", "List the users and their rules"))
        .subcommand(
            admin_command("set", "Create or change a user").args([&name, &rules, &password]),
        )
        .subcommand(admin_command("delete", "Delete a user and close its connections").arg(name))
}

fn count_flag(name: &'static str, help: &'static str) -> Arg {
    let positive = clap::value_parser!(u64).range(1..);
    number_flag(name, "COUNT").value_parser(positive).default_value("1").help(help)
}

fn epoch_arg() -> Arg {
    number_flag("epoch", "NUMBER").help("Show this epoch of the shard map; default: the latest")
}

fn watchable_command(name: &'static str, about: &'static str) -> Command {
    admin_command(name, about).arg(watch_flag())
}

fn map_change_command(name: &'static str, about: &'static str) -> Command {
    let wait = bool_flag("wait", "Wait until all slots and replicas have moved, and show progress");
    admin_command(name, about).args([wait, timeout_arg(), force_flag()])
}

fn timeout_arg() -> Arg {
    duration_flag("timeout").default_value("600").help("Maximum time to wait")
}

fn node_arg() -> Arg {
    required_arg("node", "NODE", "The node, such as n2")
}

fn gather_slots_command() -> Command {
    let auto = bool_flag("auto", "Let the cluster spread them again when that pays");
    map_change_command("gather", "Move all slots into one group, or into few if none has room")
        .arg(auto)
}

fn join_command() -> Command {
    let help = "A group that has left, or the next new one, such as g4; default: a new one";
    let group = Arg::new("group").value_name("GROUP").help(help);
    let help = "The nodes that hold the group, such as n1,n2,n3; default: the cluster chooses";
    let members = value_flag("members", "NODE,…", help);
    let groups =
        count_flag("groups", "Number of groups to add").conflicts_with_all(["group", "members"]);
    let help = "Leaders per new group, each on a different node; clients can write to any of them";
    map_change_command("join", "Add groups, or take back one that has left, and even out the slots")
        .args([group, members, groups, count_flag("lanes", help), dry_run_flag()])
        .after_help(JOIN_HELP)
}

const JOIN_HELP: &str = "\
Examples:
  sunstar ctl join --dry-run
  sunstar ctl join g4 --members n2,n3,n4 --wait

All groups get an even share of the slots, also idle ones, so a join spreads gathered keys.
With GROUP the command is safe to repeat. Without it, each run adds groups.";

fn dry_run_flag() -> Arg {
    bool_flag("dry-run", "Show how much would move and the resulting map, and change nothing")
}

fn move_command() -> Command {
    let slots =
        Arg::new("slots").value_name("SLOTS").help("Slots and slot ranges, such as 0-99,200");
    let help = "Move the upper half of this group's slots instead of SLOTS";
    let half = value_flag("half-of", "GROUP", help);
    let to = value_flag("to", "GROUP", "The destination group").required(true);
    let which = ArgGroup::new("which").args(["slots", "half-of"]).required(true);
    let command = map_change_command("move", "Move slots to a group");
    command.args([slots, half, to, dry_run_flag()]).group(which).after_help(MOVE_HELP)
}

const MOVE_HELP: &str = "\
Examples:
  sunstar ctl move 0-99,200 --to g3
  sunstar ctl move --half-of g1 --to g3 --wait

A slot stays available while it moves, except for a short pause at the final handover. A later
`join` or `leave` rebalances the slots.";

fn member_command() -> Command {
    let incarnation =
        value_flag("incarnation", "HEX", "The incarnation to admit, if several try to connect");
    let replace = Command::new("replace")
        .about("Readmit a node that lost its data directory")
        .after_help(REPLACE_HELP)
        .args([node_arg(), incarnation])
        .arg(admin_addr_flag("Admin addresses of other nodes; the first that answers is used"))
        .args(wait_flags())
        .arg(output_flag());
    command_with_subcommands("member", "Manage a node's membership in all its groups")
        .subcommand(replace)
}

const REPLACE_HELP: &str = "\
A node that restarts with a new data directory is a new incarnation: it has forgotten its votes and
the writes it acknowledged, so the other nodes refuse it (`sunstar ctl status` shows this). This
command removes the old incarnation from all its groups, admits the new one, and waits until it has
caught up and regained its roles. Each group needs a majority without the node. If the command is
interrupted, run it again through any node to continue.

Exit code 0: done, or nothing to do.";

fn group_node_arg() -> Arg {
    required_arg("node", "NODE", "A node, such as n4")
}

fn group_commands() -> Command {
    let nodes = required_arg("nodes", "NODE,…", "Nodes, such as n4,n5,n6");
    let learner =
        bool_flag("learner", "Add it as a learner, which receives the log but does not vote");
    let about_members = "Show the leader, voters and learners, with their replication progress";
    let about_set = "Make these nodes the voters, in one change, once they have caught up";
    command_with_subcommands("group", "Show or change the members of a group, through any node")
        .after_help(GROUP_HELP)
        .subcommands([
            group_subcommand("members", about_members),
            group_change_command("add", "Add a node; it becomes a voter once it has caught up")
                .args([group_node_arg(), learner, force_flag()]),
            group_change_command("remove", "Remove a node from the group").arg(group_node_arg()),
            group_change_command("promote", "Make a learner a voter once it has caught up")
                .arg(group_node_arg()),
            group_change_command("set", about_set).args([nodes, force_flag()]),
            group_change_command("transfer", "Transfer leadership to a voter")
                .arg(group_node_arg()),
        ])
}

const GROUP_HELP: &str = "\
Replace three nodes with three others:
  sunstar ctl group set g1 n4,n5,n6

The group stays available. New nodes start as learners, and become voters once they and a majority
of the new voter set have caught up. Until then, setting the current voters cancels the change.

The shard map records the voters and leaders chosen here. Adding or removing nodes or groups later
rebalances replicas and leaders, including these.

Exit code 0: done, or nothing to do.";

fn group_subcommand(name: &'static str, about: &'static str) -> Command {
    Command::new(name)
        .about(about)
        .arg(required_arg("group", "GROUP", "A group, such as g1"))
        .arg(admin_addr_flag("Admin addresses; the first that answers is used"))
        .arg(output_flag())
}

fn group_change_command(name: &'static str, about: &'static str) -> Command {
    group_subcommand(name, about).args(wait_flags())
}

/// Returns the `--no-wait` and `--timeout` flags.
fn wait_flags() -> [Arg; 2] {
    [
        bool_flag("no-wait", "Return as soon as the change has started"),
        duration_flag("timeout").default_value("60").help("Maximum time to wait"),
    ]
}
