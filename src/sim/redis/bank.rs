//! Redis clients of transactions across groups. They move money, tokens and members between keys of several slots.
//!
//! | promise | check |
//! |---|---|
//! | a transaction is whole, and nobody sees half of it | every read of all accounts, lists or sets finds their sum |
//! | it runs once under `ONCE`, and a later read sees it | each teller counts its transfers in a key of its own |
//! | a held slot runs what it has answered | members that are popped at random are neither lost nor doubled |
//! | other work on a held slot waits, and runs once | a second count, in the slot of an account |
//! | commands on the whole keyspace see one moment | `KEYS` finds balanced accounts; marks are flushed all or none |
//! | nothing stays held | the last audit gets its reply |

use fastrand::Rng;
use sunstar_base::{Micros, Slot, Time};
use sunstar_client::Reply;

use super::caller::Caller;
use super::ledger::Ledger;
use crate::witness::Broken;
use crate::world::{Happened, World};

const TELLERS: usize = 3;

/// Each stands for a slot, which has an account, a list and a set.
const PLACES: [&str; 4] = ["{north}", "{east}", "{south}", "{west}"];

/// Tokens in the lists, and members in the sets.
const PIECES: i64 = 12;

/// The amount depends on the account, on the time and on chance, so that each attempt would ask for another.
const TRANSFER: &str =
    "local amount = math.random(9) + redis.call('time')[2] % 7 + redis.call('decr', KEYS[2]) % 3
    redis.call('decrby', KEYS[2], amount) redis.call('incrby', KEYS[3], amount + 1)
    return redis.call('incr', KEYS[1])";

/// Needs the same of other slots whatever its home holds.
const BLIND_TRANSFER: &str = "redis.call('decrby', KEYS[2], 5) redis.call('incrby', KEYS[3], 5) return redis.call('incr', KEYS[1])";

const MOVE_MEMBER: &str = "local member = redis.call('spop', KEYS[2])
    if member then redis.call('sadd', KEYS[3], member) end return redis.call('incr', KEYS[1])";

/// The choice of [`RENEW_MARKS`]. Those below it repeat the twelve others.
const RENEWAL: u8 = 24;

