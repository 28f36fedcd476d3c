//! Sends requests to the shard master through any responsive node.

use std::cell::{Cell, RefCell};
use std::io;
use std::time::Duration;

use clap::{Arg, ArgMatches, Command};
use serde::de::DeserializeOwned;
use serde_json::Value;
use sunstar_admin::{
    GroupError, GroupMembers, GroupOperation, GroupRefusal, PlacementOperation, PlacementView,
    ReplacementProgress, UserOperation, UsersAndSettings,
};
use sunstar_base::collections::ColdSort;
use sunstar_base::{ClusterId, GroupId, Incarnation, NodeId};
use sunstar_cli::{self as cli, errln, output_flag, value_flag};

use super::admin_request::{AdminError, PollTimer, parse_json_response};
use super::{cluster_id, http, status};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(12);
/// The timeout of a readiness or liveness probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for the shard master's group to elect a leader.
const ELECTION_WAIT: Duration = Duration::from_secs(10);

/// Defines a subcommand with `--admin-addr` and `--output`.
pub fn admin_command(name: &'static str, about: &'static str) -> Command {
    let addresses = admin_addr_flag("Admin addresses; the first that answers is used");
    Command::new(name).about(about).args([addresses, output_flag()])
}

/// Returns the `--admin-addr` flag.
pub fn admin_addr_flag(help: &'static str) -> Arg {
    value_flag("admin-addr", "HOST:PORT,…", help)
        .value_delimiter(',')
        .value_parser(cli::address_parser())
        .default_value("127.0.0.1:7402")
}

/// A client of the shard master, which sends each request through any of several nodes.
#[derive(Clone, Debug)]
pub struct MasterClient {
    /// The admin addresses. A request goes to the first ready node, and to the next if that one cannot serve it.
    pub addresses: Vec<String>,
    /// The addresses that did not respond, most recent last. They are tried last, so that a command with many requests
    /// does not wait for the same node each time.
    unresponsive_addresses: RefCell<Vec<String>>,
    /// The ID of the first cluster that responded, or zero. Nodes of other clusters are then treated as unresponsive.
    cluster_id: Cell<ClusterId>,
    /// Whether all addresses have been probed without finding two different clusters.
    single_cluster_verified: Cell<bool>,
}

impl MasterClient {
    /// Creates a client for the addresses in `--admin-addr`.
    pub fn from_args(matches: &ArgMatches) -> Self {
        let addresses = matches.get_many::<String>("admin-addr").into_iter().flatten();
        Self::new(addresses.cloned().collect())
    }

    fn new(addresses: Vec<String>) -> Self {
        let (unresponsive_addresses, cluster_id, single_cluster_verified) = Default::default();
        Self { addresses, unresponsive_addresses, cluster_id, single_cluster_verified }
    }

    /// Returns the cluster's ID, for verifying connections to its other ports.
    ///
    /// # Errors
    /// If no node responds, or the nodes belong to different clusters.
    pub fn cluster_id(&self) -> Result<ClusterId, AdminError> {
        self.check_single_cluster()?;
        if self.cluster_id.get() == ClusterId(0) {
            let unnamed =
                || AdminError::NoResponse("the node's status names no cluster".to_owned());
            self.cluster_id
                .set(cluster_id::id_in_status(&self.get("/status")?).ok_or_else(unnamed)?);
        }
        Ok(self.cluster_id.get())
    }

    /// The addresses, in the order in which to try them.
    pub fn candidates(&self) -> Vec<&String> {
        let mut addresses: Vec<&String> = self.addresses.iter().collect();
        addresses.cold_sort_by_key(|&address| {
            self.unresponsive_addresses.borrow().iter().position(|it| it == address)
        });
        addresses
    }

