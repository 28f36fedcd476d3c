//! `sunstar ctl nodes|groups|shards|epochs`: prints the shard master's view of the cluster.

use std::process::ExitCode;

use chrono::{DateTime, SecondsFormat};
use clap::ArgMatches;
use sunstar_admin::{
    GroupPlacement, GroupProgress, MapHistoryEntry, NodePlacement, PlacementOperation,
    PlacementView,
};
use sunstar_base::{GroupId, NodeId, slot_runs};
use sunstar_cli::table::render;
use sunstar_cli::wants_json;
use sunstar_placement::{FIRST_EPOCH, Policy};
use sunstar_remote::admin_request::AdminError;
use sunstar_remote::master::MasterClient;

use super::watch::print_answer;

/// The most slot ranges in a group's row. `ctl shards` lists all.
const RUNS_SHOWN_MAX: usize = 8;

/// Runs `sunstar ctl nodes|groups|shards`. Exits with 0 if the query succeeds.
pub(crate) fn print_view(name: &str, matches: &ArgMatches) -> ExitCode {
    let (master, as_json) = (MasterClient::from_args(matches), wants_json(matches));
    print_answer(matches, || {
        let map = EpochView::fetch(&master, matches.get_one("epoch").copied())?;
        let liveness = || {
            if map.is_past() {
                Vec::new()
            } else {
                master.fetch_node_liveness().unwrap_or_default()
            }
        };
        Ok(match (name, as_json) {
            ("nodes", true) => nodes_json(&map.view, &liveness()),
            (_, true) => render_json(&map.view),
            ("nodes", false) => nodes_table(&map.view, &liveness()),
            ("groups", false) => groups_table(&map.view),
            ("shards", false) => shards_table(&map),
            _ => unreachable!("every command is matched above"),
        })
    })
}

/// Runs `sunstar ctl epochs`. Exits with 0 if the query succeeds.
pub(crate) fn print_epochs(matches: &ArgMatches) -> ExitCode {
    let master = MasterClient::from_args(matches);
    let &last = matches.get_one::<u64>("last").expect("it has a default");
    let last = usize::try_from(last).unwrap_or(usize::MAX);
    print_answer(matches, || {
        let view = master.request(&PlacementOperation::History { last })?;
        Ok(if wants_json(matches) { render_json(&view) } else { epochs_table(&view, last) })
    })
}

/// The shard map of one epoch. Only the newest has the groups' progress.
pub(super) struct EpochView {
    pub(super) view: PlacementView,
    pub(super) newest: u64,
}

impl EpochView {
    /// Fetches the map of `epoch`, or the newest.
    pub(super) fn fetch(master: &MasterClient, epoch: Option<u64>) -> Result<Self, AdminError> {
        let view = master.request(&PlacementOperation::Query { epoch })?;
        let newest = if epoch.is_some() { master.placement()?.epoch } else { view.epoch };
        Ok(Self { view, newest })
    }

    pub(super) const fn is_past(&self) -> bool {
        self.view.epoch < self.newest
    }

    pub(super) fn heading(&self) -> String {
        let state = if self.is_past() {
            "a past map".to_owned()
        } else {
            PendingMoves::from_view(&self.view).describe()
        };
        format!("epoch {}: {state}", self.view.epoch)
    }
}

pub(super) fn render_json(view: &PlacementView) -> String {
    let text = serde_json::to_string(view).expect("a view is plain data");
    format!("{text}\n")
}

/// Serializes `view`, adding each node's zone and whether the queried node sees it as up.
fn nodes_json(view: &PlacementView, liveness: &[(u64, bool)]) -> String {
    let mut all = serde_json::to_value(view).expect("a view is plain data");
    for node in all["nodes"].as_array_mut().into_iter().flatten() {
        let zones = view.outlook.as_ref().map(|it| &it.policy.zones);
        if let Some(zone) = node["node"].as_u64().and_then(|id| zones?.get(&NodeId(id))) {
            node["zone"] = zone.clone().into();
        }
        node["up"] = node["node"].as_u64().and_then(|id| is_up(id, liveness)).into();
    }
    format!("{all}\n")
}

fn is_up(node: u64, liveness: &[(u64, bool)]) -> Option<bool> {
    liveness.iter().find(|(id, _)| *id == node).map(|(_, up)| *up)
}

pub(super) fn header_row(texts: &[&str]) -> Vec<String> {
    texts.iter().map(|&text| text.to_owned()).collect()
}

