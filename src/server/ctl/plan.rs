//! `sunstar ctl plan|policy|away|back|pin|unpin`: shows and overrides automatic repair and balancing.

use std::process::ExitCode;

use clap::{ArgMatches, Command, value_parser};
use serde_json::json;
use sunstar_admin::{PlacementOperation, PlacementView};
use sunstar_base::{GroupId, NodeId, WallTime};
use sunstar_cli::failure::Failure;
use sunstar_cli::{bool_flag, required_arg, seconds, value_flag, wants_json};
use sunstar_metrics::SupervisionReport;
use sunstar_placement::{PlanStatus, ZoneLossImpact};
use sunstar_remote::admin_request::AdminError;
use sunstar_remote::master::{MasterClient, admin_command};

use super::force::{force_flag, is_forced};
use super::views::all_groups;
use super::watch::{print_answer, watch_flag};

const PLAN_HELP: &str = "\
The cluster takes one step at a time: it repairs, spreads replicas over zones, and evens out bytes and
then load. `sunstar ctl epochs` lists the steps that it has taken.";

const POLICY_HELP: &str = "\
Without flags it shows the policy. A change holds for the whole cluster and survives restarts.

Examples:
  sunstar ctl policy --replicas 5
  sunstar ctl policy --replace-after 10m --balance on";

pub(super) fn commands() -> [Command; 6] {
    let node = required_arg("node", "NODE", "The node, such as n2");
    let groups = required_arg("groups", "GROUP,…", "Such as g1,g4").value_delimiter(',');
    let pause = bool_flag("pause", "Have it take no further step; those under way finish");
    let resume = bool_flag("resume", "Let it go on");
    let replicas = value_flag("replicas", "COUNT", "Replicas of each group: 1, 3, 5 or 7")
        .value_parser(value_parser!(u8));
    let help = "Rebuild a node's replicas once it is down for so long, or never";
    let replace_after = value_flag("replace-after", "DURATION", help).value_parser(seconds::parse);
    let balance = value_flag("balance", "on|off", "Even out the nodes' bytes and load")
        .value_parser(clap::builder::BoolishValueParser::new());
    let leader_zone = value_flag("leader-zone", "ZONE", "Have leaders in this zone, or in any");
    let about_policy =
        "Show or change the number of replicas, repair, balancing and the leaders' zone";
    let about_unpin = "Let the cluster change these groups again, also those placed by hand";
    [
        admin_command("plan", "Show what the cluster does next by itself, and why")
            .args([pause.conflicts_with("resume"), resume, watch_flag()])
            .after_help(PLAN_HELP),
        admin_command("policy", about_policy)
            .args([replicas, replace_after, balance, leader_zone, force_flag()])
            .after_help(POLICY_HELP),
        admin_command("away", "Mark a node as under maintenance, so that it is not replaced")
            .arg(&node),
        admin_command("back", "End a node's maintenance").arg(node),
        admin_command("pin", "Keep the cluster from changing these groups, even to repair them")
            .arg(&groups),
        admin_command("unpin", about_unpin).arg(groups),
    ]
}

pub(super) fn run(name: &str, matches: &ArgMatches) -> Result<ExitCode, Failure> {
    let (master, as_json) = (MasterClient::from_args(matches), wants_json(matches));
    let mut change = parse_change(name, matches)?;
    if let Some(PlacementOperation::Policy { leader_zone: Some(zone), .. }) = &change {
        check_zone_exists(zone, &master)?;
    }
    Ok(print_answer(matches, || {
        let view = change.take().map_or_else(
            || master.placement(),
            |it| master.ensure_change_applied(&it.override_safety_check_if(is_forced(matches))),
        );
        render_plan(&master, &view?, as_json)
    }))
}

fn parse_change(name: &str, matches: &ArgMatches) -> Result<Option<PlacementOperation>, Failure> {
    let texts = |id| matches.get_many::<String>(id).into_iter().flatten().map(|it| it.trim());
    let policy = |(replicas, replace_after_s, balance, leader_zone), paused| {
        PlacementOperation::Policy { replicas, replace_after_s, balance, paused, leader_zone }
    };
    let operation = match name {
        "away" | "back" => {
            let node =
                texts("node").collect::<String>().parse::<NodeId>().map_err(Failure::usage)?;
            PlacementOperation::Away { node, away: name == "away" }
        }
        "pin" | "unpin" => {
            let groups: Result<_, _> = texts("groups").map(str::parse::<GroupId>).collect();
            let groups = groups.map_err(Failure::usage)?;
            PlacementOperation::Pin { groups, pinned: name == "pin" }
        }
        "plan" => {
            let [pause, resume] = ["pause", "resume"].map(|it| matches.get_flag(it));
            policy(Default::default(), (pause || resume).then_some(pause))
        }
        _ => {
            let zone =
                texts("leader-zone").next().map(|it| if it == "any" { "" } else { it }.to_owned());
            let (replicas, after) =
                (matches.get_one("replicas").copied(), matches.get_one("replace-after").copied());
            policy((replicas, after, matches.get_one("balance").copied(), zone), None)
        }
    };
    Ok(Some(operation).filter(|it| *it != policy(Default::default(), None)))
}

/// Rejects a zone that no node is in, because a typo would otherwise silently have no effect.
fn check_zone_exists(zone: &str, master: &MasterClient) -> Result<(), Failure> {
    let outlook = master.placement()?.outlook;
    if zone.is_empty() || outlook.is_none_or(|it| it.policy.zones.values().any(|it| it == zone)) {
        return Ok(());
    }
    Err(Failure::general(format!(
        "no node is in a zone {zone:?}; `sunstar ctl nodes` lists the zones"
    )))
}

/// Computes the impact of losing each zone. For `liveness`, see [`MasterClient::fetch_node_liveness`].
pub(super) fn zone_risks(view: &PlacementView, liveness: &[(u64, bool)]) -> Vec<ZoneLossImpact> {
    let Some(outlook) = &view.outlook else { return Vec::new() };
    let down: Vec<_> = liveness.iter().filter(|it| !it.1).map(|it| NodeId(it.0)).collect();
    let groups: Vec<_> = all_groups(view)
        .map(|it| (it.group, &it.members[..], it.slot_count.try_into().unwrap_or(u16::MAX)))
        .collect();
    outlook.policy.zone_loss_impacts_on(&groups, &down)
}

fn render_plan(
    master: &MasterClient,
    view: &PlacementView,
    as_json: bool,
) -> Result<String, AdminError> {
    let outlook = AdminError::require_started(view.outlook.as_deref())?;
    let zones = zone_risks(view, &master.fetch_node_liveness()?);
    if as_json {
        let PlanStatus { policy, next, waits, .. } = outlook;
        let all = json!({ "epoch": view.epoch, "policy": policy, "next": next, "waits": waits, "zones": zones });
        return Ok(format!("{all}\n"));
    }
    let report = SupervisionReport::new(outlook, &zones, WallTime(0));
    let zones = report.zones.iter().map(|zone| format!("\n{zone}")).collect::<Vec<_>>().concat();
    Ok(format!("policy: {}{zones}\n{}\n", report.policy, report.plan.join("\n  ")))
}
