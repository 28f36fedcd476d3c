//! Redis clients of transactions across groups. They move money, tokens and members between keys of several slots.
//!
//! | promise | check |
//! |---|---|
//! | a transaction is whole, and nobody sees half of it | every read of all accounts, lists or sets finds their sum |
//! | it runs once under `ONCE`, and a later read sees it | each teller counts its transfers in a key of its own |
//! | a held slot runs what it has answered | members that are popped at random are neither lost nor doubled |
//! | it does so at the time of its answer | a key that was saved from its expiry stays |
//! | other work on a held slot waits, and runs once | tickets from one counter are all different, and no read of it goes back |
//! | a read of several groups sees one moment | a baton that goes back and forth is always in one place |
//! | commands on the whole keyspace see one moment | `KEYS` finds balanced accounts; marks are flushed all or none |
//! | nothing stays held | the last audit gets its reply |
//!
//! A slot is held for milliseconds, so tellers that worked at random times would hardly ever meet. They work in *rushes*:
//! all begin at one moment, on the same kind of business, and do not pause. Their slots are those of the other clients' hot
//! keys, so that all which is checked of these clients is also checked on held slots.

mod business;

use std::collections::BTreeSet;

use fastrand::Rng;
use sunstar_base::{Slot, Time};
use sunstar_client::Reply;

use self::business::{Business, Expected, PIECES, Places, Rush};
use super::caller::Caller;
use super::ledger::Ledger;
use crate::witness::Broken;
use crate::world::{Happened, World};

/// More than nodes, so that some share a gateway.
const TELLERS: usize = 5;

/// Commands of a teller in one rush, on average.
const RUSH_COMMANDS: u8 = 5;

/// From one rush to the next, in mean pauses of the other Redis clients.
pub(super) const RUSH_PAUSES: u64 = 2;

/// How a gateway refuses work across groups before it has heard of the cluster's version.
pub(super) const TOO_EARLY: [&str; 4] =
    ["CROSSSLOT", "ERR unknown command", "ERR scripts need", "ERR a script can use"];

#[derive(Debug, Default)]
pub(crate) struct Bank {
    places: Places,
    tellers: Vec<Teller>,
    /// With its number, it chooses what a rush is about.
    seed: u64,
    /// Whether lists, sets and batons are there.
    is_open: bool,
    /// All that tellers have been told.
    tickets: BTreeSet<i64>,
}

#[derive(Debug)]
struct Teller {
    number: u64,
    random: Rng,
    caller: Caller,
    expected: Expected,
    /// What it does next, and at once, because of its last reply.
    sequel: Option<Business>,
    /// Its transactions, and its commands on one slot.
    counts: [i64; 2],
    rests_until: Time,
}

impl Bank {
    /// `tags`: those of slots that it is to share with other clients.
    pub(crate) fn new(
        next_client: &mut u64,
        tags: impl Iterator<Item = String>,
        random: &mut Rng,
        world: &mut World,
    ) -> Self {
        let places = Places::new(tags);
        world.name_slots(places.all().map(|place| Slot::of_key(place.as_bytes())));
        let numbers = *next_client..*next_client + TELLERS as u64;
        *next_client = numbers.end;
        let teller = |number| Teller {
            number,
            random: random.fork(),
            caller: Caller::new(number, random.fork()),
            expected: Expected::Token,
            sequel: None,
            counts: [0; 2],
            rests_until: Time(0),
        };
        let tellers = numbers.map(teller).collect();
        Self { places, tellers, seed: random.u64(..), ..Self::default() }
    }

    /// What its keys begin with.
    pub(crate) fn places(&self) -> impl Iterator<Item = String> {
        self.places.all().cloned()
    }

    pub(crate) const fn is_open(&self) -> bool {
        self.is_open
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
        for at in 0..self.tellers.len() {
            if let Some(pause_us) = pause_us
                && self.tellers[at].caller.command.is_none()
                && let Some(business) = self.choose(at, RUSH_PAUSES * pause_us, world)
            {
                self.begin(at, business, world.now());
            }
            let teller = &mut self.tellers[at];
            teller.caller.serve(teller.rests_until, world);
        }
    }

    /// Reads everything once more.
    pub(crate) fn audit(&mut self, now: Time) {
        if self.is_open {
            self.begin(0, Business::Audit, now);
            self.begin(1, Business::ReadAccounts, now);
        }
    }

    pub(crate) fn handle(
        &mut self,
        number: u64,
        happened: &Happened,
        world: &mut World,
        ledger: &mut Ledger,
    ) -> Result<(), Broken> {
        let at = self.tellers.iter().position(|it| it.number == number).expect("it has it");
        let caller = &mut self.tellers[at].caller;
        let Some(reply) = caller.handle(happened, world, ledger) else { return Ok(()) };
        let (command, began) = caller.command.take().expect("it was answered");
        if matches!(&reply, Reply::Error(error) if TOO_EARLY.iter().any(|it| error.starts_with(it)))
        {
            caller.maybe_repeat(command, began, world);
            return Ok(());
        }
        let Some(event) = self.judge(at, &reply) else {
            let Teller { expected, counts, .. } = &self.tellers[at];
            let detail = format!("{command}: {reply:?}, not {expected:?} after {counts:?}");
            return Err(("a transaction across groups has a wrong reply", detail));
        };
        ledger.count(event);
        Ok(())
    }