fn nodes_table(view: &PlacementView, liveness: &[(u64, bool)]) -> String {
    let headings = ["NODE", "UP", "STATE", "REPLICAS", "TO LEAD", "CLIENT ADDRESS", "PEER ADDRESS"];
    let mut rows = vec![header_row(&headings)];
    let policy = view.outlook.as_ref().map_or_default(|it| it.policy.clone());
    for NodePlacement { node, client_address, peer_address, draining } in &view.nodes {
        let hosted = all_groups(view).filter(|group| group.members.contains(node));
        let to_lead = all_groups(view).filter(|group| preferred_leaders(group).contains(node));
        rows.push(vec![
            node.to_string(),
            is_up(node.0, liveness).map_or("-", |up| if up { "yes" } else { "no" }).to_owned(),
            node_state(*node, *draining, &policy).to_owned(),
            hosted.count().to_string(),
            to_lead.count().to_string(),
            client_address.clone(),
            peer_address.clone(),
        ]);
    }
    if !policy.zones.is_empty() {
        let zones =
            view.nodes.iter().map(|it| policy.zones.get(&it.node).map_or("-", String::as_str));
        for (row, zone) in rows.iter_mut().zip(["ZONE"].into_iter().chain(zones)) {
            row.push(zone.to_owned());
        }
    }
    format!("epoch {}\n\n{}", view.epoch, render(&rows))
}

fn node_state(node: NodeId, is_draining: bool, policy: &Policy) -> &'static str {
    match (is_draining, policy.lost.contains(&node), policy.away.contains(&node)) {
        (true, ..) => "draining",
        (_, true, _) => "replaced",
        (.., true) => "away",
        _ => "serving",
    }
}

pub(super) fn groups_table(view: &PlacementView) -> String {
    let headings =
        ["GROUP", "STATE", "SLOTS", "MEMBERS", "TO LEAD", "EPOCH", "ARRIVING", "LEAVING"];
    let mut rows = vec![header_row(&headings)];
    for group in all_groups(view) {
        let count_cell = |count: fn(&GroupProgress) -> u64| {
            group.progress.as_ref().map_or("-".to_owned(), |progress| count(progress).to_string())
        };
        rows.push(vec![
            group.group.to_string(),
            group_state(view, group).to_owned(),
            group.slot_count.to_string(),
            format_nodes(&group.members),
            format_nodes(&preferred_leaders(group)),
            count_cell(|progress| progress.epoch),
            count_cell(|progress| progress.arriving.into()),
            count_cell(|progress| progress.leaving.into()),
        ]);
    }
    format!("epoch {}\n\n{}", view.epoch, render(&rows))
}

/// Renders what the map assigns to each group.
pub(super) fn map_table(view: &PlacementView) -> String {
    let mut rows = vec![header_row(&["GROUP", "STATE", "MEMBERS", "TO LEAD", "COUNT", "SLOTS"])];
    for group in all_groups(view) {
        let slots = match group.slots.split_at(group.slots.len().min(RUNS_SHOWN_MAX)) {
            ([], _) => "-".to_owned(),
            (all, []) => slot_runs::format(all),
            (first, rest) => {
                format!("{} and {} more", slot_runs::format(first), slot_runs::count(rest))
            }
        };
        rows.push(vec![
            group.group.to_string(),
            group_state(view, group).to_owned(),
            format_nodes(&group.members),
            format_nodes(&preferred_leaders(group)),
            group.slot_count.to_string(),
            slots,
        ]);
    }
    render(&rows)
}

fn group_state(view: &PlacementView, group: &GroupPlacement) -> &'static str {
    match group {
        _ if group.group == view.meta.group => "shard master",
        GroupPlacement { stranded: true, .. } => "stranded",
        GroupPlacement { leaving: false, .. } => "serving",
        GroupPlacement { left: true, .. } => "left",
        _ => "leaving",
    }
}

fn shards_table(map: &EpochView) -> String {
    let mut runs: Vec<(slot_runs::Run, &GroupPlacement)> = Vec::new();
    for group in &map.view.groups {
        runs.extend(group.slots.iter().map(|&run| (run, group)));
    }
    runs.sort_unstable_by_key(|(run, _)| *run);
    let mut rows = vec![header_row(&["SLOTS", "COUNT", "GROUP", "MEMBERS"])];
    for (run, group) in runs {
        let (slots, count) = (slot_runs::format(&[run]), slot_runs::count(&[run]).to_string());
        rows.push(vec![slots, count, group.group.to_string(), format_nodes(&group.members)]);
    }
    format!("{}\n\n{}", map.heading(), render(&rows))
}

