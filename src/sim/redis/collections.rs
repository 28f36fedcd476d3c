//! Redis clients of hashes, lists, sets and sorted sets. `ONCE` gives their commands known outcomes.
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
use model::Model;
use queue::Queue;
use sunstar_base::collections::VecMap;
use sunstar_base::{Micros, Slot, Time};
use sunstar_client::Reply;

use super::caller::Caller;
use super::ledger::Ledger;
use crate::witness::Broken;
use crate::world::{Happened, World};

/// One for each client.
const OWN_KEYS: [&str; 4] = ["hash{one}", "list{one}", "set{other}", "zset{other}"];
const LIST: &str = "fifo{one}";
const RANKED: &str = "ranked{other}";

/// All these clients of a run; by default there are none.
#[derive(Debug, Default)]
pub(crate) struct Collections {
    clients: VecMap<u64, Client>,
    queues: VecMap<&'static str, Queue>,
}

#[derive(Debug)]
struct Client {
    number: u64,
    random: Rng,
    caller: Caller,
    model: Model,
    /// The first client never waits without a timeout, so that it can feed those that do.
    is_feeder: bool,
    /// Whether it waits without `ONCE`, as libraries do. Then it sets a timeout: what it is fed may be lost.
    waits_bare: bool,
    /// Commands that the end of the run asks for.
    script: VecDeque<String>,
    pushed: u64,
    rests_until: Time,
}

impl Collections {
    /// Takes the clients' numbers from `next_client`.
    pub(crate) fn new(next_client: &mut u64, random: &mut Rng, world: &mut World) -> Self {
        world.name_slots(OWN_KEYS.map(|key| Slot::of_key(key.as_bytes())));
        let waits_bare = random.u8(..3) == 0;
        let clients = OWN_KEYS.map(|key| {
            let number = *next_client;
            *next_client += 1;
            let client = Client {
                number,
                random: random.fork(),
                caller: Caller::new(number, random.fork()),
                model: Model::new(key, world.shape.limits.reply_max, random),
                is_feeder: key == OWN_KEYS[0],
                waits_bare,
                script: VecDeque::new(),
                pushed: 0,
                rests_until: Time(0),
            };
            (number, client)
        });
        Self { clients: VecMap::from_iter(clients), queues: VecMap::new() }
    }

    /// Sends what is due. With a mean pause, clients also begin new commands.
    pub(crate) fn serve(&mut self, pause_us: Option<u64>, world: &mut World) {
        self.clients.values_mut().for_each(|client| client.serve(pause_us, world));
    }

    /// Takes an event of the client `number`, if that is one of these.
    pub(crate) fn handle(
        &mut self,
        number: u64,
        happened: &Happened,
        world: &mut World,
        ledger: &mut Ledger,
    ) -> Result<(), Broken> {
        let Some(client) = self.clients.get_mut(&number) else { return Ok(()) };
        let Some(reply) = client.caller.handle(happened, world, ledger) else { return Ok(()) };
        let (command, began) = client.caller.command.take().expect("it was answered");
        if let Some(key) = queue_of(&command) {
            self.queues.entry(key).or_default().unanswered += client.caller.unanswered;
        }
        match &reply {
            // The group has not been upgraded yet.
            Reply::Error(error) if error.starts_with("ERR unknown command") => return Ok(()),
            Reply::Error(error) => {
                return Err(("a command on a collection fails", format!("{command}: {error}")));
            }
            _ => ledger.count("collection"),
        }
        let (told, span) = (numbers(&reply), began..world.now());
        let Some(key) = queue_of(&command) else {
            return client.model.apply(&command, told.clone()).map_err(|expected| {
                (
                    "a collection differs from its model",
                    format!("{command}: {told:?}, not {expected:?}"),
                )
            });
        };
        let queue = self.queues.entry(key).or_default();
        if !command.contains("POP") {
            let element = command.rsplit(' ').next().and_then(|word| word.parse().ok());
            queue.pushes.insert(element.expect("it ends in the element"), span);
        } else if let Some(first) = told.first() {
            if queue.pushes.get(first).is_none_or(|push| push.start > began)
                && command.starts_with('B')
            {
                ledger.count("woken");
            }
            // A sorted set tells each element twice: as member and as score.
            let elements = told.iter().step_by(if key == LIST { 1 } else { 2 });
            queue.pops.extend(elements.map(|&element| (Some(element), span.clone())));
        } else {
            queue.pops.push((None, span));
        }
        Ok(())
    }

