//! Asking the shard master, through any node that answers.

use std::cell::{Cell, RefCell};
use std::io;
use std::time::Duration;

use clap::{Arg, ArgMatches, Command};
use serde::de::DeserializeOwned;
use serde_json::Value;
use sunstar_admin::{
    GroupMembers, GroupOperation, GroupReason, GroupRefusal, PlacementOperation, PlacementView,
    Replacement, Roster, UserOperation,
};
use sunstar_base::collections::ColdSort;
use sunstar_base::{ClusterId, GroupId, Incarnation, NodeId};
use sunstar_cli::{self as cli, output};

use super::asking::{Pauses, Unanswered, answer_of};
use super::{http, identity, status};

/// How long one answer may take.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(12);
/// How long a node may take to say that it is there.
const HELLO_TIME: Duration = Duration::from_secs(2);
/// How long a leader of the meta group is waited for.
const ELECTION_TIME: Duration = Duration::from_secs(10);

/// A subcommand that asks any node of a cluster.
pub fn governing(name: &'static str, about: &'static str) -> Command {
    Command::new(name)
        .about(about)
        .arg(addresses("Admin addresses; the first that answers is used"))
        .arg(output())
}

/// The flag that [`Master::read`] reads.
pub fn addresses(help: &'static str) -> Arg {
    Arg::new("admin-addr")
        .long("admin-addr")
        .value_name("HOST:PORT,…")
        .value_delimiter(',')
        .value_parser(cli::address())
        .default_value("127.0.0.1:7402")
        .help(help)
}

/// Nodes to ask, any of which will do.
#[derive(Clone, Debug)]
pub struct Master {
    /// Administration addresses; the first that is ready is asked, and the next where that one cannot tell.
    pub addresses: Vec<String>,
    /// Those that were silent, the latest last. They are asked after the others, or a command of many questions would
    /// wait for the same node before each one.
    silent: RefCell<Vec<String>>,
    /// The cluster that has answered first, or zero. Nodes of any other count as silent from then on.
    cluster: Cell<ClusterId>,
    /// Whether all addresses were looked at, and have not named two clusters.
    is_unambiguous: Cell<bool>,
}

impl Master {
    /// The nodes that were named.
    pub fn read(matches: &ArgMatches) -> Self {
        let addresses = matches.get_many::<String>("admin-addr").into_iter().flatten();
        Self::new(addresses.cloned().collect())
    }

    fn new(addresses: Vec<String>) -> Self {
        let (silent, cluster, is_unambiguous) = Default::default();
        Self { addresses, silent, cluster, is_unambiguous }
    }

    /// The cluster that was named, for connections to its other ports.
    ///
    /// # Errors
    /// If nobody answers, or different clusters do.
    pub fn cluster(&self) -> Result<ClusterId, Unanswered> {
        self.check_unambiguous()?;
        if self.cluster.get() == ClusterId(0) {
            let unnamed = || Unanswered::Silent("the node's status names no cluster".to_owned());
            self.cluster.set(identity::in_status(&self.get("/status")?).ok_or_else(unnamed)?);
        }
        Ok(self.cluster.get())
    }

    /// The addresses, in the order in which to try them.
    pub fn candidates(&self) -> Vec<&String> {
        let mut addresses: Vec<&String> = self.addresses.iter().collect();
        addresses
            .cold_sort_by_key(|&address| self.silent.borrow().iter().position(|it| it == address));
        addresses
    }

    /// Asks for what is so, or for a change. Asked again only while it certainly was not done.
    ///
    /// # Errors
    /// If nobody answers, or it is refused.
    pub fn ask(&self, operation: &PlacementOperation) -> Result<PlacementView, Unanswered> {
        let body = serde_json::to_string(operation).expect("an operation is plain data");
        if !operation.is_question() {
            self.check_unambiguous()?;
        }
        let mut pauses = Pauses::within(ELECTION_TIME);
        loop {
            // What became of a question that was not answered does not matter.
            let asks_only = operation.is_question();
            let passes_on = |it: &Unanswered| it.may_pass() || asks_only && it.is_silence();
            match self.any(
                |address| self.send(address, "/placement", Some(&body), ANSWER_TIMEOUT),
                passes_on,
            ) {
                Err(unanswered) if unanswered.may_pass() && pauses.take_one() => {}
                answer => return answer,
            }
        }
    }

    /// Asks for a change, and takes it for done if it is so already.
    ///
    /// # Errors
    /// As `ask`.
    pub fn ensure(&self, operation: &PlacementOperation) -> Result<PlacementView, Unanswered> {
        match self.ask(operation) {
            Err(why) if why.is(GroupReason::NoChange) => {
                eprintln!("nothing to do: the cluster is already in that state");
                self.view()
            }
            answer => answer,
        }
    }

    /// The answer of any node at a path.
    ///
    /// # Errors
    /// If nobody answers, or it is refused.
    pub fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Unanswered> {
        self.any(|address| self.send(address, path, None, ANSWER_TIMEOUT), Unanswered::may_pass)
    }

