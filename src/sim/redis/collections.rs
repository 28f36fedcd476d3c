//! Redis clients that test hashes, lists, sets and sorted sets. `ONCE` gives their commands known outcomes.
//!
//! | promise | check |
//! |---|---|
//! | collections of any size survive crashes, snapshots and moves | each client has one of its own, and a `model` of it |
//! | every element is popped exactly once, and in order | all share two queues, whose history `queue` judges |
//! | a waiting client is never forgotten | some wait without a timeout, and in the end each is pushed an element |

mod model;
mod queue;

use std::collections::VecDeque;

use fastrand::Rng;
use model::CollectionModel;
use queue::QueueHistory;
use sunstar_base::collections::VecMap;
use sunstar_base::{Micros, Slot, Time};
use sunstar_client::Reply;

use super::observations::Observations;
use super::sender::RetryingSender;
use crate::probes::Violation;
use crate::world::{ClientEvent, World};

const PER_CLIENT_KEYS: [&str; 4] = ["hash{one}", "list{one}", "set{other}", "zset{other}"];
const LIST_QUEUE: &str = "fifo{one}";
const ZSET_QUEUE: &str = "ranked{other}";

/// The simulated clients that test Redis lists, hashes, sets and sorted sets. Empty by default.
#[derive(Debug, Default)]
pub(crate) struct CollectionClients {
    clients: VecMap<u64, Client>,
    queue_histories: VecMap<&'static str, QueueHistory>,
}

#[derive(Debug)]
struct Client {
    id: u64,
    random: Rng,
    sender: RetryingSender,
    model: CollectionModel,
    /// Whether this client unblocks the others with pushes, and so never blocks without a timeout itself.
    is_producer: bool,
    /// Whether blocking pops are sent without the exactly-once wrapper `ONCE`, as Redis client libraries send them.
    /// They then need a timeout, since a popped element may be lost.
    pops_skip_exactly_once: bool,
    /// The commands queued for the end of the run.
    final_commands: VecDeque<String>,
    pushed_element_count: u64,
    idle_until: Time,
}

impl CollectionClients {
    /// Creates the clients, numbering them from `next_client`.
    pub(crate) fn new(next_client: &mut u64, random: &mut Rng, world: &mut World) -> Self {
        world.register_slots_with_keys(PER_CLIENT_KEYS.map(|key| Slot::of_key(key.as_bytes())));
        let pops_skip_exactly_once = random.u8(..3) == 0;
        let clients = PER_CLIENT_KEYS.map(|key| {
            let id = *next_client;
            *next_client += 1;
            let client = Client {
                id,
                random: random.fork(),
                sender: RetryingSender::new(id, random.fork()),
                model: CollectionModel::new(key, world.spec.limits.reply_max, random),
                is_producer: key == PER_CLIENT_KEYS[0],
                pops_skip_exactly_once,
                final_commands: VecDeque::new(),
                pushed_element_count: 0,
                idle_until: Time(0),
            };
            (id, client)
        });
        Self { clients: VecMap::from_iter(clients), queue_histories: VecMap::new() }
    }

    /// Sends the requests that are due. Starts new commands only if `pause_us`, the mean pause, is given.
    pub(crate) fn poll(&mut self, pause_us: Option<u64>, world: &mut World) {
        self.clients.values_mut().for_each(|client| client.poll(pause_us, world));
    }

    /// Handles an event, if it belongs to a collections client.
    pub(crate) fn handle_client_event(
        &mut self,
        event: &ClientEvent,
        world: &mut World,
        observed: &mut Observations,
    ) -> Result<(), Violation> {
        let Some(client) = self.clients.get_mut(&event.client()) else { return Ok(()) };
        let sender = &mut client.sender;
        let Some(reply) = sender.handle_client_event(event, world, observed) else { return Ok(()) };
        let (command, began) = sender.command.take().expect("it was answered");
        if let Some(key) = queue_key_of(&command) {
            self.queue_histories.entry(key).or_default().unanswered_pops +=
                sender.unanswered_attempts;
        }
        match &reply {
            // Ignore the error: the group's cluster version does not support the command yet.
            Reply::Error(error) if error.starts_with("ERR unknown command") => return Ok(()),
            Reply::Error(error) => {
                return Err(("a command on a collection fails", format!("{command}: {error}")));
            }
            _ => observed.count("collection"),
        }
        let (actual, span) = (numbers_in_reply(&reply), began..world.now());
        let Some(key) = queue_key_of(&command) else {
            return client.model.apply(&command, actual.clone()).map_err(|expected| {
                let detail = format!("{command}: {actual:?}, not {expected:?}");
                ("a collection differs from its model", detail)
            });
        };
        let queue = self.queue_histories.entry(key).or_default();
        if !command.contains("POP") {
            let element = command.rsplit(' ').next().and_then(|word| word.parse().ok());
            queue.pushes.insert(element.expect("it ends in the element"), span);
        } else if let Some(first) = actual.first() {
            let was_pushed_later = queue.pushes.get(first).is_none_or(|push| push.start > began);
            if was_pushed_later && command.starts_with('B') {
                observed.count("woken");
            }
            // A sorted set's reply has each element twice: as member and as score.
            let elements = actual.iter().step_by(if key == LIST_QUEUE { 1 } else { 2 });
            queue.pops.extend(elements.map(|&element| (Some(element), span.clone())));
        } else {
            queue.pops.push((None, span));
        }
        Ok(())
    }

