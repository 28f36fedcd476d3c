//! One history through kills, partitions, a wiped disk, a move to other hosts and a lost majority.
//!
//! Clients work throughout, under the sessions that they opened first. Each step waits for successes, never for a time.

use sunstar_history::check;
use sunstar_raft_server::{HostConfig, NodeId};
use sunstar_test_authority::Authority;

use crate::clients::Clients;
use crate::cluster::Cluster;
use crate::network::Network;

const OLD: [u64; 3] = [1, 2, 3];
const NEW: [u64; 3] = [4, 5, 6];

/// The commands that must succeed on each running member after each fault and each recovery.
const SUCCESSES: u64 = 20;
/// The size of the large value: more than one chunk of a snapshot.
const LARGE_BYTES: usize = 2 << 20;

#[test]
fn every_append_runs_once_and_the_history_is_linearizable() {
    let mut group = Group::found();
    let leader = group.leader();
    group.kill(leader);
    group.kill_all();
    let leader = group.leader();
    group.cut_off_amid_commands(leader);
    let leader = group.leader();
    group.cut_off_and_read(leader);
    group.outgrow_the_log();
    group.wipe(1);
    group.move_to_new_hosts();
    group.salvage_and_import();
    group.verify();
}

struct Group {
    clients: Clients,
    network: Network,
    members: [u64; 3],
    /// A session whose only request appends the large value.
    idle_session: String,
}

impl Group {
    fn found() -> Self {
        let (mut cluster, nodes) = (Cluster::new(), [OLD, NEW].concat());
        let authority = Authority::new(cluster.data(1).parent().expect("it has one"), "authority");
        for &node in &nodes {
            let certificate = authority.issue(&format!("n{node}"), &["127.0.0.1"]);
            let variables = vec![
                ("MAP_CERT", certificate.clone().into()),
                ("MAP_KEY", certificate.into()),
                ("MAP_CA", authority.file.clone().into()),
                ("MAP_LISTEN", cluster.address(node).into()),
            ];
            cluster.environment.insert(node, variables);
        }
        let network = Network::new(&cluster, &nodes);
        let clients = Clients::new(cluster, &nodes);
        let mut group = Self { clients, network, members: OLD, idle_session: String::new() };
        for node in OLD {
            group.start(node, &[&group.network.members(&OLD)]);
        }
        group.idle_session = group.clients.ask(1, "open");
        for node in OLD.repeat(2) {
            group.clients.add(node);
        }
        group.recover();
        group
    }

    fn kill(&mut self, node: u64) {
        println!("killing {node}");
        self.clients.kill(&[node]);
        self.work_without(node);
        self.restart(node);
        self.recover();
    }

    fn kill_all(&mut self) {
        println!("killing all");
        self.clients.kill(&self.members);
        for node in self.members {
            self.restart(node);
        }
        self.recover();
    }

    /// Partitions a busy node, which forwards its commands after the partition, long after their clients retried them.
    fn cut_off_amid_commands(&mut self, node: u64) {
        println!("cutting {node} off amid commands");
        self.network.set_cut_off(node, true);
        self.clients.abandon(node);
        self.work_without(node);
        self.network.set_cut_off(node, false);
        self.recover();
    }

    /// Asserts that a partitioned node, which may still act as leader, serves no read. This also detects a leaky partition.
    fn cut_off_and_read(&mut self, node: u64) {
        println!("cutting {node} off, and reading there");
        self.clients.rest(node);
        self.network.set_cut_off(node, true);
        self.clients.tell(node, "get 0");
        self.work_without(node);
        assert!(!self.clients.has_succeeded(node), "node {node} has read without a majority");
        self.network.set_cut_off(node, false);
        self.clients.await_reply(node);
        self.recover();
    }

    /// Repeats one large request, which fills the log but not the map, until every member has freed the log's beginning.
    fn outgrow_the_log(&mut self) {
        println!("filling the log");
        let line = format!("append {} 1 large={}", self.idle_session, "x".repeat(LARGE_BYTES));
        let (leader, config) = (self.leader(), HostConfig::new(NodeId(1), "unused"));
        for _ in 0..=config.log_bytes / LARGE_BYTES as u64 {
            assert_eq!(self.clients.ask(leader, &line), LARGE_BYTES.to_string());
        }
        for node in self.members {
            self.clients.ask_until(node, "metrics", |metrics| {
                figure(metrics, "snapshots_taken") + figure(metrics, "snapshots_installed") > 0
            });
        }
    }

    fn wipe(&mut self, node: u64) {
        println!("wiping {node}");
        self.clients.kill(&[node]);
        self.clients.cluster.wipe(node);
        self.restart(node);
        self.recover();
        self.assert_installed_snapshot(node);
        // The group now depends on the restored member.
        self.kill(self.others(node)[0]);
    }