    /// Sends a placement query or change. A change is retried only if it definitely was not applied.
    ///
    /// # Errors
    /// If no node responds, or the request is rejected.
    pub fn request(&self, operation: &PlacementOperation) -> Result<PlacementView, AdminError> {
        let body = serde_json::to_string(operation).expect("an operation is plain data");
        if !operation.is_query() {
            self.check_single_cluster()?;
        }
        let mut timer = PollTimer::with_timeout(ELECTION_WAIT);
        loop {
            // A query has no side effects, so it can be retried on another node after a timeout.
            let is_query = operation.is_query();
            let try_next = |it: &AdminError| it.can_retry() || is_query && it.is_no_response();
            let send = |address: &str| {
                let cluster = self.cluster_id.get();
                let response =
                    http::send(cluster, address, "/placement", Some(&body), REQUEST_TIMEOUT);
                parse_json_response(address, response)
            };
            match self.try_each_node(send, try_next) {
                Err(unanswered) if unanswered.can_retry() && timer.wait() => {}
                answer => return answer,
            }
        }
    }

    /// Requests a change, and succeeds if the cluster is already in the requested state.
    ///
    /// # Errors
    /// As for `request`.
    pub fn ensure_change_applied(
        &self,
        operation: &PlacementOperation,
    ) -> Result<PlacementView, AdminError> {
        match self.request(operation) {
            Err(error) if error.has_reason(GroupError::NoChange) => {
                errln!("nothing to do: the cluster is already in that state");
                self.placement()
            }
            answer => answer,
        }
    }

    /// Sends a GET for `path` to any node, and parses the response.
    ///
    /// # Errors
    /// If no node responds, or the request is rejected.
    pub fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, AdminError> {
        let request = |address: &str| self.send(address, path, None, REQUEST_TIMEOUT);
        self.try_each_node(request, AdminError::can_retry)
    }

    /// Fetches the cluster's users and settings.
    ///
    /// # Errors
    /// As `get`.
    pub fn users_and_settings(&self) -> Result<UsersAndSettings, AdminError> {
        self.get("/users")
    }

    /// Fetches the current placement of slots and replicas.
    ///
    /// # Errors
    /// As for `request`.
    pub fn placement(&self) -> Result<PlacementView, AdminError> {
        self.request(&PlacementOperation::Query { epoch: None })
    }

    /// Fetches a group's actual members from its leader.
    ///
    /// # Errors
    /// If no node responds, or the group's leader is unavailable.
    pub fn group_members(&self, group: GroupId) -> Result<GroupMembers, AdminError> {
        self.send_to_group(group, &GroupOperation::Members {})
    }

    /// Sends an operation to one group, without waiting for an election.
    ///
    /// # Errors
    /// If no node responds, or the request is rejected.
    pub fn send_to_group(
        &self,
        group: GroupId,
        operation: &GroupOperation,
    ) -> Result<GroupMembers, AdminError> {
        let body = serde_json::to_string(operation).expect("an operation is plain data");
        let path = format!("/group/{group}");
        if !matches!(operation, GroupOperation::Members {}) {
            self.check_single_cluster()?;
        }
        let request = |address: &str| self.send(address, &path, Some(&body), REQUEST_TIMEOUT);
        self.try_each_node(request, AdminError::can_retry)
    }

    /// Advances the replacement of `node`. Any other node can serve the request, which is idempotent.
    ///
    /// # Errors
    /// If no node responds within `timeout`, or the request is rejected.
    pub fn replace_node(
        &self,
        node: NodeId,
        incarnation: Option<Incarnation>,
        timeout: Duration,
    ) -> Result<ReplacementProgress, AdminError> {
        let body = match incarnation {
            Some(incarnation) => serde_json::json!({ "incarnation": incarnation }).to_string(),
            None => "{}".to_owned(),
        };
        let path = format!("/member/{node}");
        self.check_single_cluster()?;
        self.try_each_node(
            |address| self.send(address, &path, Some(&body), timeout),
            |it| it.can_retry() || it.is_no_response() || it.has_reason(GroupError::UnknownNode),
        )
    }

