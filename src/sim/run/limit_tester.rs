//! Sends requests that test the server's resource limits (trials), and checks their effects at the end of the run.

use sunstar_base::call::call_of;
use sunstar_base::collections::ColdSort;
use sunstar_base::{ClusterVersion, ConnectionId, Micros, Slot};
use sunstar_client::{Options, Reply};

use super::{NEVER, ROUND_INTERVAL, Run};
use crate::client::Client;
use crate::limit_trials::{LimitTestOutcome, LimitTests, Payload};
use crate::redis::HalfCloseClients;
use crate::run_report::Failure;

/// The hash tags of the keys used to test resource limits. Other clients use the same slots.
pub(super) const HASH_TAGS: [&str; 2] = ["tag0", "other"];

/// Roughly how many batches of limit-testing requests a run sends, and the most new requests in one batch.
const BATCHES_PER_RUN: u64 = 10;
const LIMIT_TESTS_PER_BATCH_MAX: usize = 4;

/// The reserved ID of the request that opens the session for exactly-once (`ONCE`) commands.
const OPEN_SESSION_REQUEST_ID: usize = usize::MAX;

/// The time limit for a request to a cluster without faults.
pub(super) const REPLY_TIMEOUT: Micros = Micros::from_secs(60);

#[derive(Debug)]
pub(super) struct LimitTester {
    test_requests: LimitTests,
    /// The Redis connections, one for each batch of requests that test a resource limit.
    pub(super) redis_clients: HalfCloseClients,
    /// The open Redis connections, each with the IDs of the limit-testing requests sent on it.
    request_ids_by_connection: Vec<(ConnectionId, Vec<usize>)>,
    /// The indexes of the exactly-once (`ONCE`) test requests to resend with the next batch.
    retries: Vec<usize>,
    /// Whether all groups have reached a cluster version that is served.
    pub(super) has_begun: bool,
    pub(super) has_stopped: bool,
    random: fastrand::Rng,
}

impl LimitTester {
    pub(super) fn new(number: u64, random: fastrand::Rng) -> Self {
        Self {
            test_requests: LimitTests::default(),
            redis_clients: HalfCloseClients::new(number, sunstar_base::NodeId::default()),
            request_ids_by_connection: Vec::new(),
            retries: Vec::new(),
            has_begun: false,
            has_stopped: false,
            random,
        }
    }
}

impl Run<'_, '_> {
    /// Checks the Redis replies to limit tests, and occasionally sends a new batch.
    pub(super) fn drive_limit_tests(&mut self) -> Result<(), Failure> {
        self.collect_redis_test_replies()?;
        let tester = &mut self.limit_tester;
        let rounds = self.plan.fault_phase.0 / ROUND_INTERVAL.0;
        if !self.is_load_on || tester.has_stopped || tester.random.u64(..rounds) >= BATCHES_PER_RUN
        {
            return Ok(());
        }
        if !self.limit_tester.has_begun && !self.all_groups_serve() {
            return Ok(());
        }
        self.limit_tester.has_begun = true;
        let LimitTester { test_requests, retries, random, .. } = &mut self.limit_tester;
        let (is_redis, tag) =
            (self.plan.gateway_config.is_some() && random.bool(), HASH_TAGS[random.usize(..2)]);
        let mut batch = std::mem::take(retries);
        batch.retain(|&number| !is_redis || test_requests.get(number).redis_commands().len() == 1);
        for _ in 0..random.usize(1..=LIMIT_TESTS_PER_BATCH_MAX) {
            let payload = Payload::random(&self.plan.spec, random);
            let number = test_requests.add_test(tag, payload, is_redis, random);
            batch.push(number);
            retries.extend(test_requests.get(number).is_retryable().then_some(number));
        }
        if is_redis {
            self.send_limit_tests_over_resp(batch, Slot::of_key(tag.as_bytes()));
            return Ok(());
        }
        self.send_native_limit_tests(&batch)
    }

    /// Checks the outcomes of the requests that an active native-protocol client sent to test resource limits.
    pub(super) fn check_native_limit_tests(&mut self, client: u64) -> Result<(), Failure> {
        let client = self.clients.get_mut(&client).filter(|client| client.generates_commands);
        for (number, outcome) in client.map_or_default(Client::take_limit_test_outcomes) {
            match (number, outcome) {
                (OPEN_SESSION_REQUEST_ID, LimitTestOutcome::Reply(Reply::Bulk(token))) => {
                    let token = token.escape_ascii().to_string();
                    self.limit_tester.test_requests.session_token.get_or_insert(token);
                }
                (OPEN_SESSION_REQUEST_ID, _) => {}
                (_, outcome) => self.record_limit_test(number, &outcome)?,
            }
        }
        Ok(())
    }

    pub(super) fn has_pending_limit_tests(&self) -> bool {
        !self.limit_tester.request_ids_by_connection.is_empty()
            || self.clients.values().any(Client::has_pending_limit_tests)
    }