    fn move_to_new_hosts(&mut self) {
        println!("moving");
        for (node, contact) in NEW.into_iter().zip(OLD) {
            let [own, contact] = [node, contact].map(|it| self.network.address(it));
            self.start(node, &[&own, "join", &contact]);
        }
        self.clients.work(&[OLD, NEW].concat(), 1);
        self.clients.work(&NEW, 1);
        self.clients.ask(NEW[0], &format!("members {}", self.network.members(&NEW)));
        // A successful reply guarantees that the removed members can be shut down at once.
        self.clients.kill(&OLD);
        self.members = NEW;
        self.recover();
        for node in NEW {
            self.assert_installed_snapshot(node);
        }
    }

    fn salvage_and_import(&mut self) {
        println!("salvaging");
        // With one voter gone, each of the others has stored every answered command. So the history must stay whole.
        let survivor = self.leader();
        let first_lost = self.others(survivor)[0];
        self.clients.kill(&[first_lost]);
        self.work_without(first_lost);
        self.clients.kill(&self.others(first_lost));
        // After a restart, the last commands are only in the survivor's log.
        self.restart(survivor);
        let export = self.clients.cluster.data(survivor).with_extension("export");
        let export = export.to_str().expect("a path in UTF-8");
        self.clients.tell(survivor, &format!("salvage {export}"));
        assert_eq!(self.clients.await_reply(survivor), "ok");
        self.clients.kill(&[survivor]);

        println!("importing");
        self.members = OLD;
        let members = self.network.members(&OLD);
        for node in OLD {
            self.clients.cluster.wipe(node);
        }
        self.start(1, &[&members]);
        self.start(2, &[&members, "import", export]);
        self.start(3, &[&members]);
        self.recover();
        for node in OLD {
            self.assert_remembers_large_request(node);
        }
    }

    fn verify(mut self) {
        self.clients.finish(&self.members);
        let Clients { history, interrupted, .. } = &self.clients;
        let reads = history.iter().filter(|record| record.operation.is_read()).count();
        let appends = history.len() - reads;
        println!("{reads} reads and {appends} appends, with {interrupted} attempts interrupted");
        assert!(reads >= 250 && appends >= 250 && *interrupted > 0);
        for finding in check(history) {
            assert!(finding.is_clean(), "{finding}");
            // The search covers every key. The other checks need places in the log, or appends, or counters.
            match finding.name {
                "search" => assert_eq!(finding.checked, history.len() as u64, "{finding}"),
                "appends" => assert!(finding.checked > appends as u64, "{finding}"),
                _ => {}
            }
        }
    }

    fn assert_installed_snapshot(&mut self, node: u64) {
        let metrics = self.clients.ask(node, "metrics");
        assert!(figure(&metrics, "snapshots_installed") > 0, "node {node}: {metrics}");
        self.assert_remembers_large_request(node);
    }

    fn assert_remembers_large_request(&mut self, node: u64) {
        let retry = format!("append {} 1 large=again", self.idle_session);
        assert_eq!(self.clients.ask(node, &retry), LARGE_BYTES.to_string(), "node {node}");
        assert_eq!(self.clients.ask(node, "get large").len(), LARGE_BYTES, "node {node}");
    }

    /// Waits until all members answer commands and count in majorities, so that the group can bear the next fault.
    fn recover(&mut self) {
        self.clients.work(&self.members, SUCCESSES);
        for node in self.members {
            self.clients.ask_until(node, "status", |status| status.starts_with("Serving"));
        }
    }

    fn work_without(&mut self, node: u64) {
        self.clients.work(&self.others(node), SUCCESSES);
    }

    fn leader(&mut self) -> u64 {
        let members = self.members;
        let leader_in =
            |text: &str| members.into_iter().find(|it| text.contains(&format!("led by [{it}]")));
        let status = self.clients.ask_until(members[0], "status", |it| leader_in(it).is_some());
        leader_in(&status).expect("it was accepted")
    }

    fn others(&self, node: u64) -> Vec<u64> {
        self.members.into_iter().filter(|&member| member != node).collect()
    }

    fn start(&mut self, node: u64, arguments: &[&str]) {
        self.clients.cluster.start(node, arguments);
        self.network.admit(node, self.clients.cluster.process(node).pid());
    }

    fn restart(&mut self, node: u64) {
        self.clients.cluster.restart(node);
        self.network.admit(node, self.clients.cluster.process(node).pid());
    }
}

/// Parses the metric `name` from the reply to `metrics`.
fn figure(metrics: &str, name: &str) -> u64 {
    let field = metrics.split(", ").find_map(|it| it.strip_prefix(name)?.strip_prefix(": "));
    field.and_then(|it| it.parse().ok()).unwrap_or_else(|| panic!("no {name} in {metrics}"))
}
