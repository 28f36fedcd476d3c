//! `sunstar ctl query`: the shard map of an epoch, or the group that it gives a key.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::process::ExitCode;

use clap::{Arg, ArgMatches, Command, value_parser};
use serde_json::json;
use sunstar_base::{Slot, slot_runs};
use sunstar_cli::failure::Failure;
use sunstar_cli::{bool_flag, decode_hex, number_flag, value_flag, wants_json};
use sunstar_remote::master::{MasterClient, admin_command};

use super::views::{EpochView, format_nodes, map_table, preferred_leaders, render_json};
use super::watch::{print_answer, watch_flag};

const HELP: &str = "\
Examples:
  sunstar ctl query
  sunstar ctl query 3
  sunstar ctl query --find 'cart:{ann}'

`sunstar ctl epochs` lists the epochs. The key need not exist.";

pub(super) fn command() -> Command {
    let epoch = Arg::new("number").value_name("EPOCH").value_parser(value_parser!(u64));
    // `--key` is taken: every command has it, for TLS.
    let key = value_flag("find", "KEY", "Show only this key's slot and group");
    admin_command("query", "Show the present shard map or a past one, or find a key's group")
        .after_help(HELP)
        .args([
            epoch.help("The epoch of the map; default: the newest"),
            number_flag("epoch", "NUMBER").conflicts_with("number").help("The same as EPOCH"),
            key.value_parser(value_parser!(OsString)).allow_negative_numbers(true),
            bool_flag("hex-key", "KEY is in hexadecimal, as one with a zero byte must be")
                .requires("find"),
            watch_flag(),
        ])
}

pub(super) fn run(matches: &ArgMatches) -> Result<ExitCode, Failure> {
    let (master, as_json) = (MasterClient::from_args(matches), wants_json(matches));
    let epoch = matches.get_one::<u64>("number").or(matches.get_one("epoch")).copied();
    let slot = match matches.get_one::<OsString>("find").map(|key| key.as_bytes()) {
        Some(digits) if matches.get_flag("hex-key") => {
            let cause = "--hex-key takes two hexadecimal digits for each byte, such as 6b00ff";
            Some(Slot::of_key(&decode_hex(digits).ok_or_else(|| Failure::usage(cause))?))
        }
        key => key.map(Slot::of_key),
    };
    Ok(print_answer(matches, || {
        let map = EpochView::fetch(&master, epoch)?;
        Ok(match slot {
            Some(slot) => describe_owner(&map, slot.number(), as_json),
            None if as_json => render_json(&map.view),
            None => format!("{}\n\n{}", map.heading(), map_table(&map.view)),
        })
    }))
}

fn describe_owner(map: &EpochView, slot: u16, as_json: bool) -> String {
    let has_slot = |&(first, last): &slot_runs::Run| (first..=last).contains(&slot);
    let owner = map.view.groups.iter().find(|it| it.slots.iter().any(has_slot));
    let owner = owner.expect("the shard master gives every slot to a group");
    let (epoch, group, leaders) = (map.view.epoch, owner.group, preferred_leaders(owner));
    // Groups report how many slots they await, and not which.
    let has_all = owner.progress.is_some_and(|at| at.epoch >= epoch && at.arriving == 0);
    let may_be_moving = !map.is_past() && !has_all;
    if as_json {
        let json = json!({
            "epoch": epoch, "slot": slot, "group": group, "members": owner.members,
            "preferred_leaders": leaders, "may_be_moving": may_be_moving,
        });
        return format!("{json}\n");
    }
    let verb = if map.is_past() { "belonged" } else { "belongs" };
    let (members, leaders) = (format_nodes(&owner.members), format_nodes(&leaders));
    let line = format!(
        "epoch {epoch}: slot {slot} {verb} to {group} on {members}, to be led by {leaders}\n"
    );
    if may_be_moving {
        format!(
            "{line}{group} has not confirmed all its slots, so this one may still be with its former owner\n"
        )
    } else {
        line
    }
}

#[cfg(test)]
mod tests {
    use super::super::views::tests::sample_placement_view;
    use super::*;

    #[test]
    fn a_slot_may_be_moving_only_while_its_present_owner_awaits_slots() {
        let describe = |newest, slot| {
            describe_owner(&EpochView { view: sample_placement_view(), newest }, slot, false)
        };
        assert!(describe(7, 8_191).contains("g1 has not confirmed all its slots"));
        assert_eq!(describe(7, 8_192), "epoch 7: slot 8192 belongs to g2 on n1, to be led by n1\n");
        assert_eq!(describe(8, 0), "epoch 7: slot 0 belonged to g1 on n1,n2, to be led by n1\n");
    }
}
