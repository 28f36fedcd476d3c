//! Checks that the node has the commands and options in the reference server's `COMMAND DOCS`.
//!
//! Libraries choose commands by the version that a node reports, so all of Redis 7.4 counts. Of Redis 8 and Valkey 9, only
//! commands on the types that Sunstar has do.

use std::collections::BTreeSet;

use crate::connection::words;
use crate::reference::Reference;
use crate::reply::{bulk, elements};
use crate::report::Report;
use crate::servers::{Result, Servers};

/// What is left out, and why: `command`, `command|subcommand` or `command:OPTION`. `docs/redis.md` tells users.
const LEFT_OUT: &[(&str, &str)] = &[
    ("failover psync replicaof slaveof", "Raft replicates, and elects leaders"),
    (
        "cluster|addslots cluster|addslotsrange cluster|bumpepoch cluster|delslots cluster|delslotsrange \
         cluster|failover cluster|flushslots cluster|forget cluster|meet cluster|replicate cluster|reset \
         cluster|saveconfig cluster|set-config-epoch cluster|setslot migrate restore-asking",
        "the shard master places and moves slots",
    ),
    ("module|load module|loadex module|unload", "there are no modules"),
    ("xadd:IDMP xadd:IDMPAUTO xcfgset xidmprecord", "`ONCE` adds an entry exactly once"),
    ("debug", "it exposes Redis' internals"),
    ("shutdown", "a signal stops a node"),
];

/// The groups of commands that count beside a newer server.
const TYPES: &str =
    "bitmap generic geo hash hyperloglog list scripting set sorted-set stream string";

pub(crate) fn compare(servers: &Servers, report: &mut Report) -> Result<()> {
    let question = [words("COMMAND DOCS")];
    let counts = |group: &str| {
        servers.reference == Reference::Redis7 || TYPES.split(' ').any(|it| it == group)
    };
    let ours = features(&servers.node()?.ask(&question)?[0], &|_| true);
    let theirs = features(&servers.redis()?.ask(&question)?[0], &counts);
    assert!(theirs.contains("set:NX"), "the reply to COMMAND DOCS is understood");
    for (feature, fault) in faults(&ours, &theirs) {
        report.add_difference(feature.to_owned(), format!("  {fault}"));
    }
    println!("{} commands and options looked for", theirs.len());
    Ok(())
}

fn faults<'a>(ours: &BTreeSet<String>, theirs: &'a BTreeSet<String>) -> Vec<(&'a str, String)> {
    let fault = |feature: &'a String| {
        let is_named = |name| name == feature || feature.split(':').next() == Some(name);
        let left_out = LEFT_OUT.iter().find(|(names, _)| names.split(' ').any(is_named));
        let text = match (ours.contains(feature), left_out) {
            (false, None) => "is neither served nor in `LEFT_OUT`".to_owned(),
            (true, Some((_, reason))) => format!("is served, yet in `LEFT_OUT` because {reason}"),
            _ => return None,
        };
        Some((feature.as_str(), text))
    };
    theirs.iter().filter_map(fault).collect()
}

/// The commands, subcommands and options in a reply to `COMMAND DOCS`, of each group that `counts`.
fn features(docs: &[u8], counts: &dyn Fn(&str) -> bool) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for &[name, command] in elements(docs).as_chunks().0 {
        if counts(text(field(command, "group"))) {
            let name = text(name);
            found.insert(name.to_owned());
            found.extend(options(command).iter().map(|option| format!("{name}:{option}")));
            found.extend(features(field(command, "subcommands"), counts));
        }
    }
    found
}

/// The words among a command's or a block's arguments. The node describes signs such as `~` as values.
fn options(parent: &[u8]) -> Vec<&str> {
    let mut found = Vec::new();
    for argument in elements(field(parent, "arguments")) {
        found.extend(
            Some(text(field(argument, "token"))).filter(|it| it.starts_with(char::is_alphabetic)),
        );
        found.extend(options(argument));
    }
    found
}

/// Empty if the map has no such field.
fn field<'a>(map: &'a [u8], name: &str) -> &'a [u8] {
    elements(map).chunks(2).find(|pair| text(pair[0]) == name).map_or(&[], |pair| pair[1])
}

fn text(reply: &[u8]) -> &str {
    bulk(reply).and_then(|bytes| str::from_utf8(bytes).ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reply;

    #[test]
    fn what_is_missing_or_wrongly_listed_is_found() {
        let theirs = "*8 set *2 arguments *1 *2 arguments *2 *2 token NX *2 token XX \
                      script *2 subcommands *2 script|show *0 shutdown *2 arguments *1 *2 token NOW debug *0";
        let ours = "*6 set *2 arguments *1 *2 token NX script *0 debug *0";
        let [ours, theirs] = [ours, theirs].map(|docs| features(&reply::of(docs), &|_| true));
        let found: Vec<_> = faults(&ours, &theirs).into_iter().map(|fault| fault.0).collect();
        assert_eq!(found, ["debug", "script|show", "set:XX"]);
    }
}
