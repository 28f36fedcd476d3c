//! The calls and answers of a transaction across groups (`schema/across.md`).
//!
//! ```text
//! gateway ──TRY call, receipts──▶ home slot ──▶ Needs: these requests must be answered by other slots
//!         ──HOLD requests───────▶ each other slot ──▶ a receipt with the replies; the slot serves nobody else
//!         ──TRY call, receipts──▶ home slot ──▶ Committed: executed there, and decided for all
//!         ──RUN─────────────────▶ each other slot;  then FORGET at home
//! ```

use super::call::{arguments_of, push_argument};
use super::slot::Slot;
use super::sources;
use super::stake::{self, Stake};

/// The first argument of every step.
pub const CROSS: &[u8] = b"CROSS";

/// What precedes a call that may use the whole keyspace. The first slots of its runs follow, as one argument.
pub const RUNS: &[u8] = b"RUNS";

/// What precedes several calls that share one transaction, each as an argument. Their replies are an array.
pub const EACH: &[u8] = b"EACH";

/// The name of [`Step::Within`].
pub const WITHIN: &[u8] = b"IN";

/// Stakes of a claim, at most.
pub const CLAIMED_MAX: usize = 4_096;

/// The fence of a transaction that has not heard from its home yet.
pub const NO_FENCE: u64 = u64::MAX;

/// Stands for the first byte of [`Answer::Committed`] where `LOCAL` has used another slot than its own.
pub const STRAYED: u8 = 13;

/// What a step begins with.
const HEAD: &[u8] = b"\x05\0\0\0CROSS";

/// One attempt at a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transaction {
    /// When its first attempt began, in microseconds. The older of two waits for the younger, which gives way.
    pub since: u64,
    /// No other attempt has it.
    pub nonce: u64,
    /// The slot whose log decides it.
    pub home: Slot,
    /// It can commit only while its home has this number.
    pub fence: u64,
    /// How long others leave it alone before they end it.
    pub lease_ms: u32,
    /// How often further clients' calls have joined it. They must not run at a time before they were sent, so each hold
    /// takes its time anew when this changes.
    pub joins: u8,
}

/// What a gateway asks of a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Executes the call if this group has all its keys, and none is held.
    Local,
    /// Reads, and tells a stamp of the keys.
    Peek,
    /// Tells that stamp alone.
    Stamp,
    /// Executes the call at its home, if the receipts answer all that it asks of other slots.
    Try,
    /// The same, and holds the home if they do not.
    TryHolding,
    /// Holds a slot, and tells what some requests would be answered there.
    Hold,
    /// Executes those requests, and releases the slot.
    Run,
    /// Releases the slot.
    Drop,
    /// Tells the decision, and aborts the transaction if there is none.
    Resolve,
    /// Removes the decision.
    Forget,
    /// Keeps slots for the commands of pipelines, as far as nobody else has their keys.
    Claim,
    /// Executes a call on a slot of a claim.
    Within,
    /// Ends a claim.
    Release,
    /// Reads, and tells the last entry that may have changed the keys.
    Age,
    /// Reads many slots, once the claims have ended that it has found at first.
    Past,
}

const NAMES: [(Step, &[u8]); 15] = [
    (Step::Local, b"LOCAL"),
    (Step::Peek, b"PEEK"),
    (Step::Stamp, b"STAMP"),
    (Step::Try, b"TRY"),
    (Step::TryHolding, b"TRYHOLD"),
    (Step::Hold, b"HOLD"),
    (Step::Run, b"RUN"),
    (Step::Drop, b"DROP"),
    (Step::Resolve, b"RESOLVE"),
    (Step::Forget, b"FORGET"),
    (Step::Claim, b"CLAIM"),
    (Step::Within, WITHIN),
    (Step::Release, b"RELEASE"),
    (Step::Age, b"AGE"),
    (Step::Past, b"PAST"),
];

