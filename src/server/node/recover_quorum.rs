//! `sunstar recover-quorum`: the last resort after a majority of a group is lost for good.

use std::path::Path;
use std::process::ExitCode;

use clap::{ArgMatches, Command, value_parser};
use sunstar_cli::failure::Failure;
use sunstar_cli::{bool_flag, outln, value_flag};

use super::logging;
use crate::base::{GroupId, NodeId};
use crate::io::{OfflineNode, SurvivingReplica, VoterOverride};
use crate::placement::{META, ShardMap, slots_text};
use crate::server::config::machine::MachineResources;
use crate::server::config::{Config, sources};

pub(crate) fn command() -> Command {
    let help = "Group numbers, or `all` for every group with a replica on this node";
    let groups = value_flag(GROUP_FLAG, "GROUP,…", help).required(true);
    let help = "The new voters: surviving nodes, including this one";
    let voters =
        value_flag(VOTERS_FLAG, "NODE,…", help).value_parser(value_parser!(NodeId)).required(true);
    let help = "Groups of which no replica is left on any node; their slots begin empty";
    let abandon = value_flag(ABANDON_FLAG, "GROUP,…", help).value_parser(value_parser!(GroupId));
    Command::new("recover-quorum")
        .about("Last resort: rewrite the voters of a group that has lost its majority for good")
        .long_about(
            "Last resort: rewrite the voters of a group that has lost its majority for good. \
             Run it on a stopped node, with the settings that node starts with. Without \
             --i-understand-that-data-may-be-lost it only shows what the node holds.\n\n\
             Acknowledged writes that this node never received are lost. Writes that it did \
             receive take effect, even if they were never acknowledged. Never restart the lost \
             members with their data: two clusters would run under one name. If several members \
             survive, stop them all and use the one whose last entry has the highest term, then \
             the highest index.",
        )
        .args(sources::setting_flags())
        .args([groups, voters, abandon].map(|flag| flag.value_delimiter(',')))
        .arg(bool_flag(CONFIRM_FLAG, "Make the change; without this flag it is a dry run"))
}

const GROUP_FLAG: &str = "group";
const VOTERS_FLAG: &str = "voters";
/// The flag that lists the groups with no surviving replica.
const ABANDON_FLAG: &str = "abandon";
/// The flag that confirms the change. Without it, the command is a dry run.
const CONFIRM_FLAG: &str = "i-understand-that-data-may-be-lost";

/// Shows the state of this node's replicas and, if confirmed, makes `--voters` the only members of each group.
pub(crate) fn run(file: Option<&Path>, matches: &ArgMatches) -> Result<ExitCode, Failure> {
    let layers = sources::collect_layers(file, matches)?;
    let config = &Config::from_layers(&layers, &MachineResources::detect())?;
    _ = logging::init(&config.settings, std::io::stderr);
    let voters = matches.get_many::<NodeId>(VOTERS_FLAG).expect("required");
    let voters: Vec<NodeId> = voters.copied().collect();
    let node = OfflineNode::open(config.node_config()?).map_err(Failure::general)?;
    let local = node.surviving_replicas().map_err(Failure::general)?;
    let voter_override =
        VoterOverride::new(&voters, &parse_groups_to_abandon(matches, &local)?, &local);
    let survivors = replicas_of_selected_groups(matches, local)?;
    for survivor in &survivors {
        outln!("found {}", describe_replica(survivor));
    }
    print_consequences(&survivors, node.shard_map());
    if !matches.get_flag(CONFIRM_FLAG) {
        return Err(Failure::usage(format!(
            "nothing was changed. This makes {} the only voters of the groups above. What the other \
             members had acknowledged and this node never received is lost, and if any of them ever \
             starts again with its data, two clusters go on under one name. Where several survive, \
             run it on the one whose last entry is of the highest term, then the highest index. If \
             that is what you want, repeat the command with --{CONFIRM_FLAG}",
            format_nodes(&voters)
        )));
    }
    for SurvivingReplica { group, .. } in survivors {
        let forced = node.force_voters(group, &voter_override).map_err(Failure::general)?;
        tracing::warn!(
            %group,
            voters = format_nodes(&voters),
            term = %forced.term,
            index = %forced.last_index,
            "the members of a group were rewritten by force: what only the others had is lost"
        );
        outln!("now {}", describe_replica(&forced));
    }
    outln!(
        "Start this node again. The members that were left out must never return with their data: \
         remove it, start them without, let each in with `sunstar ctl member replace`, and add it to \
         its groups with `sunstar ctl group add`."
    );
    Ok(ExitCode::SUCCESS)
}