    /// The users and settings.
    ///
    /// # Errors
    /// As `get`.
    pub fn roster(&self) -> Result<Roster, Unanswered> {
        self.get("/users")
    }

    /// Everything as it is now.
    ///
    /// # Errors
    /// As `ask`.
    pub fn view(&self) -> Result<PlacementView, Unanswered> {
        self.ask(&PlacementOperation::Query { epoch: None })
    }

    /// Who really belongs to a group.
    ///
    /// # Errors
    /// If nobody answers, the group's leader least of all.
    pub fn members(&self, group: GroupId) -> Result<GroupMembers, Unanswered> {
        self.ask_group(group, &GroupOperation::Members {})
    }

    /// Asks something of one group, once.
    ///
    /// # Errors
    /// If nobody answers, or it is refused.
    pub fn ask_group(
        &self,
        group: GroupId,
        operation: &GroupOperation,
    ) -> Result<GroupMembers, Unanswered> {
        let body = serde_json::to_string(operation).expect("an operation is plain data");
        let path = format!("/group/{group}");
        if !matches!(operation, GroupOperation::Members {}) {
            self.check_unambiguous()?;
        }
        self.any(
            |address| self.send(address, &path, Some(&body), ANSWER_TIMEOUT),
            Unanswered::may_pass,
        )
    }

    /// Takes a node's replacement a step further. Whoever answers does, but the node itself; to be asked twice
    /// does no harm.
    ///
    /// # Errors
    /// If nobody answers within `timeout`, or it is refused.
    pub fn replace(
        &self,
        node: NodeId,
        incarnation: Option<Incarnation>,
        timeout: Duration,
    ) -> Result<Replacement, Unanswered> {
        let body = match incarnation {
            Some(incarnation) => serde_json::json!({ "incarnation": incarnation }).to_string(),
            None => "{}".to_owned(),
        };
        let path = format!("/member/{node}");
        self.check_unambiguous()?;
        self.any(
            |address| self.send(address, &path, Some(&body), timeout),
            |it| it.may_pass() || it.is_silence() || it.is(GroupReason::UnknownNode),
        )
    }

    /// Changes the users, or lists them.
    ///
    /// # Errors
    /// If nobody answers, or it is refused.
    pub fn users(&self, operation: Option<&UserOperation>) -> Result<Value, Unanswered> {
        let Some(operation) = operation else { return self.get("/users") };
        self.check_unambiguous()?;
        let body = serde_json::json!(operation).to_string();
        let question = |address: &str| self.send(address, "/users", Some(&body), ANSWER_TIMEOUT);
        self.any(question, Unanswered::may_pass)
    }

    /// Who is up, as one node sees it: node and whether.
    ///
    /// # Errors
    /// If nobody answers.
    pub fn liveness(&self) -> Result<Vec<(u64, bool)>, Unanswered> {
        let ask = |address: &str| status::ask(address, false);
        let status = self.any(ask, Unanswered::is_silence)?;
        let peer = |peer: &Value| Some((peer["node"].as_u64()?, peer["up"].as_bool()?));
        let peers = status.peers();
        let itself = status.json["node"].as_u64().map(|node| (node, true));
        Ok(peers.filter_map(peer).chain(itself).collect())
    }

    /// Asks one node after the other, those first that say to be ready, for as long as another one may know
    /// better: a node that is cut off, or was removed, reaches nobody who could answer.
    fn any<T>(
        &self,
        question: impl Fn(&str) -> Result<T, Unanswered>,
        passes_on: impl Fn(&Unanswered) -> bool,
    ) -> Result<T, Unanswered> {
        let (mut unready, mut silent, mut last) = (Vec::new(), Vec::new(), None);
        let mut ask = |address: &str| match question(address) {
            Err(unanswered) if passes_on(&unanswered) => {
                last = Some(unanswered.or_earlier(last.take()));
                None
            }
            answer => Some(answer),
        };
        for address in self.candidates() {
            match self.standing(address) {
                Ok(true) if let Some(answer) = ask(address) => return answer,
                Ok(true) => {}
                Ok(false) => unready.push(address),
                Err(error) => {
                    self.silent.borrow_mut().retain(|it| it != address);
                    self.silent.borrow_mut().push(address.clone());
                    silent.push(format!("{address}: {error}"));
                }
            }
        }
        if let Some(answer) = unready.into_iter().find_map(|address| ask(address)) {
            return answer;
        }
        let nobody = || Unanswered::Silent(format!("no node answers: {}", silent.join("; ")));
        Err(last.unwrap_or_else(nobody))
    }

    fn send<T: DeserializeOwned>(
        &self,
        address: &str,
        path: &str,
        body: Option<&str>,
        timeout: Duration,
    ) -> Result<T, Unanswered> {
        answer_of(address, http::send(self.cluster.get(), address, path, body, timeout))
    }

