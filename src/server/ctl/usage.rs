//! `sunstar ctl usage`: shows bytes and commands by group and slot, and the hottest and largest keys.

use std::cmp::Reverse;
use std::process::ExitCode;

use clap::{ArgMatches, Command};
use sunstar_base::slot_runs::{self, Run};
use sunstar_cli::table::render;
use sunstar_cli::{value_flag, wants_json};
use sunstar_metrics::{KeyspaceUsage, TopKey};
use sunstar_placement::format_mebibytes;
use sunstar_remote::master::{MasterClient, admin_command};

use super::views::header_row;
use super::watch::{print_answer, watch_flag};

/// The number of rows in the tables of hottest and largest slots.
const TOP_N: usize = 5;

const HELP: &str = "\
Commands are sampled, and averaged over about ten seconds. Large keys are looked for in the largest
slots. It takes the right to read every key, because it shows their names.";

pub(super) fn command() -> Command {
    let help = "List each of these slots that is in use, such as 0-99,200 or 0-16383";
    let slots = value_flag("slots", "SLOTS", help).value_parser(slot_runs::parse);
    let about = "Show bytes and commands by group and slot, and the hottest and largest keys";
    admin_command("usage", about).args([slots, watch_flag()]).after_help(HELP)
}

pub(super) fn run(matches: &ArgMatches) -> ExitCode {
    let (master, as_json) = (MasterClient::from_args(matches), wants_json(matches));
    let runs = matches.get_one::<Vec<Run>>("slots");
    print_answer(matches, || {
        let mut usage: KeyspaceUsage = master.get("/usage")?;
        for (group, runs) in usage.groups.iter_mut().zip(runs.iter().cycle()) {
            let is_listed = |slot| runs.iter().any(|&(first, last)| (first..=last).contains(&slot));
            group.slots.retain(|it| is_listed(it.0));
        }
        Ok(match runs {
            _ if as_json => format!("{}\n", serde_json::to_string(&usage).expect("plain data")),
            Some(_) => top_slots_table(&usage, "SLOT", |slot| Some(u64::from(!slot.0)), usize::MAX),
            None => render_summary(&usage),
        })
    })
}

fn render_summary(usage: &KeyspaceUsage) -> String {
    let groups = usage.groups.iter().filter(|it| !it.slots.is_empty()).map(|group| {
        let (bytes, commands) = group.totals();
        vec![group.group.to_string(), format_mebibytes(bytes), commands.to_string()]
    });
    let hot = |it: &TopKey| {
        vec![format_per_second(it.amount), it.slot.to_string(), format!("\"{}\"", it.key)]
    };
    let large = |it: &TopKey| {
        let database = it.database.unwrap_or(0).to_string();
        vec![it.amount.to_string(), it.slot.to_string(), database, format!("\"{}\"", it.key)]
    };
    let tables = [
        render_table(&["GROUP", "BYTES", "COMMANDS/S"], groups),
        top_slots_table(usage, "HOTTEST SLOTS", |slot| Some(slot.2).filter(|&it| it > 0), TOP_N),
        top_slots_table(usage, "LARGEST SLOTS", |slot| Some(slot.1).filter(|&it| it > 0), TOP_N),
        render_table(&["COMMANDS/S", "SLOT", "HOTTEST KEYS"], usage.hottest.iter().map(hot)),
        render_table(&["BYTES", "SLOT", "DB", "LARGEST KEYS"], usage.largest.iter().map(large)),
    ];
    let tables: Vec<_> = tables.into_iter().filter(|it| !it.is_empty()).collect();
    if tables.is_empty() {
        "no leader reports keys or commands\n".to_owned()
    } else {
        tables.join("\n")
    }
}

/// Renders a table of up to `count` slots, sorted by what the function `rank` returns, highest first.
fn top_slots_table(
    usage: &KeyspaceUsage,
    title: &str,
    rank: fn(&(u16, u64, u64)) -> Option<u64>,
    count: usize,
) -> String {
    let all = usage.groups.iter().flat_map(|it| it.slots.iter().map(move |slot| (it.group, slot)));
    let mut ranked: Vec<_> =
        all.filter_map(|(group, slot)| Some((Reverse(rank(slot)?), *slot, group))).collect();
    ranked.sort_unstable();
    let rows = ranked.into_iter().take(count).map(|(_, (slot, bytes, commands), group)| {
        vec![slot.to_string(), group.to_string(), bytes.to_string(), format_per_second(commands)]
    });
    render_table(&[title, "GROUP", "BYTES", "COMMANDS/S"], rows)
}

/// Renders a table, or an empty string if there are no rows.
fn render_table(headings: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let rows: Vec<_> = [header_row(headings)].into_iter().chain(rows).collect();
    if rows.len() > 1 { render(&rows) } else { String::new() }
}

fn format_per_second(per_minute: u64) -> String {
    format!("{}.{}", per_minute / 60, per_minute % 60 / 6)
}