/// What a step is answered. No reply of RESP begins like one of these, so no script can feign one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer<'a> {
    /// Nothing was executed, because a key is in another group or held.
    Foreign,
    /// The stamp, and the reply unless only that was asked for.
    Stamped(u64, &'a [u8]),
    /// Nothing was executed. The home's fence, and the requests of each slot whose receipt does not fit.
    Needs(u64, Vec<(Slot, &'a [u8])>),
    /// The slot is held.
    Receipt(&'a [u8]),
    /// Another transaction holds the slot; whether that is the older one.
    Busy(bool),
    /// The slots that are to run, and the call's reply.
    Committed(Vec<Slot>, &'a [u8]),
    /// It has not committed, and never will.
    Aborted,
    /// Its gateway is still at work on it.
    Alive,
    /// Nothing was executed. The call uses the whole keyspace, so it is to hold runs of slots instead of single ones.
    NeedsRuns,
    /// The run takes no new holds, but still has some.
    Draining,
    /// The run is not held, because the group lacks this slot of it.
    Lacks(Slot),
    /// The stakes are granted, except these.
    Claimed(Vec<Stake>),
    /// Nothing was read. The nonces of the claims that are to end first.
    Claims(&'a [u8]),
}

/// A hold or a decision that is in a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unfinished {
    /// Whose it is.
    pub transaction: Transaction,
    /// The slot that is held; `None` of a decision.
    pub held: Option<Slot>,
}

impl Transaction {
    /// Bytes of its encoding.
    pub const BYTES: usize = 31;

    /// Whether it goes before `other` where both want a slot.
    pub fn is_older_than(&self, other: &Self) -> bool {
        (self.since, self.nonce) < (other.since, other.nonce)
    }

    /// Whether it holds runs of all slots, for which it counts as the oldest.
    pub const fn is_wide(&self) -> bool {
        self.since == 0
    }

    /// Its encoding.
    pub fn to_bytes(&self) -> [u8; Self::BYTES] {
        let mut bytes = [0; Self::BYTES];
        bytes[..8].copy_from_slice(&self.since.to_le_bytes());
        bytes[8..16].copy_from_slice(&self.nonce.to_le_bytes());
        bytes[16..24].copy_from_slice(&self.fence.to_le_bytes());
        bytes[24..28].copy_from_slice(&self.lease_ms.to_le_bytes());
        bytes[28..30].copy_from_slice(&self.home.number().to_le_bytes());
        bytes[30] = self.joins;
        bytes
    }

    /// Takes one from the front of `bytes`.
    pub fn take(bytes: &mut &[u8]) -> Option<Self> {
        let (since, nonce, fence) = (take_word(bytes)?, take_word(bytes)?, take_word(bytes)?);
        let lease_ms = u32::from_le_bytes(take(bytes)?);
        let (home, [joins]) = (take_slot(bytes)?, take(bytes)?);
        Some(Self { since, nonce, home, fence, lease_ms, joins })
    }
}

impl Step {
    /// The step of this name.
    pub fn named(name: &[u8]) -> Option<Self> {
        NAMES.iter().find(|(_, own)| *own == name).map(|&(step, _)| step)
    }

    /// What its call begins with.
    pub fn head(self) -> Vec<u8> {
        let mut call = HEAD.to_vec();
        push_argument(&mut call, NAMES[self as usize].1);
        call
    }

    /// The same with the transaction that it is a step of.
    pub fn of(self, transaction: &Transaction) -> Vec<u8> {
        let mut call = self.head();
        push_argument(&mut call, &transaction.to_bytes());
        call
    }

    /// The same with the number of the claim that it is a step of.
    pub fn of_claim(self, nonce: u64) -> Vec<u8> {
        let mut call = self.head();
        push_argument(&mut call, &nonce.to_le_bytes());
        call
    }

    /// Whether a call is one of the steps that a hold does not keep away.
    pub fn passes_holds(call: &[u8]) -> bool {
        let call = sources::split(call).map_or(call, |(_, rest)| rest);
        let step =
            call.strip_prefix(HEAD).and_then(|mut rest| Self::named(take_argument(&mut rest)?));
        step.is_some_and(|step| {
            !matches!(step, Self::Local | Self::Peek | Self::Stamp | Self::Age | Self::Past)
        })
    }
}

impl<'a> Answer<'a> {
    /// Its encoding. The last bytes of `Stamped`, `Receipt` and `Committed` may as well be written behind it.
    pub fn to_bytes(&self) -> Vec<u8> {
        match self {
            Self::Foreign => vec![1],
            Self::Stamped(stamp, reply) => [&[2][..], &stamp.to_le_bytes(), reply].concat(),
            Self::Needs(fence, needs) => {
                let mut bytes = [&[3][..], &fence.to_le_bytes()].concat();
                for (slot, requests) in needs {
                    push_argument(&mut bytes, &slot.number().to_le_bytes());
                    push_argument(&mut bytes, requests);
                }
                bytes
            }
            Self::Receipt(receipt) => [&[4][..], receipt].concat(),
            Self::Busy(is_older) => vec![5, u8::from(*is_older)],
            Self::Committed(slots, reply) => {
                let mut bytes = vec![6];
                push_argument(&mut bytes, &bytes_of(slots));
                bytes.extend_from_slice(reply);
                bytes
            }
            Self::Aborted => vec![7],
            Self::Alive => vec![8],
            Self::NeedsRuns => vec![9],
            Self::Draining => vec![10],
            Self::Lacks(slot) => [&[11][..], &slot.number().to_le_bytes()].concat(),
            Self::Claims(nonces) => [&[14][..], nonces].concat(),
            Self::Claimed(refused) => [vec![12], stake::bytes_of(refused)].concat(),
        }
    }

    /// `None` if the bytes are something else, such as a reply.
    pub fn read(bytes: &'a [u8]) -> Option<Self> {
        let (sign, mut rest) = bytes.split_first()?;
        Some(match *sign {
            1 => Self::Foreign,
            2 => Self::Stamped(take_word(&mut rest)?, rest),
            3 => {
                let (fence, parts) = (take_word(&mut rest)?, arguments_of(rest)?);
                let need =
                    |&[mut slot, requests]: &[&'a [u8]; 2]| Some((take_slot(&mut slot)?, requests));
                Self::Needs(fence, parts.as_chunks().0.iter().map(need).collect::<Option<_>>()?)
            }
            4 => Self::Receipt(rest),
            5 => Self::Busy(rest == [1]),
            6 | STRAYED => Self::Committed(slots_of(take_argument(&mut rest)?)?, rest),
            7 => Self::Aborted,
            8 => Self::Alive,
            9 => Self::NeedsRuns,
            10 => Self::Draining,
            11 => Self::Lacks(take_slot(&mut rest)?),
            14 => Self::Claims(rest),
            12 => Self::Claimed(stake::stakes_of(rest)?),
            _ => return None,
        })
    }
}

/// Slots, two bytes each.
pub fn bytes_of(slots: &[Slot]) -> Vec<u8> {
    slots.iter().flat_map(|slot| slot.number().to_le_bytes()).collect()
}

/// The reverse of [`bytes_of`].
pub fn slots_of(bytes: &[u8]) -> Option<Vec<Slot>> {
    bytes.chunks(2).map(|mut bytes| take_slot(&mut bytes)).collect()
}

/// Takes so many bytes from the front.
pub fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    bytes.split_off(..N)?.try_into().ok()
}

/// Takes a number of eight bytes from the front.
pub fn take_word(bytes: &mut &[u8]) -> Option<u64> {
    take(bytes).map(u64::from_le_bytes)
}

/// Takes a slot from the front.
pub fn take_slot(bytes: &mut &[u8]) -> Option<Slot> {
    Slot::new(u16::from_le_bytes(take(bytes)?))
}

/// Takes an argument of a call from the front.
pub fn take_argument<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(u32::from_le_bytes(take(bytes)?)).ok()?;
    bytes.split_off(..length)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SLOT: Slot = Slot::new(0x1234).expect("below the count");

    #[test]
    fn answers_come_back_and_no_reply_is_one() {
        for answer in [
            Answer::Foreign,
            Answer::Stamped(7, b"+OK\r\n"),
            Answer::Needs(3, vec![(SLOT, b"some"), (Slot::default(), b"")]),
            Answer::Receipt(b"bytes"),
            Answer::Busy(true),
            Answer::Busy(false),
            Answer::Committed(vec![SLOT, Slot::default()], b"-ERR\r\n"),
            Answer::Aborted,
            Answer::Alive,
            Answer::NeedsRuns,
            Answer::Draining,
            Answer::Lacks(SLOT),
            Answer::Claims(b"12345678"),
            Answer::Claimed(vec![Stake::whole(SLOT)]),
        ] {
            assert_eq!(Answer::read(&answer.to_bytes()), Some(answer));
        }
        assert!((b' '..=u8::MAX).all(|sign| Answer::read(&[sign; 40]).is_none()));
    }

    #[test]
    fn steps_come_back() {
        let transaction =
            Transaction { since: 1, nonce: 2, home: SLOT, fence: 3, lease_ms: 4, joins: 5 };
        for (step, _) in NAMES {
            let call = step.of(&transaction);
            let [_, name, mut bytes] = arguments_of(&call).unwrap()[..] else { panic!() };
            assert_eq!(Step::named(name), Some(step));
            assert_eq!(Transaction::take(&mut bytes), Some(transaction));
            let waits =
                matches!(step, Step::Local | Step::Peek | Step::Stamp | Step::Age | Step::Past);
            assert_eq!(Step::passes_holds(&call), !waits);
        }
    }
}