    /// Whether a node says to be ready; an error if it says nothing, or belongs to another cluster.
    fn standing(&self, address: &str) -> io::Result<bool> {
        let (is_ready, named) = match http::probe(address, "/readyz", HELLO_TIME) {
            Ok((response, named)) => (response.code == 200, named),
            Err(_) => (false, http::probe(address, "/livez", HELLO_TIME)?.1),
        };
        self.stay_with(named.unwrap_or_default()).map_err(io::Error::other)?;
        Ok(is_ready)
    }

    /// Keeps the first cluster that is `found`, and fails for any other. Zero is a node that names none.
    fn stay_with(&self, found: ClusterId) -> Result<(), String> {
        match self.cluster.get() {
            _ if found == ClusterId(0) => {}
            meant if meant.accepts(found) => self.cluster.set(found),
            meant => {
                return Err(format!(
                    "another cluster answers: {:016x}, not {:016x}",
                    found.0, meant.0
                ));
            }
        }
        Ok(())
    }

    /// Refuses addresses of different clusters. A change must not go to whichever of them is listed first.
    fn check_unambiguous(&self) -> Result<(), Unanswered> {
        if self.addresses.len() < 2 || self.is_unambiguous.get() {
            return Ok(());
        }
        let found = identity::common(&self.addresses, identity::at_admin_port);
        found.and_then(|it| self.stay_with(it)).map_err(|message| {
            let remedy = "name only one cluster's nodes in --admin-addr".to_owned();
            Unanswered::Refused(GroupRefusal { reason: GroupReason::Refused, message, remedy })
        })?;
        self.is_unambiguous.set(true);
        Ok(())
    }
}

impl Unanswered {
    /// Whether it certainly was not done, and asking again may help.
    pub fn may_pass(&self) -> bool {
        self.is(GroupReason::NoLeader) || self.is(GroupReason::NotReady)
    }

    /// The one of two nodes' answers to go by. A node that is recovering must not hide that another one has said
    /// that an election is worth waiting for.
    fn or_earlier(self, earlier: Option<Self>) -> Self {
        earlier.filter(|it| self.is_silence() && it.may_pass()).unwrap_or(self)
    }

    /// Whether nobody answered, or not in time.
    pub fn is_silence(&self) -> bool {
        matches!(self, Self::Silent(_) | Self::Starting(_))
    }

    /// Whether it was refused for this reason.
    pub fn is(&self, reason: GroupReason) -> bool {
        matches!(self, Self::Refused(refusal) if refusal.reason == reason)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::net::{TcpListener, TcpStream};

    use super::*;

    /// Gives every request `answer` until a connection says nothing. Returns how many requests there were.
    fn serve(listener: &TcpListener, answer: &str) -> usize {
        let mut requests = 0;
        for stream in listener.incoming().map(Result::unwrap) {
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            if lines.take_while(|line| !line.is_empty()).count() == 0 {
                break;
            }
            (&stream).write_all(answer.as_bytes()).unwrap();
            requests += 1;
        }
        requests
    }

    #[test]
    fn a_silent_node_is_not_asked_again_while_another_answers() {
        let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let addresses = listeners.iter().map(|it| it.local_addr().unwrap().to_string()).collect();
        let master = Master::new(addresses);
        let (asked, requests) = std::thread::scope(|scope| {
            let silent = scope.spawn(|| serve(&listeners[0], ""));
            scope.spawn(|| serve(&listeners[1], "HTTP/1.1 200 OK\r\n\r\n"));
            let asked = [(); 3].map(|()| master.any(|it| Ok(it.to_owned()), |_| false).ok());
            master.addresses.iter().for_each(|address| drop(TcpStream::connect(address)));
            (asked, silent.join().unwrap())
        });
        assert!(asked.iter().all(|it| it.as_ref() == Some(&master.addresses[1])), "{asked:?}");
        assert_eq!(requests, 2, "/readyz and /livez, once");
    }

    #[test]
    fn a_question_does_not_go_on_to_another_cluster() {
        let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let master =
            Master::new(listeners.iter().map(|it| it.local_addr().unwrap().to_string()).collect());
        let asked = std::thread::scope(|scope| {
            scope.spawn(|| serve(&listeners[0], "HTTP/1.1 503 No\r\nSunstar-Cluster: c1\r\n\r\n"));
            scope.spawn(|| serve(&listeners[1], "HTTP/1.1 200 OK\r\nSunstar-Cluster: c2\r\n\r\n"));
            let asked = master.any(|it| Ok(it.to_owned()), |_| false).ok();
            master.addresses.iter().for_each(|address| drop(TcpStream::connect(address)));
            asked
        });
        assert_eq!(asked.as_ref(), Some(&master.addresses[0]), "although it is not ready");
    }

    #[test]
    fn a_recovering_node_does_not_end_the_wait_for_an_election() {
        let recovering = || Unanswered::Starting("answered 503: recovering".to_owned());
        let (message, remedy) = (String::new(), String::new());
        let refusal = GroupRefusal { reason: GroupReason::NoLeader, message, remedy };
        assert!(recovering().or_earlier(Some(Unanswered::Refused(refusal))).may_pass());
        assert!(!recovering().or_earlier(None).may_pass());
    }
}
