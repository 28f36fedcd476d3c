//! What cluster version 9 added to the recording of `consumers.rs`: feeds whose histories were trimmed to make room for
//! keys, both before the last snapshot and after it.
//!
//! `expected` goes on with a line for each feed. `history` has what no backup holds: the revisions that are left.

use sunstar_testbed::Cluster;

use super::across::Contents;
use super::feeds::{digest, follow, info};
use super::nodes::{Client, bytes, integer};
use super::typed::{list, literal};
use super::{consumers, differences, latin1};

pub(super) const CONTENTS: Contents = Contents { dump, audit };

const HISTORY: &str = include_str!("../../releases/f2d885789/trimmed/history");

fn prefixes() -> impl Iterator<Item = String> {
    (0..6).map(|number| format!("{{history{number}}}/"))
}

fn dump(client: &mut Client) -> Vec<String> {
    let mut lines = (consumers::CONTENTS.dump)(client);
    for prefix in prefixes() {
        let [bytes_max] = info(client, &prefix, ["max-bytes"]);
        let keys = digest(&literal(&client.ask(&format!("FEED LIST {prefix}")).elements()[1]));
        lines.push(format!("feed {prefix}: {} bytes at most, keys {keys}", integer(&bytes_max)));
    }
    lines
}

fn audit(cluster: &Cluster) -> Option<String> {
    let (mut client, mut lines) = (Client::of(cluster), Vec::new());
    for prefix in prefixes() {
        let extent = info(&mut client, &prefix, ["revisions", "oldest-cursor", "cursor"]);
        lines.push(format!("history: {prefix} has {}", list(extent.iter().map(literal))));
        let found = follow(&mut client, &prefix, &latin1(bytes(&extent[1])))
            .map_or_else(|error| error, |all| digest(&list(all.iter().map(literal))));
        lines.push(format!("history: {prefix} reads as {found}"));
    }
    let expected: Vec<_> = HISTORY.lines().map(str::to_owned).collect();
    differences("history", &expected, &lines).pop().or_else(|| (consumers::CONTENTS.audit)(cluster))
}