/// Renders a table of the `last` most recent shard map changes (epochs) that are still recorded.
fn epochs_table(PlacementView { epoch, history, .. }: &PlacementView, last: usize) -> String {
    let mut rows = vec![header_row(&["EPOCH", "BEGAN", "WHAT", "BY"])];
    // The history lists only shard map changes, so the initial map has no entry and no recorded time.
    let before = history.first().map_or(*epoch, |oldest| oldest.epoch.saturating_sub(1));
    if before == FIRST_EPOCH && history.len() < last {
        rows.push(header_row(&[&FIRST_EPOCH.to_string(), "-", "the first start", "-"]));
    }
    for MapHistoryEntry { epoch, at_ms, what, by } in history {
        let by = by.as_deref().unwrap_or("-").to_owned();
        rows.push(vec![epoch.to_string(), format_utc(*at_ms), what.clone(), by]);
    }
    render(&rows)
}

/// The work that remains until all groups match the newest shard map.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct PendingMoves {
    /// The number of slots that their destination groups have yet to receive.
    pub(super) slots_to_receive: u64,
    /// The number of slots that their source groups have yet to release.
    pub(super) slots_to_release: u64,
    /// The number of groups that have not yet adopted the newest shard map.
    pub(super) lagging_groups: usize,
    /// The number of groups whose members differ from those in the shard map.
    pub(super) groups_to_reconfigure: usize,
    /// The number of groups whose leader has not reported its progress.
    pub(super) unreported_group_count: usize,
}

impl PendingMoves {
    pub(super) fn from_view(view: &PlacementView) -> Self {
        let mut moves = Self::default();
        for group in view.groups.iter().filter(|it| !it.stranded) {
            let Some(progress) = &group.progress else {
                moves.unreported_group_count += 1;
                continue;
            };
            moves.slots_to_receive += u64::from(progress.arriving);
            moves.slots_to_release += u64::from(progress.leaving);
            moves.lagging_groups += usize::from(progress.epoch < view.epoch);
            moves.groups_to_reconfigure +=
                usize::from(progress.members_epoch < group.members_epoch);
        }
        moves
    }

    /// Returns whether all groups report that their slots and replicas match the shard map.
    pub(super) fn is_done(self) -> bool {
        self == Self::default()
    }

    pub(super) fn describe(self) -> String {
        let old_groups =
            if self.slots_to_release == 1 { "its old group" } else { "their old groups" };
        let unreleased = format!("still to be released by {old_groups}");
        let counts = [
            (self.slots_to_receive, "slot", "moving"),
            (self.slots_to_release, "slot", unreleased.as_str()),
            (self.lagging_groups as u64, "group", "on an older shard map"),
            (self.groups_to_reconfigure as u64, "group", "moving to other nodes"),
            (self.unreported_group_count as u64, "group", "without a progress report"),
        ];
        let describe = |(count, noun, state): (u64, &str, &str)| {
            format!("{count} {noun}{} {state}", if count == 1 { "" } else { "s" })
        };
        let parts: Vec<_> = counts.into_iter().filter(|it| it.0 > 0).map(describe).collect();
        if parts.is_empty() { "no data is moving".to_owned() } else { parts.join(", ") }
    }
}

/// Iterates over all groups, starting with the shard master's.
pub(super) fn all_groups(view: &PlacementView) -> impl Iterator<Item = &GroupPlacement> {
    std::iter::once(&view.meta).chain(&view.groups)
}

pub(super) fn lane_ids(placed: &GroupPlacement) -> impl Iterator<Item = GroupId> + use<> {
    let (group, others) = (placed.group, placed.other_leaders.len());
    (0..GroupId::LANES_MAX).map(move |lane| group.with_lane(lane)).take(1 + others)
}

pub(super) fn preferred_leaders(group: &GroupPlacement) -> Vec<NodeId> {
    std::iter::once(group.preferred_leader).chain(group.other_leaders.iter().copied()).collect()
}

/// Formats node IDs as `n1,n2,n3`.
pub(super) fn format_nodes(nodes: &[NodeId]) -> String {
    let names: Vec<String> = nodes.iter().map(NodeId::to_string).collect();
    names.join(",")
}

/// Formats Unix milliseconds as `2026-11-23T20:15:00Z`.
pub(super) fn format_utc(ms: u64) -> String {
    let time = i64::try_from(ms).ok().and_then(DateTime::from_timestamp_millis);
    time.map_or_else(|| ms.to_string(), |it| it.to_rfc3339_opts(SecondsFormat::Secs, true))
}

#[cfg(test)]
pub(super) mod tests {
    use expect_test::expect;

    use super::*;