    /// Reads back and checks the keys written by the requests that tested resource limits.
    pub(super) fn verify_limit_test_keys(&mut self) -> Result<(), Failure> {
        let keys = self.limit_tester.test_requests.keys_to_check();
        let reads: Vec<_> = keys.map(|key| (key.to_owned(), call_of(["STRLEN", key]))).collect();
        let length = |outcome: &LimitTestOutcome| match outcome {
            LimitTestOutcome::Reply(Reply::Integer(length)) => usize::try_from(*length).ok(),
            _ => None,
        };
        let outcome = self.run_requests(&reads, true)?;
        let Some(lengths) = outcome.iter().map(length).collect::<Option<Vec<_>>>() else {
            return Err(self.failure("a key cannot be read in the end", format!("{outcome:?}")));
        };
        let checked = self.limit_tester.test_requests.check(&lengths);
        checked.map_err(|(what, detail)| self.failure(what, detail))
    }

    /// Sends all `calls` (key and command) at once from a new client, and returns their outcomes.
    pub(super) fn run_requests(
        &mut self,
        calls: &[(String, Vec<u8>)],
        reads: bool,
    ) -> Result<Vec<LimitTestOutcome>, Failure> {
        let timeout = self.plan.spec.election_timeout;
        let options = Options {
            operation_timeout: REPLY_TIMEOUT,
            request_timeout: timeout,
            connect_timeout: timeout,
            ..Options::default()
        };
        let (client, now) = (self.add_client(options, NEVER), self.world.now());
        // Do not split requests into pieces: pieces need server memory, so a full node could reject a piecewise `DEL`.
        self.client(client).use_default_pieces();
        for (number, (key, call)) in calls.iter().enumerate() {
            self.client(client).submit_limit_test(number, key, call, reads, now);
        }
        self.poll_client(client)?;
        self.run_while(NEVER, |run| run.clients[&client].has_pending_limit_tests())?;
        let mut outcomes = self.client(client).take_limit_test_outcomes();
        outcomes.cold_sort_by_key(|(number, _)| *number);
        self.end_client(client);
        Ok(outcomes.into_iter().map(|(_, outcome)| outcome).collect())
    }

    /// Whether every group has a replica at a cluster version that is served.
    pub(super) fn all_groups_serve(&self) -> bool {
        self.all_groups_have(ClusterVersion::is_served)
    }

    pub(super) fn all_groups_have(&self, is_wanted: fn(ClusterVersion) -> bool) -> bool {
        let replicas: Vec<_> =
            self.world.reactors().flat_map(|it| it.status(false).groups).collect();
        self.world.shard_map().groups.iter().all(|group| {
            let mut own = replicas.iter().filter(|replica| replica.group == group.id);
            own.any(|replica| is_wanted(ClusterVersion(replica.version)))
        })
    }

    fn send_native_limit_tests(&mut self, batch: &[usize]) -> Result<(), Failure> {
        let LimitTester { test_requests, random, .. } = &mut self.limit_tester;
        let active = self.clients.iter_mut().filter(|(_, client)| client.generates_commands);
        let clients: Vec<_> = active.filter(|(_, client)| !client.is_shutting_down).collect();
        let Some((&number, client)) = random.choice(clients) else { return Ok(()) };
        let now = self.world.now();
        if test_requests.session_token.is_none() {
            let open = call_of(["SESSION", "OPEN"]);
            client.submit_limit_test(OPEN_SESSION_REQUEST_ID, HASH_TAGS[0], &open, false, now);
        }
        for &number in batch {
            let trial = test_requests.begin_attempt(number);
            client.submit_limit_test(number, &trial.key, &trial.native_request(), false, now);
        }
        self.poll_client(number)
    }

    /// Sends limit tests over RESP, usually to the slot's leader so that they also run without `--resp-forward`.
    fn send_limit_tests_over_resp(&mut self, batch: Vec<usize>, slot: Slot) {
        let LimitTester { test_requests, redis_clients, request_ids_by_connection, random, .. } =
            &mut self.limit_tester;
        let leader = self.world.invariants.leader_of(self.world.shard_map().group_of(slot));
        let node = leader.filter(|_| random.u8(..4) > 0).or(random.choice(self.world.members()));
        redis_clients.node = node.expect("a cluster has members");
        let lines: Vec<_> =
            batch.iter().flat_map(|&it| test_requests.begin_attempt(it).redis_commands()).collect();
        request_ids_by_connection
            .push((redis_clients.connect(&lines, true, &mut self.world), batch));
    }

    fn collect_redis_test_replies(&mut self) -> Result<(), Failure> {
        let LimitTester { test_requests, redis_clients, request_ids_by_connection, .. } =
            &mut self.limit_tester;
        let mut outcomes = Vec::new();
        request_ids_by_connection.retain(|(connection, batch)| {
            let Some(replies) = redis_clients.replies(*connection) else { return true };
            let mut replies = replies.iter();
            for &number in batch {
                let reply = replies.nth(test_requests.get(number).redis_commands().len() - 1);
                let outcome =
                    reply.cloned().map_or(LimitTestOutcome::Unknown, LimitTestOutcome::Reply);
                outcomes.push((number, outcome));
            }
            false
        });
        outcomes.iter().try_for_each(|(number, it)| self.record_limit_test(*number, it))
    }

    fn record_limit_test(&mut self, id: usize, outcome: &LimitTestOutcome) -> Result<(), Failure> {
        let checked = self.limit_tester.test_requests.record_outcome(id, outcome, &self.plan.spec);
        let event = checked.map_err(|(what, detail)| self.failure(what, detail))?;
        self.observations.count(event);
        Ok(())
    }
}
