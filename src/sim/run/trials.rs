//! The part of a run that sends its trials, and judges them in the end.

use sunstar_base::call::call_of;
use sunstar_base::collections::ColdSort;
use sunstar_base::{ClusterVersion, ConnectionId, Micros, Slot};
use sunstar_client::{Options, Reply};

use super::{NEVER, ROUND, Run};
use crate::client::Client;
use crate::process::Process;
use crate::redis::Leavers;
use crate::trials::{Load, Told, Trials};
use crate::verdict::Failure;

/// Trials are in the slots of these tags, which other clients use too.
pub(super) const TAGS: [&str; 2] = ["tag0", "other"];

/// Volleys of a run, about, and the trials that are sent together in one, at most.
const VOLLEYS: u64 = 10;
const VOLLEY_MAX: usize = 4;

/// Stands for the number of a trial in the call that asks for the token.
const OPENING: usize = usize::MAX;

/// So long a cluster without faults may take for a call.
pub(super) const ANSWERED_WITHIN: Micros = Micros::from_secs(60);

/// Who sends the trials.
#[derive(Debug)]
pub(super) struct Tester {
    trials: Trials,
    /// Its Redis connections, one for each volley.
    pub(super) redis: Leavers,
    /// Those that are open, with their trials.
    volleys: Vec<(ConnectionId, Vec<usize>)>,
    /// Trials under `ONCE` that the next volley sends again.
    repeats: Vec<usize>,
    /// Whether all groups have been seen to undo a call that meets a limit.
    pub(super) is_upgraded: bool,
    pub(super) has_stopped: bool,
    random: fastrand::Rng,
}

impl Tester {
    pub(super) fn new(number: u64, random: fastrand::Rng) -> Self {
        Self {
            trials: Trials::default(),
            redis: Leavers::new(number, sunstar_base::NodeId::default()),
            volleys: Vec::new(),
            repeats: Vec::new(),
            is_upgraded: false,
            has_stopped: false,
            random,
        }
    }
}

impl Run<'_, '_> {
    /// Hears what Redis connections were told, and now and then sends a volley.
    pub(super) fn look_after_trials(&mut self) -> Result<(), Failure> {
        self.hear_redis_trials()?;
        let tester = &mut self.tester;
        let rounds = self.plan.stormy.0 / ROUND.0;
        if !self.busy || tester.has_stopped || tester.random.u64(..rounds) >= VOLLEYS {
            return Ok(());
        }
        self.tester.is_upgraded = self.tester.is_upgraded || self.all_groups_undo_calls();
        if !self.tester.is_upgraded {
            return Ok(());
        }
        let Tester { trials, repeats, random, .. } = &mut self.tester;
        let (is_redis, tag) =
            (self.plan.gateways.is_some() && random.bool(), TAGS[random.usize(..2)]);
        let mut volley = std::mem::take(repeats);
        volley.retain(|&number| !is_redis || trials.get(number).lines().len() == 1);
        for _ in 0..random.usize(1..=VOLLEY_MAX) {
            let number = trials.add(tag, Load::choose(&self.plan.shape, random), is_redis, random);
            volley.push(number);
            repeats.extend(trials.get(number).is_once().then_some(number));
        }
        if is_redis {
            self.send_redis_trials(volley, Slot::of_key(tag.as_bytes()));
            return Ok(());
        }
        self.send_native_trials(&volley)
    }

    /// Takes what a busy client was told of its trials.
    pub(super) fn hear_native_trials(&mut self, client: u64) -> Result<(), Failure> {
        let client = self.clients.get_mut(&client).filter(|client| client.is_busy());
        for (number, told) in client.map(Client::take_told).unwrap_or_default() {
            match (number, told) {
                (OPENING, Told::Reply(Reply::Bulk(token))) => {
                    self.tester.trials.token.get_or_insert(token.escape_ascii().to_string());
                }
                (OPENING, _) => {}
                (_, told) => self.hear(number, &told)?,
            }
        }
        Ok(())
    }

    /// Whether a trial may still be sent or answered.
    pub(super) fn awaits_trials(&self) -> bool {
        !self.tester.volleys.is_empty() || self.clients.values().any(Client::awaits_trials)
    }

