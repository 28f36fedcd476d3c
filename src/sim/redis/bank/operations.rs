//! The operations of the bank workload, and their Redis commands.

use fastrand::Rng;

use self::BankOperation::{
    Audit, CheckKeyAfterPersist, CountListElements, FindMovingKey, IncrementCounter, Initialize,
    MoveKey, MoveListElement, MoveListElementBlocking, Persist, ReadAccounts, ReadCounter,
    RewriteMarkerKeys, ScanForMovingKey, SetExpiring, SingleSlotWrite, Transfer,
};
use self::CommandForm::{Native, RedisCommand, Script};
use super::BANK_CLIENTS;
use crate::redis::sender::COMMAND_SEPARATOR;

/// The branches of the bank-transfer workload. Each is one slot that holds an account, a list and a set.
const BANK_BRANCHES: [&str; 4] = ["north", "east", "south", "west"];

/// The number of elements that the workload's lists hold together. Its sets hold the same number.
pub(super) const TOTAL_ELEMENTS: i64 = 12;

/// The index of the bank branch whose slot holds the shared counter.
const BANK_BRANCH_WITH_COUNTER: usize = 0;

/// A bank transfer script whose amount depends on the balance, the time and the RNG, so it differs per attempt.
/// `SET` always gives the same reply, so only the validation of the `GET` keeps another transfer from being lost.
const TRANSFER_SCRIPT: &str =
    "local amount = math.random(9) + redis.call('time')[2] % 7 + redis.call('decr', KEYS[2]) % 3
    redis.call('decrby', KEYS[2], amount)
    redis.call('set', KEYS[3], (redis.call('get', KEYS[3]) or 0) + amount + 1, 'keepttl')
    return redis.call('incr', KEYS[1])";

/// A script that transfers a fixed amount, so that its writes to the accounts do not depend on any value it reads.
const FIXED_AMOUNT_TRANSFER_SCRIPT: &str = "redis.call('decrby', KEYS[2], 5) redis.call('incrby', KEYS[3], 5) return redis.call('incr', KEYS[1])";

const MOVE_MEMBER_SCRIPT: &str = "local member = redis.call('spop', KEYS[2])
    if member then redis.call('sadd', KEYS[3], member) end return redis.call('incr', KEYS[1])";