    /// Applies `operation` to the ACL users, or lists them if it is `None`.
    ///
    /// # Errors
    /// If no node responds, or the request is rejected.
    pub fn edit_or_list_users(
        &self,
        operation: Option<&UserOperation>,
    ) -> Result<Value, AdminError> {
        let Some(operation) = operation else { return self.get("/users") };
        self.check_single_cluster()?;
        let body = serde_json::json!(operation).to_string();
        let request = |address: &str| self.send(address, "/users", Some(&body), REQUEST_TIMEOUT);
        self.try_each_node(request, AdminError::can_retry)
    }

    /// Returns each node's ID and whether it is up, as seen by one node.
    ///
    /// # Errors
    /// If no node responds.
    pub fn fetch_node_liveness(&self) -> Result<Vec<(u64, bool)>, AdminError> {
        let fetch = |address: &str| status::fetch_node_status(address, false);
        let status = self.try_each_node(fetch, AdminError::is_no_response)?;
        let peer = |peer: &Value| Some((peer["node"].as_u64()?, peer["up"].as_bool()?));
        let own_entry = status.json["node"].as_u64().map(|node| (node, true));
        Ok(status.peers().filter_map(peer).chain(own_entry).collect())
    }

    /// Sends a request to each node in turn, ready nodes first, for as long as `try_next` accepts the error. A
    /// partitioned or removed node cannot reach the leader, but another node may.
    fn try_each_node<T>(
        &self,
        request: impl Fn(&str) -> Result<T, AdminError>,
        try_next: impl Fn(&AdminError) -> bool,
    ) -> Result<T, AdminError> {
        let (mut unready, mut silent, mut last) = (Vec::new(), Vec::new(), None);
        let mut attempt = |address: &str| match request(address) {
            Err(unanswered) if try_next(&unanswered) => {
                last = Some(unanswered.prefer_retryable(last.take()));
                None
            }
            answer => Some(answer),
        };
        for address in self.candidates() {
            match self.probe_ready(address) {
                Ok(true) if let Some(answer) = attempt(address) => return answer,
                Ok(true) => {}
                Ok(false) => unready.push(address),
                Err(error) => {
                    self.unresponsive_addresses.borrow_mut().retain(|it| it != address);
                    self.unresponsive_addresses.borrow_mut().push(address.clone());
                    silent.push(format!("{address}: {error}"));
                }
            }
        }
        if let Some(answer) = unready.into_iter().find_map(|address| attempt(address)) {
            return answer;
        }
        let no_response =
            || AdminError::NoResponse(format!("no node answers: {}", silent.join("; ")));
        Err(last.unwrap_or_else(no_response))
    }

    fn send<T: DeserializeOwned>(
        &self,
        address: &str,
        path: &str,
        body: Option<&str>,
        timeout: Duration,
    ) -> Result<T, AdminError> {
        let response = http::send(self.cluster_id.get(), address, path, body, timeout);
        parse_json_response(address, response)
    }

    /// Returns whether a node reports being ready. Fails if it does not respond or belongs to another cluster.
    fn probe_ready(&self, address: &str) -> io::Result<bool> {
        let (is_ready, named) =
            match http::get_response_and_cluster_id(address, "/readyz", PROBE_TIMEOUT) {
                Ok((response, named)) => (response.code == 200, named),
                Err(_) => {
                    (false, http::get_response_and_cluster_id(address, "/livez", PROBE_TIMEOUT)?.1)
                }
            };
        self.check_same_cluster_id(named.unwrap_or_default()).map_err(io::Error::other)?;
        Ok(is_ready)
    }

    /// Remembers the first cluster ID found, and fails for any other. Zero means unknown and is ignored.
    fn check_same_cluster_id(&self, found: ClusterId) -> Result<(), String> {
        match self.cluster_id.get() {
            _ if found == ClusterId(0) => {}
            expected if expected.accepts(found) => self.cluster_id.set(found),
            ClusterId(expected) => {
                let ClusterId(found) = found;
                return Err(format!("another cluster answers: {found:016x}, not {expected:016x}"));
            }
        }
        Ok(())
    }