    /// Builds a placement in epoch 7 with two nodes (one draining) and three groups (one receiving 100 slots).
    pub(crate) fn sample_placement_view() -> PlacementView {
        let node = |id: u64| NodePlacement {
            node: NodeId(id),
            client_address: format!("host{id}:7400"),
            peer_address: format!("host{id}:7401"),
            draining: id == 2,
        };
        let group = |id: u32, members: &[u64], slots: &[slot_runs::Run]| GroupPlacement {
            group: GroupId(id),
            members: members.iter().copied().map(NodeId).collect(),
            preferred_leader: NodeId(members[0]),
            slot_count: slot_runs::count(slots) as usize,
            slots: slots.to_vec(),
            progress: Some(GroupProgress { epoch: 7, ..GroupProgress::default() }),
            ..GroupPlacement::default()
        };
        let mut view = PlacementView {
            epoch: 7,
            nodes: vec![node(1), node(2)],
            meta: GroupPlacement { progress: None, ..group(0, &[1, 2], &[]) },
            groups: vec![
                group(1, &[1, 2], &[(0, 8_191)]),
                group(2, &[1], &[(8_192, 16_383)]),
                group(3, &[2], &[]),
            ],
            history: vec![MapHistoryEntry {
                epoch: 7,
                at_ms: 1_700_000_000_123,
                what: "a".to_owned(),
                by: Some("ann@10.0.0.9:1".to_owned()),
            }],
            ..PlacementView::default()
        };
        view.groups[0].progress =
            Some(GroupProgress { epoch: 6, arriving: 100, ..GroupProgress::default() });
        (view.groups[2].leaving, view.groups[2].left) = (true, true);
        view
    }

    #[test]
    fn each_view_renders_its_table() {
        let view = sample_placement_view();
        expect![[r"
            epoch 7

            NODE  UP   STATE     REPLICAS  TO LEAD  CLIENT ADDRESS  PEER ADDRESS
            n1    yes  serving   3         3        host1:7400      host1:7401
            n2    -    draining  3         1        host2:7400      host2:7401
        "]]
        .assert_eq(&nodes_table(&view, &[(1, true)]));
        expect![[r"
            epoch 7

            GROUP  STATE         SLOTS  MEMBERS  TO LEAD  EPOCH  ARRIVING  LEAVING
            g0     shard master  0      n1,n2    n1       -      -         -
            g1     serving       8192   n1,n2    n1       6      100       0
            g2     serving       8192   n1       n1       7      0         0
            g3     left          0      n2       n2       7      0         0
        "]]
        .assert_eq(&groups_table(&view));
        expect![[r"
            epoch 7: 100 slots moving, 1 group on an older shard map

            SLOTS       COUNT  GROUP  MEMBERS
            0-8191      8192   g1     n1,n2
            8192-16383  8192   g2     n1
        "]]
        .assert_eq(&shards_table(&EpochView { view: view.clone(), newest: 7 }));
        expect![[r#"
            EPOCH  BEGAN                 WHAT  BY
            7      2023-11-14T22:13:20Z  a     ann@10.0.0.9:1
        "#]]
        .assert_eq(&epochs_table(&view, 20));
        let new = PlacementView { epoch: 1, ..PlacementView::default() };
        let listed = |view: &PlacementView, last| -> String {
            epochs_table(view, last).lines().skip(1).map(|row| &row[..1]).collect()
        };
        let history = vec![MapHistoryEntry { epoch: 2, ..MapHistoryEntry::default() }];
        let changed = PlacementView { epoch: 2, history, ..PlacementView::default() };
        assert_eq!([listed(&new, 20), listed(&changed, 2), listed(&changed, 1)], ["1", "12", "2"]);
        let json: serde_json::Value =
            serde_json::from_str(&nodes_json(&view, &[(1, true)])).expect("one object");
        assert_eq!((&json["nodes"][0]["up"], &json["nodes"][1]["up"]), (&true.into(), &().into()));
    }

    #[test]
    fn a_group_is_leaving_while_it_has_slots_and_a_past_map_says_so() {
        let mut view = sample_placement_view();
        view.groups[2].left = false;
        assert_eq!(group_state(&view, &view.groups[2]), "leaving");
        let past = EpochView { view, newest: 8 };
        assert_eq!(past.heading(), "epoch 7: a past map");
    }

    #[test]
    fn moves_are_done_once_all_groups_report_so() {
        let mut view = sample_placement_view();
        assert!(!PendingMoves::from_view(&view).is_done());
        view.groups[0].progress = view.groups[1].progress;
        assert!(PendingMoves::from_view(&view).is_done());
        view.groups[0].members_epoch = 7;
        assert_eq!(PendingMoves::from_view(&view).describe(), "1 group moving to other nodes");
        view.groups[0].progress = None;
        assert!(!PendingMoves::from_view(&view).is_done());
    }

    #[test]
    fn timestamps_format_as_utc_dates() {
        for (ms, text) in [
            (0, "1970-01-01T00:00:00Z"),
            (951_782_400_000, "2000-02-29T00:00:00Z"),
            (951_868_799_999, "2000-02-29T23:59:59Z"),
            (4_107_542_400_000, "2100-03-01T00:00:00Z"),
        ] {
            assert_eq!(format_utc(ms), text);
        }
    }
}