/// A script that tests whole-keyspace commands: it checks the bank's balances, then flushes and refills database 15
/// with one key per bank branch.
const WHOLE_KEYSPACE_SCRIPT: &str = "local sum = 0
    for _, key in ipairs(redis.call('keys', '*money') or {}) do sum = sum + (redis.call('get', key) or 0) end
    redis.call('select', 15) local marks = redis.call('dbsize') redis.call('flushdb')
    for n = 2, #KEYS do redis.call('set', KEYS[n] .. math.random(99), 1) end redis.call('select', 0)
    if sum ~= 0 or marks % (#KEYS - 1) ~= 0 or marks >= #KEYS then return {sum, marks} end
    return redis.call('incr', KEYS[1])";

const INIT_SCRIPT: &str =
    "for n = 1, ARGV[1] do redis.call('rpush', KEYS[1], n) redis.call('sadd', KEYS[2], n) end
    for n = 3, #KEYS do redis.call('set', KEYS[n], 1) end";

const AUDIT_SCRIPT: &str = "local sums, sets = {0, 0, 0}, {}
    for n = 1, #KEYS, 3 do sums[1] = sums[1] + (redis.call('get', KEYS[n]) or 0)
    sums[2] = sums[2] + (redis.call('llen', KEYS[n + 1]) or 0)
    sums[3] = sums[3] + (redis.call('scard', KEYS[n + 2]) or 0) sets[#sets + 1] = KEYS[n + 2] end
    sums[4] = #redis.call('sunion', unpack(sets)) return sums";

const INCREMENT_SCRIPT: &str = "redis.call('incr', KEYS[1]) return redis.call('incr', KEYS[2])";

/// A script that moves a key between slots, so that a non-atomic read could find it in neither. The destination is the
/// slot that decides the commit, which takes no lock.
const MOVE_KEY_SCRIPT: &str = "redis.call('del', KEYS[2]) redis.call('set', KEYS[1], 1) return 1";

/// A whole-keyspace script that counts the keys matching a pattern.
const COUNT_KEYS_SCRIPT: &str = "return #(redis.call('keys', ARGV[1]) or {})";

const PERSIST_SCRIPT: &str = "return redis.call('persist', KEYS[2])";

/// The kind of operations that all bank clients perform in one round.
#[derive(Clone, Copy, Debug)]
pub(super) enum BankRoundKind {
    Transfers,
    SharedCounter,
    /// Moves one key between the given bank branch's slot and the next branch's, while other clients read it.
    MovingKey(usize),
    ExpiringKeys,
    /// Moves elements by a blocking command, amid transactions on the same lists with which it may share a commit.
    Queues,
}

/// One operation of a bank client. Numbers are branch indexes unless stated otherwise.
#[derive(Clone, Copy, Debug)]
pub(super) enum BankOperation {
    Initialize,
    Audit,
    ReadAccounts,
    /// Moves money between two slots with a script. Holds the script, the keys' suffix, and the two slots' indices.
    Transfer(&'static str, &'static str, usize, usize),
    MoveListElement(usize, usize),
    MoveListElementBlocking(usize, usize),
    /// Counts the elements of all lists in a `MULTI` that also writes, beginning at the given bank branch.
    CountListElements(usize),
    RewriteMarkerKeys,
    SingleSlotWrite,
    IncrementCounter(CommandForm),
    ReadCounter(CommandForm),
    /// Moves a key between the slots of the given bank branch and the next one: forward if `true`, else back.
    MoveKey(usize, bool),
    FindMovingKey(usize),
    /// Uses `KEYS` to look for a key that other operations move between the test slot at this index and the next.
    ScanForMovingKey(usize),
    /// Sets the client's key with a TTL of the given milliseconds.
    SetExpiring(usize, u32),
    /// Removes the TTL of the client's key in a transaction.
    Persist(usize),
    /// Checks that the client's expiring key still exists if and only if `Persist` removed its TTL in time.
    CheckKeyAfterPersist(usize, bool),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum CommandForm {
    /// A command that the gateway translates to a native operation.
    Native,
    RedisCommand,
    /// A script whose first key is in the slot of the given bank branch. If the flag is set, it is sent without the
    /// exactly-once wrapper `ONCE`, so gateways may merge it with other requests.
    Script(usize, bool),
}

#[derive(Clone, Debug)]
pub(super) enum ExpectedReply {
    Initialized,
    /// A write counter of the client, plus one. Counter 0 counts its transactions, and 1 its single-slot writes.
    NextWriteCount(usize),
    ListElement,
    /// The lengths of all lists, and the reply to a `SET`.
    ListLengths,
    /// Expects account balances that sum to zero, then one transaction count per client, each at least the value here.
    Balances(Vec<i64>),
    /// The total balance, and the numbers of list elements, set members and distinct set members.
    AuditTotals,
    /// A unique counter value greater than the given bound.
    CounterAbove(i64),
    /// A counter value no less than the given bound.
    CounterAtLeast(i64),
    OneKeyFound,
    TtlSet(usize),
    PersistResult(usize),
    KeyExists(bool),
}

/// The key prefix of each bank branch, with the hash tag that selects the branch's slot.
#[derive(Debug, Default)]
pub(super) struct KeyPrefixes([String; BANK_BRANCHES.len()]);

impl BankRoundKind {
    pub(super) fn choose(random: &mut Rng) -> Self {
        match random.u8(..10) {
            0..3 => Self::Transfers,
            3..5 => Self::SharedCounter,
            5..7 => Self::MovingKey(random.usize(..BANK_BRANCHES.len())),
            7 => Self::ExpiringKeys,
            _ => Self::Queues,
        }
    }

    /// Picks the next operation for the client with index `at`.
    pub(super) fn pick_next(self, at: usize, may_use_all: bool, random: &mut Rng) -> BankOperation {
        let [from, to] = [(); 2].map(|()| random.usize(..BANK_BRANCHES.len()));
        let script = |omits_once| Script(from, omits_once);
        let mode = [Native, RedisCommand, script(false), script(true)][to];
        match (self, random.u8(..24)) {
            (Self::Transfers, 0..2) => Audit,
            (Self::Transfers, 2..7) => ReadAccounts,
            (Self::Transfers, 7..11) => Transfer(TRANSFER_SCRIPT, "money", from, to),
            (Self::Transfers, 11..15) => Transfer(FIXED_AMOUNT_TRANSFER_SCRIPT, "money", from, to),
            (Self::Transfers, 15..19) => Transfer(MOVE_MEMBER_SCRIPT, "set", from, to),
            (Self::Transfers, 19..21) => MoveListElement(from, to),
            // This whole-keyspace script briefly blocks all other work, so it is rare.
            (Self::Transfers, 21) if may_use_all => RewriteMarkerKeys,
            (Self::Transfers, _) => SingleSlotWrite,
            (Self::SharedCounter, 0..16) => IncrementCounter(mode),
            (Self::SharedCounter, _) => ReadCounter(mode),
            (Self::MovingKey(place), _) if at < 2 => MoveKey(place, at == 0),
            (Self::MovingKey(place), 0..6) if may_use_all => ScanForMovingKey(place),
            (Self::MovingKey(place), _) => FindMovingKey(place),
            (Self::ExpiringKeys, _) => SetExpiring(from, 1 << random.u32(1..9)),
            (Self::Queues, 0..12) => MoveListElementBlocking(from, to),
            (Self::Queues, _) => CountListElements(from),
        }
    }
}

impl BankOperation {
    /// Whether the operation is sent without the exactly-once wrapper `ONCE`. A retry may run it twice, which does no
    /// harm: a counter skips a number, and a second move keeps the sum of the elements.
    pub(super) const fn skips_exactly_once(self) -> bool {
        matches!(
            self,
            IncrementCounter(Native | Script(_, true))
                | MoveListElementBlocking(..)
                | CountListElements(_)
        )
    }
}

impl KeyPrefixes {
    /// Builds each bank branch's key prefix from the hash `tags`. Any remaining branches use their names as tags.
    pub(super) fn new(mut tags: impl Iterator<Item = String>) -> Self {
        Self(BANK_BRANCHES.map(|name| tags.next().unwrap_or_else(|| format!("{{{name}}}")) + name))
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &String> {
        self.0.iter()
    }

    /// Returns the command line for an operation of the client with index `at`.
    pub(super) fn command_line_for(&self, operation: BankOperation, at: usize) -> String {
        let (count, tickets) =
            (self.txn_counter_key(at), self.key(BANK_BRANCH_WITH_COUNTER, "tickets"));
        let expiring_key = |place| self.key(place, &format!("loan{at}"));
        let everywhere = |kind| (0..BANK_BRANCHES.len()).map(move |place| self.key(place, kind));
        match operation {
            Initialize => {
                let moving_keys = (0..BANK_BRANCHES.len()).map(|it| self.moving_key(it, false));
                let keys = [self.key(0, "list"), self.key(1, "set")].into_iter().chain(moving_keys);
                format!("{} {TOTAL_ELEMENTS}", script_command("EVAL", INIT_SCRIPT, keys))
            }
            Audit => {
                let keys_of = |place| ["money", "list", "set"].map(|kind| self.key(place, kind));
                script_command("EVAL_RO", AUDIT_SCRIPT, (0..BANK_BRANCHES.len()).flat_map(keys_of))
            }
            ReadAccounts => {
                let keys =
                    everywhere("money").chain((0..BANK_CLIENTS).map(|at| self.txn_counter_key(at)));
                format!("MGET {}", keys.collect::<Vec<_>>().join(" "))
            }
            Transfer(source, kind, from, to) => {
                script_command("EVAL", source, [count, self.key(from, kind), self.key(to, kind)])
            }
            MoveListElement(from, to) => {
                format!("LMOVE {} {} LEFT RIGHT", self.key(from, "list"), self.key(to, "list"))
            }
            MoveListElementBlocking(from, to) => {
                format!(
                    "BLMOVE {} {} LEFT RIGHT 0.02",
                    self.key(from, "list"),
                    self.key(to, "list")
                )
            }
            CountListElements(first) => {
                let mut commands = vec!["MULTI".to_owned()];
                let places = first..first + BANK_BRANCHES.len();
                commands.extend(places.map(|it| format!("LLEN {}", self.key(it, "list"))));
                commands
                    .extend([format!("SET {} 1", self.key(first, "counted")), "EXEC".to_owned()]);
                commands.join(COMMAND_SEPARATOR)
            }
            RewriteMarkerKeys => {
                let keys = [count].into_iter().chain(everywhere("mark"));
                script_command("EVAL", WHOLE_KEYSPACE_SCRIPT, keys)
            }
            SingleSlotWrite => {
                format!("INCR {}", self.key(at, &format!("beside{at}")))
            }
            IncrementCounter(Native | RedisCommand) => format!("INCR {tickets}"),
            IncrementCounter(Script(place, _)) => {
                script_command("EVAL", INCREMENT_SCRIPT, [self.key(place, "stubs"), tickets])
            }
            ReadCounter(Native) => format!("GET {tickets}"),
            ReadCounter(RedisCommand) => {
                script_command("EVAL_RO", "return redis.call('get', KEYS[1])", [tickets])
            }
            ReadCounter(Script(place, _)) => {
                let keys = [self.key(place, "stubs"), tickets];
                script_command("EVAL_RO", "return redis.call('get', KEYS[2])", keys)
            }
            MoveKey(place, onwards) => {
                let keys = [onwards, !onwards].map(|it| self.moving_key(place, it));
                script_command("EVAL", MOVE_KEY_SCRIPT, keys)
            }
            FindMovingKey(place) => {
                format!("EXISTS {} {}", self.moving_key(place, false), self.moving_key(place, true))
            }
            ScanForMovingKey(place) => {
                format!("{} *baton{place}", script_command("EVAL", COUNT_KEYS_SCRIPT, [count]))
            }
            SetExpiring(place, ms) => {
                format!("SET {} 1 PX {ms}", expiring_key(place))
            }
            Persist(place) => script_command("EVAL", PERSIST_SCRIPT, [count, expiring_key(place)]),
            CheckKeyAfterPersist(place, _) => {
                format!("EXISTS {}", expiring_key(place))
            }
        }
    }

    /// Returns the key with suffix `kind` in the slot of bank branch `place`, modulo the number of branches.
    fn key(&self, place: usize, kind: &str) -> String {
        format!("{}{kind}", self.0[place % BANK_BRANCHES.len()])
    }

    fn moving_key(&self, place: usize, is_in_next: bool) -> String {
        self.key(place + usize::from(is_in_next), &format!("baton{place}"))
    }

    /// Returns the key of a client's transaction count. The last client's key is in a slot of its own.
    fn txn_counter_key(&self, at: usize) -> String {
        format!("{}count{at}", self.0.get(at).map_or("", String::as_str))
    }
}

/// Builds a script command. The source uses tabs, because the command line is split at spaces.
fn script_command(command: &str, source: &str, keys: impl IntoIterator<Item = String>) -> String {
    let (source, keys) = (source.split_whitespace(), keys.into_iter().collect::<Vec<_>>());
    format!("{command} {} {} {}", source.collect::<Vec<_>>().join("\t"), keys.len(), keys.join(" "))
}