    /// A command that has no reply yet.
    pub(crate) fn outstanding(&self) -> Option<&String> {
        self.clients.values().find_map(|it| it.command().or(it.script.front()))
    }

    /// Pushes an element for every pop under way.
    pub(crate) fn feed(&mut self) {
        let pops =
            self.clients.values().filter_map(Client::command).filter(|it| it.contains("POP"));
        for key in pops.filter_map(|pop| queue_of(pop)).collect::<Vec<_>>() {
            let feeder = self.clients.values_mut().next().expect("there are clients");
            let push = feeder.push(key);
            feeder.script.push_back(push);
        }
    }

    /// Reads every collection once more, and empties the queues.
    pub(crate) fn audit(&mut self) {
        for client in self.clients.values_mut() {
            client.script.push_back(client.model.read_all());
            if client.is_feeder {
                client
                    .script
                    .extend([format!("LPOP {LIST} 100000"), format!("ZPOPMIN {RANKED} 100000")]);
            }
        }
    }

    /// Judges the queues after the audit.
    pub(crate) fn check(&self) -> Result<(), Broken> {
        self.queues.iter().try_for_each(|(&key, queue)| queue.check(key == LIST))
    }
}

impl Client {
    fn command(&self) -> Option<&String> {
        self.caller.command.as_ref().map(|(command, _)| command)
    }

    fn serve(&mut self, pause_us: Option<u64>, world: &mut World) {
        let now = world.now();
        if self.command().is_none() {
            if let Some(command) = self.script.pop_front() {
                self.caller.begin(command, false, now);
            } else if let Some(pause_us) = pause_us.filter(|_| self.rests_until <= now) {
                let command = self.choose();
                let is_bare = self.waits_bare && command.starts_with('B');
                self.caller.begin(command, is_bare, now);
                self.rests_until = now + Micros(self.random.u64(1..=2 * pause_us));
            }
        }
        self.caller.serve(self.rests_until, world);
    }

    fn choose(&mut self) -> String {
        let (key, pop) = if self.random.bool() { (LIST, "LPOP") } else { (RANKED, "ZPOPMIN") };
        match self.random.u8(..20) {
            0..4 => self.push(key),
            4 if self.is_feeder => self.push(key),
            4 if !self.waits_bare => format!("B{pop} {key} 0"),
            4..8 => format!("B{pop} {key} {}e-3", 1 << self.random.u8(4..13)),
            8 => format!("{pop} {key} 2"),
            _ => self.model.choose(&mut self.random),
        }
    }

    fn push(&mut self, key: &str) -> String {
        self.pushed += 1;
        let element = format!("{}{:06}{}", self.random.u8(1..10), self.pushed, self.number);
        if key == LIST {
            format!("RPUSH {key} {element}")
        } else {
            format!("ZADD {key} {element} {element}")
        }
    }
}

fn queue_of(command: &str) -> Option<&'static str> {
    [LIST, RANKED].into_iter().find(|&key| command.split(' ').nth(1) == Some(key))
}

/// All numbers in a reply, whether integers or strings.
fn numbers(reply: &Reply) -> Vec<u64> {
    match reply {
        Reply::Integer(number) => vec![number.cast_unsigned()],
        Reply::Bulk(text) => Vec::from_iter(String::from_utf8_lossy(text).parse()),
        Reply::Array(replies) => replies.iter().flat_map(numbers).collect(),
        _ => Vec::new(),
    }
}