/// Uses the whole keyspace. Its marks are in a database of their own, and one in each slot of an account.
const RENEW_MARKS: &str = "local sum = 0
    for _, key in ipairs(redis.call('keys', '{*}money') or {}) do sum = sum + (redis.call('get', key) or 0) end
    redis.call('select', 15) local marks = redis.call('dbsize') redis.call('flushdb')
    for n = 2, #KEYS do redis.call('set', KEYS[n] .. math.random(99), 1) end redis.call('select', 0)
    if sum ~= 0 or marks % (#KEYS - 1) ~= 0 or marks >= #KEYS then return {sum, marks} end
    return redis.call('incr', KEYS[1])";

#[derive(Debug, Default)]
pub(crate) struct Bank {
    tellers: Vec<Teller>,
    /// Whether lists and sets have been filled.
    is_open: bool,
}

#[derive(Debug)]
struct Teller {
    number: u64,
    random: Rng,
    caller: Caller,
    expected: Expected,
    /// Its transactions, and its commands on one slot.
    counts: [i64; 2],
    rests_until: Time,
}

#[derive(Clone, Debug)]
enum Expected {
    Opened,
    /// One more than this one of its counts.
    Count(usize),
    Token,
    /// Accounts that add up to nothing, and then at least the transactions that each teller had been told of.
    Accounts(Vec<i64>),
    /// The sum of the accounts, and how many tokens, members and different members there are.
    Sums,
}

impl Bank {
    pub(crate) fn new(next_client: &mut u64, random: &mut Rng, world: &mut World) -> Self {
        world.name_slots(PLACES.map(|place| Slot::of_key(place.as_bytes())));
        let numbers = *next_client..*next_client + TELLERS as u64;
        *next_client = numbers.end;
        let teller = |number| Teller {
            number,
            random: random.fork(),
            caller: Caller::new(number, random.fork()),
            expected: Expected::Token,
            counts: [0; 2],
            rests_until: Time(0),
        };
        Self { tellers: numbers.map(teller).collect(), is_open: false }
    }

    pub(crate) fn has(&self, number: u64) -> bool {
        self.tellers.iter().any(|teller| teller.number == number)
    }

    /// A command that has no reply yet.
    pub(crate) fn outstanding(&self) -> Option<&String> {
        self.tellers.iter().find_map(|it| it.caller.command.as_ref().map(|(command, _)| command))
    }

    /// Sends what is due. With a mean pause, it also begins new commands.
    pub(crate) fn serve(&mut self, pause_us: Option<u64>, world: &mut World) {
        let now = world.now();
        for at in 0..self.tellers.len() {
            let teller = &mut self.tellers[at];
            if let Some(pause_us) = pause_us
                && teller.caller.command.is_none()
                && teller.rests_until <= now
            {
                teller.rests_until = now + Micros(teller.random.u64(1..=2 * pause_us));
                // A look at all slots takes much work, and too long if that is cut into tiny slices.
                let limits = world.shape.limits;
                let may_renew = limits.work_max > 1_000_000 && limits.slice_work >= 1 << 12;
                let choice = teller.random.u8(..if may_renew { RENEWAL + 1 } else { RENEWAL });
                self.begin(at, choice, now);
            }
            let teller = &mut self.tellers[at];
            teller.caller.serve(teller.rests_until, world);
        }
    }

    /// Reads everything once more.
    pub(crate) fn audit(&mut self, now: Time) {
        for (at, choice) in
            (0..self.tellers.len()).zip(0..2).filter(|_| self.is_open).collect::<Vec<_>>()
        {
            self.begin(at, choice, now);
        }
    }

    pub(crate) fn handle(
        &mut self,
        (number, happened): (u64, &Happened),
        world: &mut World,
        ledger: &mut Ledger,
    ) -> Result<(), Broken> {
        let teller = self.tellers.iter_mut().find(|it| it.number == number).expect("it has it");
        let Some(reply) = teller.caller.handle(happened, world, ledger) else { return Ok(()) };
        let (command, _) = teller.caller.command.take().expect("it was answered");
        let event = match (&teller.expected, &reply) {
            // The gateway has not heard of the cluster's version yet.
            (_, Reply::Error(error))
                if [
                    "CROSSSLOT",
                    "ERR unknown command",
                    "ERR scripts need",
                    "ERR a script can use",
                ]
                .iter()
                .any(|it| error.starts_with(it)) =>
            {
                return Ok(());
            }
            (Expected::Opened, Reply::Null) => {
                self.is_open = true;
                return Ok(());
            }
            (&Expected::Count(which), &Reply::Integer(count))
                if count == teller.counts[which] + 1 =>
            {
                teller.counts[which] = count;
                ["transfer across slots", "write beside transfers"][which]
            }
            (Expected::Token, Reply::Bulk(_) | Reply::Null) => "element moved across slots",
            (Expected::Accounts(told), Reply::Array(values)) if are_balanced(values, told) => {
                "read across slots"
            }
            (Expected::Sums, Reply::Array(sums))
                if *sums == [0, PIECES, PIECES, PIECES].map(Reply::Integer) =>
            {
                "audit across slots"
            }
            (expected, reply) => {
                let detail =
                    format!("{command}: {reply:?}, not {expected:?} after {:?}", teller.counts);
                return Err(("a transaction across groups has a wrong reply", detail));
            }
        };
        ledger.count(event);
        Ok(())
    }

    fn begin(&mut self, at: usize, choice: u8, now: Time) {
        let told: Vec<_> = self.tellers.iter().map(|teller| teller.counts[0]).collect();
        let teller = &mut self.tellers[at];
        let [from, to] = [(); 2].map(|()| PLACES[teller.random.usize(..PLACES.len())]);
        let moving = |script: &str, kind: &str| {
            let command =
                format!("EVAL {} 3 {} {from}{kind} {to}{kind}", word(script), count_key(at));
            (command, Expected::Count(0))
        };
        let (command, expected) = match choice % 12 {
            _ if !self.is_open && at > 0 => return,
            _ if !self.is_open => {
                let fill = format!(
                    "for n = 1, {PIECES} do redis.call('rpush', KEYS[1], n) redis.call('sadd', KEYS[2], n) end"
                );
                (
                    format!("EVAL {} 2 {}list {}set", word(&fill), PLACES[0], PLACES[1]),
                    Expected::Opened,
                )
            }
            // It stops all other work for a moment, so it is rare.
            _ if choice == RENEWAL => {
                let (script, marks) = (word(RENEW_MARKS), PLACES.join(" "));
                let keys = PLACES.len() + 1;
                (format!("EVAL {script} {keys} {} {marks}", count_key(at)), Expected::Count(0))
            }
            0 => {
                let sums = "local sums, sets = {0, 0, 0}, {}
                    for n = 1, #KEYS, 3 do sums[1] = sums[1] + (redis.call('get', KEYS[n]) or 0)
                    sums[2] = sums[2] + (redis.call('llen', KEYS[n + 1]) or 0)
                    sums[3] = sums[3] + (redis.call('scard', KEYS[n + 2]) or 0) sets[#sets + 1] = KEYS[n + 2] end
                    sums[4] = #redis.call('sunion', unpack(sets)) return sums";
                let keys = PLACES.map(|place| format!("{place}money {place}list {place}set"));
                (
                    format!("EVAL_RO {} {} {}", word(sums), 3 * PLACES.len(), keys.join(" ")),
                    Expected::Sums,
                )
            }
            1..4 => {
                let keys = PLACES
                    .map(|place| format!("{place}money"))
                    .into_iter()
                    .chain((0..TELLERS).map(count_key));
                (format!("MGET {}", keys.collect::<Vec<_>>().join(" ")), Expected::Accounts(told))
            }
            4..6 => moving(TRANSFER, "money"),
            6..8 => moving(BLIND_TRANSFER, "money"),
            8..10 => moving(MOVE_MEMBER, "set"),
            10 => (format!("LMOVE {from}list {to}list LEFT RIGHT"), Expected::Token),
            _ => (format!("INCR {}beside{at}", PLACES[at]), Expected::Count(1)),
        };
        teller.expected = expected;
        teller.caller.begin(command, false, now);
    }
}

/// The last teller's count is in a slot of its own.
fn count_key(teller: usize) -> String {
    format!("{}count{teller}", if teller + 1 < TELLERS { PLACES[teller] } else { "" })
}

fn are_balanced(values: &[Reply], told: &[i64]) -> bool {
    let number = |value: &Reply| match value {
        Reply::Bulk(text) => sunstar_base::decimal::read(text).unwrap_or(i64::MIN / 16),
        _ => 0,
    };
    let (accounts, counts) = values.split_at(PLACES.len());
    accounts.iter().map(number).sum::<i64>() == 0
        && counts.iter().map(number).zip(told).all(|(count, told)| count >= *told)
}

/// A command's words are separated by spaces, and Lua takes tabs for them.
fn word(source: &str) -> String {
    source.split_whitespace().collect::<Vec<_>>().join("\t")
}