    pub(crate) fn pending_command(&self) -> Option<&String> {
        self.clients.values().find_map(|it| it.pending_command().or(it.final_commands.front()))
    }

    /// Unblocks the pending pop commands by queuing one push for each.
    pub(crate) fn unblock_pops(&mut self) {
        let pops = self
            .clients
            .values()
            .filter_map(Client::pending_command)
            .filter(|it| it.contains("POP"));
        for key in pops.filter_map(|pop| queue_key_of(pop)).collect::<Vec<_>>() {
            let producer = self.clients.values_mut().next().expect("there are clients");
            let push = producer.new_push_command(key);
            producer.final_commands.push_back(push);
        }
    }

    /// Reads every collection once more, and empties the queues.
    pub(crate) fn start_audit(&mut self) {
        for client in self.clients.values_mut() {
            client.final_commands.push_back(client.model.read_all_command());
            if client.is_producer {
                client.final_commands.push_back(format!("LPOP {LIST_QUEUE} 100000"));
                client.final_commands.push_back(format!("ZPOPMIN {ZSET_QUEUE} 100000"));
            }
        }
    }

    /// Checks the queues' histories. Call after `start_audit` has emptied the queues.
    pub(crate) fn check(&self) -> Result<(), Violation> {
        self.queue_histories.iter().try_for_each(|(&key, queue)| queue.check(key == LIST_QUEUE))
    }
}

impl Client {
    fn pending_command(&self) -> Option<&String> {
        self.sender.pending_command()
    }

    fn poll(&mut self, pause_us: Option<u64>, world: &mut World) {
        let now = world.now();
        if self.pending_command().is_none() {
            if let Some(command) = self.final_commands.pop_front() {
                self.sender.submit(command, false, now);
            } else if let Some(pause_us) = pause_us.filter(|_| self.idle_until <= now) {
                let command = self.random_command();
                let without_once = self.pops_skip_exactly_once && command.starts_with('B');
                self.sender.submit(command, without_once, now);
                self.idle_until = now + Micros(self.random.u64(1..=2 * pause_us));
            }
        }
        self.sender.poll(self.idle_until, world);
    }

    fn random_command(&mut self) -> String {
        let (key, pop) =
            if self.random.bool() { (LIST_QUEUE, "LPOP") } else { (ZSET_QUEUE, "ZPOPMIN") };
        match self.random.u8(..20) {
            0..4 => self.new_push_command(key),
            4 if self.is_producer => self.new_push_command(key),
            4 if !self.pops_skip_exactly_once => format!("B{pop} {key} 0"),
            4..8 => format!("B{pop} {key} {}e-3", 1 << self.random.u8(4..13)),
            8 => format!("{pop} {key} 2"),
            _ => self.model.random_command(&mut self.random),
        }
    }

    fn new_push_command(&mut self, key: &str) -> String {
        self.pushed_element_count += 1;
        let element =
            format!("{}{:06}{}", self.random.u8(1..10), self.pushed_element_count, self.id);
        if key == LIST_QUEUE {
            format!("RPUSH {key} {element}")
        } else {
            format!("ZADD {key} {element} {element}")
        }
    }
}

fn queue_key_of(command: &str) -> Option<&'static str> {
    [LIST_QUEUE, ZSET_QUEUE].into_iter().find(|&key| command.split(' ').nth(1) == Some(key))
}

fn numbers_in_reply(reply: &Reply) -> Vec<u64> {
    match reply {
        Reply::Integer(number) => vec![number.cast_unsigned()],
        Reply::Bulk(text) => Vec::from_iter(String::from_utf8_lossy(text).parse()),
        Reply::Array(replies) => replies.iter().flat_map(numbers_in_reply).collect(),
        _ => Vec::new(),
    }
}
