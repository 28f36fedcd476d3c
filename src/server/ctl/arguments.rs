//! The command line of `sunstar ctl`.

use clap::{Arg, ArgAction, ArgGroup, Command};
use sunstar_backup_driver as backup;
use sunstar_cli::{number, output, span};
use sunstar_remote::master::{addresses, governing};

use super::force::force;
use super::watching::watch;
use super::{backups, plan, usage};

/// The command line of `sunstar ctl`, with all its subcommands.
pub fn command() -> Command {
    Command::new("ctl")
        .about("Query and administer a running cluster")
        .after_help(CTL_HELP)
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(status())
        .subcommand(
            view("health", "Check the cluster's health and list any problems")
                .after_help(HEALTH_HELP),
        )
        .subcommand(
            view("nodes", "List nodes: whether each is up or draining, and what it holds").arg(epoch()),
        )
        .subcommand(
            view("groups", "List groups with their members, slots and progress").arg(epoch()),
        )
        .subcommand(
            view("shards", "Show which group owns which slots, and which slots are moving")
                .arg(epoch()),
        )
        .subcommand(
            view("epochs", "List changes to the shard map, newest last").arg(
                number("last", "COUNT").default_value("20").help("Number of epochs to show"),
            ),
        )
        .subcommand(usage::command())
        .subcommands(plan::commands())
        .subcommand(
            change("join", "Add groups and give them an even share of the slots")
                .arg(
                    number("groups", "COUNT")
                        .value_parser(clap::value_parser!(u64).range(1..))
                        .default_value("1")
                        .help("Number of groups to add"),
                )
                .arg(
                    number("lanes", "COUNT")
                        .value_parser(clap::value_parser!(u64).range(1..))
                        .default_value("1")
                        .help("Leaders per new group, each on a different node; clients can write to any of them"),
                ),
        )
        .subcommand(
            change("leave", "Move all slots of these groups to the other groups")
                .arg(Arg::new("groups").value_name("GROUP,…").required(true).help("Such as g5,g6")),
        )
        .subcommand(
            governing("forget", "Remove a group from the shard map once it has left and holds no slots").arg(
                Arg::new("group").value_name("GROUP").required(true).help("A group, such as g5"),
            ),
        )
        .subcommand(user())
        .subcommand(
            Command::new("reload")
                .about("Have nodes read their log level, certificates and [security] settings again")
                .args([addresses("Admin addresses of the nodes to reload"), output()]),
        )
        .subcommand(moves())
        .subcommand(gather())
        .subcommand(change("spread", "Give every group an even share of the slots, to use all cores"))
        .subcommand(
            change("drain", "Move all replicas off a node, so that it can be stopped").arg(node()),
        )
        .subcommand(governing("undrain", "Let a node hold replicas again").arg(node()))
        .subcommand(
            governing("decommission", "Drain a node, wait until it holds nothing, and remove it")
                .args([node(), timeout(), force()]),
        )
        .subcommand(
            group_change("move-leader", "Make one of its voters the leader of a group or lane")
                .arg(group_node()),
        )
        .subcommand(group())
        .subcommand(member())
        .subcommand(backup::backup_arguments(governing("backup", "Back up one moment of the whole cluster while it serves")))
        .subcommand(backups::command())
        .subcommand(backup::restore_arguments(governing("restore", "Load a backup into a cluster of any shape")))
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

fn status() -> Command {
    Command::new("status")
        .about("Show nodes, cores and groups; exit with 0 if every queried node is ready")
        .arg(addresses("Admin addresses of the nodes to query; all are queried"))
        .arg(
            Arg::new("hash").long("hash").action(ArgAction::SetTrue).help(
                "Show each replica's state hash; hashes must match at the same applied index",
            ),
        )
        .arg(watch())
        .arg(output())
}

fn user() -> Command {
    let name = Arg::new("name").value_name("NAME").required(true).help("The user");
    let rules = Arg::new("rules")
        .value_name("RULE")
        .num_args(0..)
        .allow_hyphen_values(true)
        .help("Rules of ACL SETUSER, such as on '~app:*' +@read; they come after all options");
    let password = Arg::new("new-password-file")
        .long("new-password-file")
        .value_name("FILE")
        .help("After the rules, give the user the password in this file");
    Command::new("user")
        .about("List and change the cluster's users")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(governing("list", "List the users and their rules"))
        .subcommand(governing("set", "Create or change a user").args([&name, &rules, &password]))
        .subcommand(governing("delete", "Delete a user and close its connections").arg(name))
}

fn epoch() -> Arg {
    number("epoch", "NUMBER").help("Show this epoch of the shard map; default: the latest")
}

fn view(name: &'static str, about: &'static str) -> Command {
    governing(name, about).arg(watch())
}

fn change(name: &'static str, about: &'static str) -> Command {
    let wait = Arg::new("wait")
        .long("wait")
        .action(ArgAction::SetTrue)
        .help("Wait until all slots and replicas have moved, and show progress");
    governing(name, about).args([wait, timeout(), force()])
}

fn timeout() -> Arg {
    span("timeout").default_value("600").help("Maximum time to wait")
}

fn node() -> Arg {
    Arg::new("node").value_name("NODE").required(true).help("The node, such as n2")
}

fn gather() -> Command {
    let auto = Arg::new("auto")
        .long("auto")
        .action(ArgAction::SetTrue)
        .help("Let the cluster spread them again when that pays");
    change("gather", "Move all slots into one group, or into few if none has room").arg(auto)
}

fn moves() -> Command {
    let slots =
        Arg::new("slots").value_name("SLOTS").help("Slots and slot ranges, such as 0-99,200");
    let half = Arg::new("half-of")
        .long("half-of")
        .value_name("GROUP")
        .help("Move the upper half of this group's slots instead of SLOTS");
    let to =
        Arg::new("to").long("to").value_name("GROUP").required(true).help("The destination group");
    let which = ArgGroup::new("which").args(["slots", "half-of"]).required(true);
    change("move", "Move slots to a group")
        .arg(slots)
        .arg(half)
        .arg(to)
        .group(which)
        .after_help(MOVE_HELP)
}

const MOVE_HELP: &str = "\
Examples:
  sunstar ctl move 0-99,200 --to g3
  sunstar ctl move --half-of g1 --to g3 --wait

A slot stays available while it moves, except for a short pause at the final handover. A later
`join` or `leave` rebalances the slots.";

fn member() -> Command {
    let replace = Command::new("replace")
        .about("Readmit a node that lost its data directory")
        .after_help(REPLACE_HELP)
        .arg(Arg::new("node").value_name("NODE").required(true).help("The node, such as n2"))
        .arg(
            Arg::new("incarnation")
                .long("incarnation")
                .value_name("HEX")
                .help("The incarnation to admit, if several try to connect"),
        )
        .arg(addresses("Admin addresses of other nodes; the first that answers is used"))
        .args(waiting())
        .arg(output());
    Command::new("member")
        .about("Manage a node's membership in all its groups")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(replace)
}

const REPLACE_HELP: &str = "\
A node that restarts with a new data directory is a new incarnation: it has forgotten its votes and
the writes it acknowledged, so the other nodes refuse it (`sunstar ctl status` shows this). This
command removes the old incarnation from all its groups, admits the new one, and waits until it has
caught up and regained its roles. Each group needs a majority without the node. If the command is
interrupted, run it again through any node to continue.

Exit code 0: done, or nothing to do.";

fn group_node() -> Arg {
    Arg::new("node").value_name("NODE").required(true).help("A node, such as n4")
}

fn group() -> Command {
    let nodes =
        Arg::new("nodes").value_name("NODE,…").required(true).help("Nodes, such as n4,n5,n6");
    let learner = Arg::new("learner")
        .long("learner")
        .action(ArgAction::SetTrue)
        .help("Add it as a learner, which receives the log but does not vote");
    Command::new("group")
        .about("Show or change the members of a group, through any node")
        .after_help(GROUP_HELP)
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(group_command(
            "members",
            "Show the leader, voters and learners, with their replication progress",
        ))
        .subcommand(
            group_change("add", "Add a node; it becomes a voter once it has caught up").args([
                group_node(),
                learner,
                force(),
            ]),
        )
        .subcommand(group_change("remove", "Remove a node from the group").arg(group_node()))
        .subcommand(
            group_change("promote", "Make a learner a voter once it has caught up")
                .arg(group_node()),
        )
        .subcommand(
            group_change(
                "set",
                "Make these nodes the voters, in one change, once they have caught up",
            )
            .args([nodes, force()]),
        )
        .subcommand(group_change("transfer", "Transfer leadership to a voter").arg(group_node()))
}

const GROUP_HELP: &str = "\
Replace three nodes with three others:
  sunstar ctl group set g1 n4,n5,n6

The group stays available. New nodes start as learners, and become voters once they and a majority
of the new voter set have caught up. Until then, setting the current voters cancels the change.

The shard map records the voters and leaders chosen here. Adding or removing nodes or groups later
rebalances replicas and leaders, including these.

Exit code 0: done, or nothing to do.";

fn group_command(name: &'static str, about: &'static str) -> Command {
    Command::new(name)
        .about(about)
        .arg(Arg::new("group").value_name("GROUP").required(true).help("A group, such as g1"))
        .arg(addresses("Admin addresses; the first that answers is used"))
        .arg(output())
}

fn group_change(name: &'static str, about: &'static str) -> Command {
    group_command(name, about).args(waiting())
}

/// Whether, and for how long, a change is waited for.
fn waiting() -> [Arg; 2] {
    [
        Arg::new("no-wait")
            .long("no-wait")
            .action(ArgAction::SetTrue)
            .help("Return as soon as the change has started"),
        span("timeout").default_value("60").help("Maximum time to wait"),
    ]
}
