//! What tellers do, and the commands for it.

use fastrand::Rng;

use super::TELLERS;

/// Each stands for a slot, which has an account, a list and a set.
const NAMES: [&str; 4] = ["north", "east", "south", "west"];

/// Tokens in the lists, and members in the sets.
pub(super) const PIECES: i64 = 12;

/// The place of the counter from which tickets are drawn.
const TICKETS: usize = 0;

/// The amount depends on the account, on the time and on chance, so that each attempt would ask for another.
const TRANSFER: &str =
    "local amount = math.random(9) + redis.call('time')[2] % 7 + redis.call('decr', KEYS[2]) % 3
    redis.call('decrby', KEYS[2], amount) redis.call('incrby', KEYS[3], amount + 1)
    return redis.call('incr', KEYS[1])";

/// Needs the same of other slots whatever its home holds.
const BLIND_TRANSFER: &str = "redis.call('decrby', KEYS[2], 5) redis.call('incrby', KEYS[3], 5) return redis.call('incr', KEYS[1])";

const MOVE_MEMBER: &str = "local member = redis.call('spop', KEYS[2])
    if member then redis.call('sadd', KEYS[3], member) end return redis.call('incr', KEYS[1])";

/// Uses the whole keyspace. Its marks are in a database of their own, and one in each slot of an account.
const RENEW_MARKS: &str = "local sum = 0
    for _, key in ipairs(redis.call('keys', '*money') or {}) do sum = sum + (redis.call('get', key) or 0) end
    redis.call('select', 15) local marks = redis.call('dbsize') redis.call('flushdb')
    for n = 2, #KEYS do redis.call('set', KEYS[n] .. math.random(99), 1) end redis.call('select', 0)
    if sum ~= 0 or marks % (#KEYS - 1) ~= 0 or marks >= #KEYS then return {sum, marks} end
    return redis.call('incr', KEYS[1])";

const OPEN: &str =
    "for n = 1, ARGV[1] do redis.call('rpush', KEYS[1], n) redis.call('sadd', KEYS[2], n) end
    for n = 3, #KEYS do redis.call('set', KEYS[n], 1) end";

const AUDIT: &str = "local sums, sets = {0, 0, 0}, {}
    for n = 1, #KEYS, 3 do sums[1] = sums[1] + (redis.call('get', KEYS[n]) or 0)
    sums[2] = sums[2] + (redis.call('llen', KEYS[n + 1]) or 0)
    sums[3] = sums[3] + (redis.call('scard', KEYS[n + 2]) or 0) sets[#sets + 1] = KEYS[n + 2] end
    sums[4] = #redis.call('sunion', unpack(sets)) return sums";

const DRAW_TICKET: &str = "redis.call('incr', KEYS[1]) return redis.call('incr', KEYS[2])";

/// Its home, which it does not hold, gets the baton. So a reader can miss it in both places.
const PASS_BATON: &str = "redis.call('del', KEYS[2]) redis.call('set', KEYS[1], 1) return 1";

/// Uses the whole keyspace.
const SEARCH_BATON: &str = "return #(redis.call('keys', ARGV[1]) or {})";

const KEEP: &str = "return redis.call('persist', KEYS[2])";

/// What all tellers are busy with at one time.
#[derive(Clone, Copy, Debug)]
pub(super) enum Rush {
    Transfers,
    Tickets,
    /// The one between this place and the next.
    Baton(usize),
    Loans,
}

/// One command of a teller. Numbers are places, unless something else is said.
#[derive(Clone, Copy, Debug)]
pub(super) enum Business {
    Open,
    Audit,
    ReadAccounts,
    /// By this script, between the keys of this kind.
    Move(&'static str, &'static str, usize, usize),
    MoveToken(usize, usize),
    RenewMarks,
    CountBeside,
    DrawTicket(Way),
    ReadTickets(Way),
    /// The one between this place and the next, and whether to the next.
    PassBaton(usize, bool),
    FindBaton(usize),
    /// The same among all keys.
    SearchBaton(usize),
    /// Sets the teller's loan, which expires after so many milliseconds.
    Lend(usize, u32),
    /// Takes its expiry away in a transaction.
    Keep(usize),
    /// With whether that has found it.
    FindLoan(usize, bool),
}

/// How the counter of tickets is reached.
#[derive(Clone, Copy, Debug)]
pub(super) enum Way {
    /// By a command that the gateway sends as a native one.
    Native,
    Call,
    /// By a script whose first key is in this place, and whether it is sent without `ONCE`, so that it can be merged with any other.
    From(usize, bool),
}

#[derive(Clone, Debug)]
pub(super) enum Expected {
    Opened,
    /// One more than this one of its counts.
    Count(usize),
    Token,
    /// Accounts that add up to nothing, and then at least the transactions that each teller had been told of.
    Accounts(Vec<i64>),
    /// The sum of the accounts, and how many tokens, members and different members there are.
    Sums,
    /// One that nobody else has, and a later one than this.
    Ticket(i64),
    /// At least so many.
    Tickets(i64),
    Baton,
    Lent(usize),
    Kept(usize),
    Loan(bool),
}

/// What the keys of each place begin with.
#[derive(Debug, Default)]
pub(super) struct Places([String; NAMES.len()]);

impl Rush {
    pub(super) fn choose(random: &mut Rng) -> Self {
        match random.u8(..8) {
            0..3 => Self::Transfers,
            3..5 => Self::Tickets,
            5..7 => Self::Baton(random.usize(..NAMES.len())),
            _ => Self::Loans,
        }
    }

    /// The next command of the teller `at`.
    pub(super) fn business(self, at: usize, may_use_all: bool, random: &mut Rng) -> Business {
        let [from, to] = [(); 2].map(|()| random.usize(..NAMES.len()));
        let way = [Way::Native, Way::Call, Way::From(from, false), Way::From(from, true)][to];
        match (self, random.u8(..24)) {
            (Self::Transfers, 0..2) => Business::Audit,
            (Self::Transfers, 2..7) => Business::ReadAccounts,
            (Self::Transfers, 7..11) => Business::Move(TRANSFER, "money", from, to),
            (Self::Transfers, 11..15) => Business::Move(BLIND_TRANSFER, "money", from, to),
            (Self::Transfers, 15..19) => Business::Move(MOVE_MEMBER, "set", from, to),
            (Self::Transfers, 19..21) => Business::MoveToken(from, to),
            // It stops all other work for a moment, so it is rare.
            (Self::Transfers, 21) if may_use_all => Business::RenewMarks,
            (Self::Transfers, _) => Business::CountBeside,
            (Self::Tickets, 0..16) => Business::DrawTicket(way),
            (Self::Tickets, _) => Business::ReadTickets(way),
            (Self::Baton(place), _) if at < 2 => Business::PassBaton(place, at == 0),
            (Self::Baton(place), 0..6) if may_use_all => Business::SearchBaton(place),
            (Self::Baton(place), _) => Business::FindBaton(place),
            (Self::Loans, _) => Business::Lend(from, 1 << random.u32(1..9)),
        }
    }
}

impl Business {
    /// Whether it is sent without `ONCE`. A ticket that is drawn twice leaves only a gap.
    pub(super) const fn is_bare(self) -> bool {
        matches!(self, Self::DrawTicket(Way::Native | Way::From(_, true)))
    }
}

impl Places {
    /// The first ones have these hash tags, and the others their own.
    pub(super) fn new(mut tags: impl Iterator<Item = String>) -> Self {
        Self(NAMES.map(|name| tags.next().unwrap_or_else(|| format!("{{{name}}}")) + name))
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &String> {
        self.0.iter()
    }

    /// Of the teller `at`.
    pub(super) fn command(&self, business: Business, at: usize) -> String {
        let (count, tickets) = (self.count_key(at), self.key(TICKETS, "tickets"));
        let loan = |place| self.key(place, &format!("loan{at}"));
        let everywhere = |kind| (0..NAMES.len()).map(move |place| self.key(place, kind));
        match business {
            Business::Open => {
                let batons = (0..NAMES.len()).map(|place| self.baton_key(place, false));
                let keys = [self.key(0, "list"), self.key(1, "set")].into_iter().chain(batons);
                format!("{} {PIECES}", script("EVAL", OPEN, keys))
            }
            Business::Audit => {
                let keys_of = |place| ["money", "list", "set"].map(|kind| self.key(place, kind));
                script("EVAL_RO", AUDIT, (0..NAMES.len()).flat_map(keys_of))
            }
            Business::ReadAccounts => {
                let keys = everywhere("money").chain((0..TELLERS).map(|at| self.count_key(at)));
                format!("MGET {}", keys.collect::<Vec<_>>().join(" "))
            }
            Business::Move(source, kind, from, to) => {
                script("EVAL", source, [count, self.key(from, kind), self.key(to, kind)])
            }
            Business::MoveToken(from, to) => {
                format!("LMOVE {} {} LEFT RIGHT", self.key(from, "list"), self.key(to, "list"))
            }
            Business::RenewMarks => {
                script("EVAL", RENEW_MARKS, [count].into_iter().chain(everywhere("mark")))
            }
            Business::CountBeside => format!("INCR {}", self.key(at, &format!("beside{at}"))),
            Business::DrawTicket(Way::Native | Way::Call) => format!("INCR {tickets}"),
            Business::DrawTicket(Way::From(place, _)) => {
                script("EVAL", DRAW_TICKET, [self.key(place, "stubs"), tickets])
            }
            Business::ReadTickets(Way::Native) => format!("GET {tickets}"),
            Business::ReadTickets(Way::Call) => {
                script("EVAL_RO", "return redis.call('get', KEYS[1])", [tickets])
            }
            Business::ReadTickets(Way::From(place, _)) => {
                let keys = [self.key(place, "stubs"), tickets];
                script("EVAL_RO", "return redis.call('get', KEYS[2])", keys)
            }
            Business::PassBaton(place, onwards) => {
                script("EVAL", PASS_BATON, [onwards, !onwards].map(|it| self.baton_key(place, it)))
            }
            Business::FindBaton(place) => {
                format!("EXISTS {} {}", self.baton_key(place, false), self.baton_key(place, true))
            }
            Business::SearchBaton(place) => {
                format!("{} *baton{place}", script("EVAL", SEARCH_BATON, [count]))
            }
            Business::Lend(place, ms) => format!("SET {} 1 PX {ms}", loan(place)),
            Business::Keep(place) => script("EVAL", KEEP, [count, loan(place)]),
            Business::FindLoan(place, _) => format!("EXISTS {}", loan(place)),
        }
    }

    /// The place behind the last is the first.
    fn key(&self, place: usize, kind: &str) -> String {
        format!("{}{kind}", self.0[place % NAMES.len()])
    }

    fn baton_key(&self, place: usize, is_in_next: bool) -> String {
        self.key(place + usize::from(is_in_next), &format!("baton{place}"))
    }

    /// The last teller's count is in a slot of its own.
    fn count_key(&self, at: usize) -> String {
        format!("{}count{at}", self.0.get(at).map_or("", String::as_str))
    }
}

/// A command's words are separated by spaces, and Lua takes tabs for them.
fn script(command: &str, source: &str, keys: impl IntoIterator<Item = String>) -> String {
    let (source, keys) = (source.split_whitespace(), keys.into_iter().collect::<Vec<_>>());
    format!("{command} {} {} {}", source.collect::<Vec<_>>().join("\t"), keys.len(), keys.join(" "))
}