/// Prints which slots may have lost data, as far as this node knows, and what will happen to them.
fn print_consequences(survivors: &[SurvivingReplica], map: &ShardMap) {
    let groups = || survivors.iter().filter(|it| it.group.lane() == 0);
    for SurvivingReplica { group, slots, .. } in groups().filter(|it| it.group != META) {
        let mut slots = slots.clone();
        map.owned_slots(*group).iter().for_each(|slot| slots.insert(slot));
        let slots = slots_text(slots.iter().map(|slot| (slot.number(), slot.number())));
        outln!("{group}: slots that may have lost data: {slots}");
    }
    if groups().next().is_some() {
        outln!(
            "Slots that moved without this node's knowledge may have lost data too. Recovered groups \
             serve again once g0 and every other group have a leader, and each slot has been given one \
             owner. `sunstar ctl epochs` then lists all slots that may have lost data."
        );
    }
}

fn parse_groups_to_abandon(
    matches: &ArgMatches,
    local: &[SurvivingReplica],
) -> Result<Vec<GroupId>, Failure> {
    let groups: Vec<GroupId> =
        matches.get_many(ABANDON_FLAG).into_iter().flatten().copied().collect();
    for &group in &groups {
        if group == META || group.lane() > 0 {
            return Err(Failure::usage(format!(
                "--{ABANDON_FLAG} {group}: only a group that owns slots can be abandoned"
            )));
        }
        if local.iter().any(|survivor| survivor.group == group) {
            return Err(Failure::usage(format!(
                "--{ABANDON_FLAG} {group}: this node has a replica of it; recover it with --{GROUP_FLAG}"
            )));
        }
    }
    Ok(groups)
}

/// Returns the replicas of the groups in `--group`, including all lanes (Raft logs) of a multi-leader group.
fn replicas_of_selected_groups(
    matches: &ArgMatches,
    survivors: Vec<SurvivingReplica>,
) -> Result<Vec<SurvivingReplica>, Failure> {
    let named: Vec<&String> = matches.get_many(GROUP_FLAG).expect("required").collect();
    if named == ["all"] {
        return Ok(survivors);
    }
    let find = |text: &&String| {
        let group = text.parse::<GroupId>().ok();
        let found = survivors.iter().find(|survivor| Some(survivor.group) == group);
        found.map(|survivor| survivor.group.base()).ok_or_else(|| {
            let local: Vec<String> = survivors.iter().map(|it| it.group.to_string()).collect();
            let local = local.join(", ");
            Failure::usage(format!("--{GROUP_FLAG} {text}: this node has replicas of {local}"))
        })
    };
    let groups: Vec<GroupId> = named.iter().map(find).collect::<Result<_, _>>()?;
    Ok(survivors.into_iter().filter(|survivor| groups.contains(&survivor.group.base())).collect())
}

fn describe_replica(survivor: &SurvivingReplica) -> String {
    let SurvivingReplica { group, term, last_index, last_term, configuration, .. } = survivor;
    let mut text = format!(
        "{group}: term {term}, last entry {last_index} of term {last_term}, voters {}",
        format_nodes(&configuration.voters)
    );
    let others = [
        ("outgoing voters", &configuration.outgoing),
        ("learners", &configuration.learners),
        ("voters to be", &configuration.voters_next),
    ];
    for (label, nodes) in others.into_iter().filter(|(_, nodes)| !nodes.is_empty()) {
        text = format!("{text}, {label} {}", format_nodes(nodes));
    }
    text
}

fn format_nodes(nodes: &[NodeId]) -> String {
    let names: Vec<String> = nodes.iter().map(NodeId::to_string).collect();
    names.join(", ")
}