    /// Fails if the addresses belong to different clusters. Otherwise a change would go to the one listed first.
    fn check_single_cluster(&self) -> Result<(), AdminError> {
        if self.addresses.len() < 2 || self.single_cluster_verified.get() {
            return Ok(());
        }
        let found = cluster_id::common_cluster_id(&self.addresses, cluster_id::query_cluster_id);
        found.and_then(|it| self.check_same_cluster_id(it)).map_err(|message| {
            let remedy = "name only one cluster's nodes in --admin-addr".to_owned();
            AdminError::Refused(GroupRefusal { reason: GroupError::Refused, message, remedy })
        })?;
        self.single_cluster_verified.set(true);
        Ok(())
    }
}

impl AdminError {
    /// Returns whether the request definitely was not applied and a retry may succeed.
    pub fn can_retry(&self) -> bool {
        self.has_reason(GroupError::NoLeader) || self.has_reason(GroupError::NotReady)
    }

    /// Returns `earlier` if it is retryable and this error is a missing response; otherwise this error. Without that, a
    /// node that is still starting would stop the retries during an election.
    fn prefer_retryable(self, earlier: Option<Self>) -> Self {
        earlier.filter(|it| self.is_no_response() && it.can_retry()).unwrap_or(self)
    }

    /// Returns whether no node gave a usable response in time.
    pub fn is_no_response(&self) -> bool {
        matches!(self, Self::NoResponse(_) | Self::Starting(_))
    }

    /// Returns whether the request was rejected for `reason`.
    pub fn has_reason(&self, reason: GroupError) -> bool {
        matches!(self, Self::Refused(refusal) if refusal.reason == reason)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::net::{TcpListener, TcpStream};

    use super::*;

    /// Responds to every request with `answer` until a connection sends nothing. Returns the number of requests.
    fn mock_server(listener: &TcpListener, answer: &str) -> usize {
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
        let master = MasterClient::new(addresses);
        let (asked, requests) = std::thread::scope(|scope| {
            let silent = scope.spawn(|| mock_server(&listeners[0], ""));
            scope.spawn(|| mock_server(&listeners[1], "HTTP/1.1 200 OK\r\n\r\n"));
            let asked =
                [(); 3].map(|()| master.try_each_node(|it| Ok(it.to_owned()), |_| false).ok());
            master.addresses.iter().for_each(|address| drop(TcpStream::connect(address)));
            (asked, silent.join().unwrap())
        });
        assert!(asked.iter().all(|it| it.as_ref() == Some(&master.addresses[1])), "{asked:?}");
        assert_eq!(requests, 2, "/readyz and /livez, once");
    }

    #[test]
    fn request_is_not_retried_on_another_cluster() {
        let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let addresses = listeners.iter().map(|it| it.local_addr().unwrap().to_string()).collect();
        let master = MasterClient::new(addresses);
        let unavailable = "HTTP/1.1 503 No\r\nSunstar-Cluster: c1\r\n\r\n";
        let other_cluster = "HTTP/1.1 200 OK\r\nSunstar-Cluster: c2\r\n\r\n";
        let asked = std::thread::scope(|scope| {
            scope.spawn(|| mock_server(&listeners[0], unavailable));
            scope.spawn(|| mock_server(&listeners[1], other_cluster));
            let asked = master.try_each_node(|it| Ok(it.to_owned()), |_| false).ok();
            master.addresses.iter().for_each(|address| drop(TcpStream::connect(address)));
            asked
        });
        assert_eq!(asked.as_ref(), Some(&master.addresses[0]), "although it is not ready");
    }

    #[test]
    fn a_recovering_node_does_not_end_the_wait_for_an_election() {
        let recovering = || AdminError::Starting("answered 503: recovering".to_owned());
        let (message, remedy) = (String::new(), String::new());
        let refusal = GroupRefusal { reason: GroupError::NoLeader, message, remedy };
        assert!(recovering().prefer_retryable(Some(AdminError::Refused(refusal))).can_retry());
        assert!(!recovering().prefer_retryable(None).can_retry());
    }
}