    /// What a teller without a command does now, if anything. Rushes begin every `period_us`.
    fn choose(&mut self, at: usize, period_us: u64, world: &World) -> Option<Business> {
        let (teller, now) = (&mut self.tellers[at], world.now());
        if teller.sequel.is_some() || now < teller.rests_until {
            return teller.sequel.take();
        }
        let number = now.0 / period_us;
        let rush = Rush::choose(&mut Rng::with_seed(self.seed ^ number));
        if !self.is_open || teller.random.u8(..RUSH_COMMANDS) == 0 {
            teller.rests_until = Time((number + 1) * period_us);
        }
        if !self.is_open {
            return (at == 0).then_some(Business::Open);
        }
        // A look at all slots takes much work, and too long if that is cut into tiny slices.
        let limits = world.shape.limits;
        let may_use_all = limits.work_max > 1_000_000 && limits.slice_work >= 1 << 12;
        Some(rush.business(at, may_use_all, &mut teller.random))
    }

    fn begin(&mut self, at: usize, business: Business, now: Time) {
        let expected = match business {
            Business::Open => Expected::Opened,
            Business::Audit => Expected::Sums,
            Business::ReadAccounts => {
                Expected::Accounts(self.tellers.iter().map(|it| it.counts[0]).collect())
            }
            Business::Move(..) | Business::RenewMarks => Expected::Count(0),
            Business::MoveToken(..) => Expected::Token,
            Business::CountBeside => Expected::Count(1),
            Business::DrawTicket(..) => Expected::Ticket(self.last_ticket()),
            Business::ReadTickets(..) => Expected::Tickets(self.last_ticket()),
            Business::PassBaton(..) | Business::FindBaton(..) | Business::SearchBaton(..) => {
                Expected::Baton
            }
            Business::Lend(place, _) => Expected::Lent(place),
            Business::Keep(place) => Expected::Kept(place),
            Business::FindLoan(_, is_there) => Expected::Loan(is_there),
        };
        let (command, is_bare) = (self.places.command(business, at), business.is_bare());
        let teller = &mut self.tellers[at];
        teller.expected = expected;
        teller.caller.begin(command, is_bare, now);
    }

    fn last_ticket(&self) -> i64 {
        self.tickets.last().copied().unwrap_or(0)
    }

    /// Learns from a reply, and returns what to count it as. `None`: it is wrong.
    fn judge(&mut self, at: usize, reply: &Reply) -> Option<&'static str> {
        let teller = &mut self.tellers[at];
        match (&teller.expected, reply) {
            (Expected::Opened, Reply::Null) => {
                self.is_open = true;
                Some("bank opened")
            }
            (&Expected::Count(which), &Reply::Integer(count)) => {
                (count == teller.counts[which] + 1).then(|| {
                    teller.counts[which] = count;
                    ["transfer across slots", "write beside transfers"][which]
                })
            }
            (Expected::Token, Reply::Bulk(_) | Reply::Null) => Some("element moved across slots"),
            (Expected::Accounts(told), Reply::Array(values)) => {
                are_balanced(values, told).then_some("read across slots")
            }
            (Expected::Sums, Reply::Array(sums)) => {
                let is_right = *sums == [0, PIECES, PIECES, PIECES].map(Reply::Integer);
                is_right.then_some("audit across slots")
            }
            (&Expected::Ticket(last), &Reply::Integer(ticket)) => {
                (ticket > last && self.tickets.insert(ticket)).then_some("ticket drawn")
            }
            (&Expected::Tickets(last), Reply::Bulk(_) | Reply::Null) => {
                (number_in(reply) >= last).then_some("tickets read")
            }
            (Expected::Baton, Reply::Integer(1)) => Some("baton found"),
            (&Expected::Lent(place), Reply::Simple(_)) => {
                teller.sequel = Some(Business::Keep(place));
                Some("loan made")
            }
            (&Expected::Kept(place), &Reply::Integer(kept @ (0 | 1))) => {
                teller.sequel = Some(Business::FindLoan(place, kept == 1));
                Some(if kept == 1 { "loan kept" } else { "loan expired" })
            }
            (&Expected::Loan(is_there), &Reply::Integer(found)) => {
                (found == i64::from(is_there)).then_some("loan checked")
            }
            _ => None,
        }
    }
}

fn are_balanced(values: &[Reply], told: &[i64]) -> bool {
    let (accounts, counts) = values.split_at(values.len().saturating_sub(told.len()));
    accounts.iter().map(number_in).sum::<i64>() == 0
        && counts.len() == told.len()
        && counts.iter().map(number_in).zip(told).all(|(count, told)| count >= *told)
}

fn number_in(value: &Reply) -> i64 {
    match value {
        Reply::Bulk(text) => sunstar_base::decimal::read(text).unwrap_or(i64::MIN / 16),
        _ => 0,
    }
}
