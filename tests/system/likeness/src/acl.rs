//! Compares ACL users built from random rules: their descriptions, permissions and log entries.

use std::collections::BTreeSet;

use fastrand::Rng;

use crate::connection::{Connection, text_of, words};
use crate::grammar::Grammar;
use crate::reply::{bulk, elements};
use crate::report::Report;
use crate::servers::{Result, Servers};

/// Valid and invalid rules for `ACL SETUSER`, with related ones in a row.
const RULES: &[&[&str]] = &[
    &["on", "OFF", ">a", ">b", "<a", "nopass", "resetpass", "reset"],
    &["skip-sanitize-payload", "sanitize-payload"],
    &["#ca978112ca1bbdcafac231b39a23dc4da786eff8147c4e72b9807785afee48bb", "#12"],
    &["!12", "!ca978112ca1bbdcafac231b39a23dc4da786eff8147c4e72b9807785afee48bb"],
    &["~*", "allkeys", "resetkeys", "~{t}a", "~{t}[ab]"],
    &["%R~{t}*", "%W~{t}*", "%w~{t}c", "%RW~{t}d", "%R~*", "%X~a", "~a b"],
    &["&*", "&news", "allchannels", "resetchannels"],
    &["+@all", "+@all", "-@all", "allcommands", "nocommands"],
    &["+@read", "+@write", "-@write", "+@STRING", "-@fast"],
    &["+@keyspace", "-@dangerous", "+@connection", "-@bitmap", "+@nosuch"],
    &["+get", "-SET", "+set", "+eval", "+nosuch"],
    &["+client", "-client|id", "+config|get", "-config", "+config|nosuch"],
    &["+select|0", "-select|0", "+get|", "+config|get|x"],
    &["(+@write ~{t}b)", "(+@all %R~*)", "(+get", "~{t}e)", "()", "(on)", "clearselectors"],
    &["", "nosuch"],
];

/// Commands to which both servers must reply alike. Rejections that are logged come first.
const SESSION: &str = "ACL LOG RESET;ACL SETUSER w on >pw +get +acl +multi +exec +discard ~a;AUTH pw;AUTH w no;AUTH w pw x;\
    HELLO 3 AUTH w no;HELLO 3 AUTH w;AUTH w pw;ACL WHOAMI;GET a;GET b;GET b;SET a 1;CONFIG GET x;MULTI;GET b;EXEC;\
    ACL LOG x;ACL LOG 0;ACL LOG -1;ACL LOG 1 2;ACL GENPASS 0;ACL GENPASS 4097;ACL GENPASS x;ACL DELUSER default;\
    ACL DRYRUN nobody GET a;ACL DRYRUN w nosuch;ACL DRYRUN w GET;ACL CAT nosuch;RESET;ACL WHOAMI;ACL DELUSER w w nobody;\
    CONFIG SET requirepass pw;RESET;PING;HELLO 3;GET;NOSUCH;AUTH no;AUTH pw;ACL LIST;ACL SETUSER default nopass";

struct Comparison<'a> {
    node: Connection,
    redis: Connection,
    report: &'a mut Report,
    compared: usize,
}

/// Makes `users` users, each in three steps.
pub(crate) fn compare(
    servers: &Servers,
    seed: u64,
    users: usize,
    report: &mut Report,
) -> Result<()> {
    let mut both =
        Comparison { node: servers.node()?, redis: servers.redis()?, report, compared: 0 };
    both.categories()?;
    for line in SESSION.split(';') {
        both.ask(&words(line), "", str::to_owned)?;
    }
    both.ask(&words("ACL LOG"), SESSION, without_times_and_clients)?;
    let (mut rng, mut grammar) = (Rng::with_seed(seed), Grammar::new(seed, &[]));
    for _ in 0..users {
        both.user(&mut rng, &mut grammar)?;
    }
    println!("{} commands on users and rights compared", both.compared);
    Ok(())
}

impl Comparison<'_> {
    /// Compares the members of each ACL category, among the commands that both servers have.
    fn categories(&mut self) -> Result<()> {
        let common = &self.node.names()? & &self.redis.names()?;
        let categories = self.redis.ask(&[words("ACL CAT")])?.concat();
        for category in String::from_utf8_lossy(&categories).lines().skip(2).step_by(2) {
            self.ask(&words(&format!("ACL CAT {category}")), "", |reply| {
                // Redis 7.4 added `WAIT` and `WAITAOF` to this category. Here that would change the rights of stored users.
                let counts = |&name: &&str| {
                    common.contains(name)
                        && !matches!((category, name), ("blocking", "wait" | "waitaof"))
                };
                let names: BTreeSet<_> = reply.lines().filter(counts).collect();
                Vec::from_iter(names).join(" ")
            })?;
        }
        Ok(())
    }

    fn user(&mut self, rng: &mut Rng, grammar: &mut Grammar) -> Result<()> {
        let (rules, mut lines) = (RULES.concat(), Vec::new());
        for _ in 0..3 {
            let mut line = words("ACL SETUSER u");
            line.extend((0..rng.usize(..6)).map(|_| rules[rng.usize(..rules.len())].into()));
            lines.push(line);
        }
        let before = lines.iter().map(|line| text_of(line)).collect::<Vec<_>>().join(" | ");
        lines.extend(["ACL LIST", "ACL GETUSER u"].map(words));
        for line in (0..30).map(|_| grammar.line()) {
            // Redis' pattern `*` does not match the empty key, and Sunstar's does.
            if !self.has_empty_key(&line)? {
                lines.push([words("ACL DRYRUN u"), line].concat());
            }
        }
        for line in &lines {
            if !self.ask(line, &before, str::to_owned)? {
                break;
            }
        }
        self.ask(&words("ACL DELUSER u"), &before, str::to_owned).map(drop)
    }

    fn has_empty_key(&mut self, line: &[Vec<u8>]) -> Result<bool> {
        let keys = self.redis.ask(&[[&words("COMMAND GETKEYS"), line].concat()])?.concat();
        Ok(elements(&keys).into_iter().any(|key| bulk(key) == Some(b"")))
    }

    /// Sends `line` to both servers, and returns whether the replies are equal after `essence` is applied.
    fn ask(
        &mut self,
        line: &[Vec<u8>],
        before: &str,
        essence: impl Fn(&str) -> String,
    ) -> Result<bool> {
        let [ours, theirs] = [self.node.ask(&[line.to_vec()])?, self.redis.ask(&[line.to_vec()])?]
            .map(|replies| essence(&String::from_utf8_lossy(&replies[0])));
        self.compared += 1;
        if ours != theirs {
            let text = text_of(line);
            let first =
                format!("  after {before}\n  {text}\n  sunstar: {ours:?}\n  redis:   {theirs:?}");
            let kind = text_of(&line[..line.len().min(4)]);
            self.report.add_difference(kind, first);
        }
        Ok(ours == theirs)
    }
}

fn without_times_and_clients(log: &str) -> String {
    let lines: Vec<_> = log.lines().filter(|line| !line.starts_with(['*', '$'])).collect();
    let varying = ["age-seconds", "client-info", "timestamp-created", "timestamp-last-updated"];
    let stable = lines.chunks(2).map(|it| if varying.contains(&it[0]) { &it[..1] } else { it });
    stable.map(|field| field.join("=") + " ").collect()
}