    /// Reads what the trials have left behind.
    pub(super) fn audit_trials(&mut self) -> Result<(), Failure> {
        let keys = self.tester.trials.evidence();
        let reads: Vec<_> = keys.map(|key| (key.to_owned(), call_of(["STRLEN", key]))).collect();
        let length = |told: &Told| match told {
            Told::Reply(Reply::Integer(length)) => usize::try_from(*length).ok(),
            _ => None,
        };
        let told = self.ask(&reads, true)?;
        let Some(lengths) = told.iter().map(length).collect::<Option<Vec<_>>>() else {
            return Err(self.failure("a key cannot be read in the end", format!("{told:?}")));
        };
        self.tester.trials.check(&lengths).map_err(|(what, detail)| self.failure(what, detail))
    }

    /// Has a new client send calls, each with its key, all at once. Returns what became of each.
    pub(super) fn ask(
        &mut self,
        calls: &[(String, Vec<u8>)],
        reads: bool,
    ) -> Result<Vec<Told>, Failure> {
        let timeout = self.plan.shape.election_timeout;
        let options = Options {
            operation_timeout: ANSWERED_WITHIN,
            request_timeout: timeout,
            connect_timeout: timeout,
            ..Options::default()
        };
        let (client, now) = (self.add_client(options, NEVER), self.world.now());
        // Pieces need memory, so a staged `DEL` may be refused.
        self.client(client).restore_pieces();
        for (number, (key, call)) in calls.iter().enumerate() {
            self.client(client).begin_trial(number, key, call, reads, now);
        }
        self.serve(client)?;
        self.go_on_while(NEVER, |run| run.clients[&client].awaits_trials())?;
        let mut told = self.client(client).take_told();
        told.cold_sort_by_key(|(number, _)| *number);
        self.end_client(client);
        Ok(told.into_iter().map(|(_, told)| told).collect())
    }

    /// Whether every group has a replica that has reached the version whose calls are whole.
    pub(super) fn all_groups_undo_calls(&self) -> bool {
        let processes = self.world.nodes.values().filter_map(|node| node.process.as_ref());
        let cores = processes.flat_map(Process::cores);
        let replicas: Vec<_> = cores.flat_map(|core| core.reactor.status(false).groups).collect();
        self.world.map().groups.iter().all(|group| {
            let mut own = replicas.iter().filter(|replica| replica.group == group.id);
            own.any(|replica| ClusterVersion(replica.version).rules().undoes_calls())
        })
    }

    fn send_native_trials(&mut self, volley: &[usize]) -> Result<(), Failure> {
        let Tester { trials, random, .. } = &mut self.tester;
        let takes = |(_, client): &(&u64, &mut Client)| client.is_busy() && !client.is_leaving();
        let clients: Vec<_> = self.clients.iter_mut().filter(takes).collect();
        let Some((&number, client)) = random.choice(clients) else { return Ok(()) };
        let now = self.world.now();
        if trials.token.is_none() {
            client.begin_trial(OPENING, TAGS[0], &call_of(["SESSION", "OPEN"]), false, now);
        }
        for &number in volley {
            let trial = trials.attempt(number);
            client.begin_trial(number, &trial.key, &trial.call(), false, now);
        }
        self.serve(number)
    }

    /// Mostly to the node that leads the slot's group, so that it runs without `--resp-forward` too.
    fn send_redis_trials(&mut self, volley: Vec<usize>, slot: Slot) {
        let Tester { trials, redis, volleys, random, .. } = &mut self.tester;
        let leader = self.world.invariants.leader_of(self.world.map().group_of(slot));
        let node = leader.filter(|_| random.u8(..4) > 0).or(random.choice(self.world.members()));
        redis.turn_to(node.expect("a cluster has members"));
        let lines: Vec<_> = volley.iter().flat_map(|&it| trials.attempt(it).lines()).collect();
        volleys.push((redis.say(&lines, true, &mut self.world), volley));
    }

    fn hear_redis_trials(&mut self) -> Result<(), Failure> {
        let Tester { trials, redis, volleys, .. } = &mut self.tester;
        let mut heard = Vec::new();
        volleys.retain(|(connection, volley)| {
            let Some(replies) = redis.replies(*connection) else { return true };
            let mut replies = replies.iter();
            for &number in volley {
                let reply = replies.nth(trials.get(number).lines().len() - 1);
                heard.push((number, reply.cloned().map_or(Told::Unknown, Told::Reply)));
            }
            false
        });
        heard.iter().try_for_each(|(number, told)| self.hear(*number, told))
    }

    fn hear(&mut self, number: usize, told: &Told) -> Result<(), Failure> {
        let heard = self.tester.trials.told(number, told, &self.plan.shape);
        let event = heard.map_err(|(what, detail)| self.failure(what, detail))?;
        self.ledger.count(event);
        Ok(())
    }
}
