//! Fuzzes the execution of Redis commands on a replica: their options, numbers, IDs and scripts.

use sunstar::base::call::call_of;
use sunstar::base::{
    ClusterVersion, GroupId, Index, Sequence, SessionId, Slot, SlotSet, Term, WallTime,
};
use sunstar::kv::{Command, Limits, LogPosition, Machine, Operation};
use sunstar::wire::resp::{Protocol, convert};

use super::commands::through_snapshot;

/// A state machine of the newest cluster version, with a low work limit per call.
pub(super) struct Replica {
    pub(super) machine: Machine,
    session: SessionId,
}

/// Returns the slot of the keys with the tag `{t}`.
pub(super) fn slot() -> Slot {
    Slot::of_key(b"{t}")
}

impl Replica {
    pub(super) fn new() -> Self {
        let mut served = SlotSet::new();
        served.insert(slot());
        let mut machine = Machine::with_version(ClusterVersion::NEWEST, GroupId(1), &served);
        machine.set_limits(Limits { work_max: 200_000, reply_max: 1 << 16, ..Limits::default() });
        machine.begin_entry(Index(1), Term(1), WallTime(1_000_000));
        let session = machine.open_session(0).expect("room for one");
        Self { machine, session }
    }

    /// Returns a replica with a small key of each type.
    pub(super) fn filled() -> Self {
        let mut replica = Self::new();
        for line in FILL.lines() {
            replica.say(line.as_bytes());
        }
        replica
    }

    /// Executes a command line. A word that begins with `((` is a nested call with comma-separated words.
    pub(super) fn say(&mut self, line: &[u8]) -> Vec<u8> {
        let word = |word: &[u8]| match word {
            [b'(', b'(', inner @ ..] => call_of(inner.split(|&byte| byte == b',')),
            _ => word.to_vec(),
        };
        self.call(&call_of(line.split(|&byte| byte == b' ').map(word)))
    }

    /// Executes a call in an entry of its own. Its reply must be one that a gateway can pass on.
    pub(super) fn call(&mut self, args: &[u8]) -> Vec<u8> {
        let index = self.machine.applied().0.next();
        self.machine.begin_entry(index, Term(1), WallTime(1_000_000 + index.0 * 1_000));
        let (sequence, operation) = (Sequence(index.0 - 1), Operation::Call { slot: slot(), args });
        let mut batch = self.machine.begin_batch(self.session, sequence).expect("it is open");
        let answer = batch
            .apply(LogPosition { index, within_entry: 0 }, Some(Command { sequence, operation }));
        let Some(reply) = answer.reply else { return Vec::new() };
        let converted = convert(&reply, Protocol::Resp2, &mut Vec::new());
        assert!(converted.is_ok(), "{}", reply.escape_ascii());
        reply.to_vec()
    }

    /// Asserts that the state matches its hash and survives a snapshot.
    pub(super) fn check(&self) {
        assert_eq!(self.machine.state_hash(), self.machine.recomputed_state_hash());
        through_snapshot(&self.machine, GroupId(1));
    }
}

/// Executes each input line as a command, and then the whole input as one encoded call.
pub(super) fn execute(input: &[u8]) {
    let mut replica = Replica::filled();
    for line in input.split(|&byte| byte == b'\n').take(32) {
        replica.say(line);
    }
    replica.call(input);
    replica.check();
}

const FILL: &str = "SET {t}a 10.5 PX 100000
HSET {t}h f 1 g text
RPUSH {t}l 3 1 2
SADD {t}s 1 2 x
ZADD {t}z 1 a 2.5 b 3479099956230698 c
XADD {t}x 5-1 f v
PFADD {t}p a b c";

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = super::texts(&[
        "SET {t}a 1 XX GET EXAT 4102444800\nGETEX {t}a PX 500\nEXPIRE {t}a 10 GT\nPEXPIREAT {t}a 7 LT\nTTL {t}a",
        "INCRBYFLOAT {t}a -1.25e-3\nHINCRBYFLOAT {t}h f 5e17\nHINCRBY {t}h n -7\nDECRBY {t}n 9\nHRANDFIELD {t}h -3 WITHVALUES",
        "SETRANGE {t}a 3 xy\nGETRANGE {t}a -3 9\nLCS {t}a {t}a IDX MINMATCHLEN 1\nBITCOUNT {t}a 1 -2 BIT\nBITPOS {t}a 0 2 -1 BIT",
        "BITFIELD {t}b OVERFLOW SAT INCRBY i5 #2 100 SET u63 7 1 GET i64 0\nSETBIT {t}b 9 1\nBITOP XOR {t}c {t}a {t}b",
        "LPOS {t}l 1 RANK -1 COUNT 0 MAXLEN 5\nLRANGE {t}l -2 5\nLMPOP 1 {t}l LEFT COUNT 2\nLSET {t}l -1 x\nLREM {t}l -1 x\nLTRIM {t}l 1 -1",
        "SORT {t}l BY {t}* LIMIT 0 2 GET {t}h*->f GET # DESC STORE {t}o\nSRANDMEMBER {t}s -4\nSPOP {t}s 2\nSINTERCARD 1 {t}s LIMIT 1",
        "ZADD {t}z GT CH INCR 0x1p3 a\nZRANGE {t}z (1 +inf BYSCORE LIMIT 0 2 WITHSCORES\nZRANGE {t}z [c - BYLEX REV\nZREMRANGEBYRANK {t}z 0 -2",
        "ZUNIONSTORE {t}o 2 {t}z {t}s WEIGHTS inf -1 AGGREGATE MIN\nZSCAN {t}z 0 MATCH [a-c]* COUNT 9\nZRANDMEMBER {t}z -2\nZPOPMAX {t}z 2",
        "GEOADD {t}g 13.4 52.5 a -179.9 -85 b\nGEOSEARCH {t}g FROMLONLAT 13 52 BYBOX 400 900 km ASC COUNT 2 WITHHASH\nGEORADIUSBYMEMBER {t}z c 9000 mi STOREDIST {t}o\nGEOHASH {t}z a b c",
        "XADD {t}x MAXLEN ~ 1 LIMIT 5 7-* a b\nXRANGE {t}x (5-0 + COUNT 2\nXSETID {t}x 9-9 ENTRIESADDED 5 MAXDELETEDID 1-1\nXREAD COUNT 1 STREAMS {t}x 0\nXADD {t}x * a b\nXTRIM {t}x MINID 6",
        "SETRANGE {t}p 17 \x7f\x01\nPFCOUNT {t}p\nPFADD {t}p d\nPFDEBUG DECODE {t}p\nPFMERGE {t}q {t}p",
        "IN 3 SET {t}a 1\nACROSS IN 3 MOVE {t}a 0\nCOPY {t}h {t}o DB 2 REPLACE\nSWAPSLOTS 0 3\nSCANSLOTS 0 COUNT 3 TYPE hash\nCOUNTSLOTS 2\nRANDOMSLOT 5",
        "WATCH {t}a {t}n\nEXEC 0 ((INCR,{t}n ((LPOP,{t}l\nONCE {t}n 900-1-65536 1 INCR {t}n\nSESSION INFO {t}n 900-1-65536\nSESSION CLOSE {t}n 900-1-65536",
        "BLPOP {t}l 0.5\nBLMOVE {t}l {t}o LEFT RIGHT 1e1\nREGISTRY KEEP return\nREGISTRY LOAD APPEND ((lib,source,f\nREGISTRY_RO LIBRARIES x\nREGISTRY DELETE lib",
    ]);
    let mut grants = call_of(["user"]);
    let patterns = [b"%R~{t}[ah]".to_vec(), b"&news".to_vec()];
    sunstar::commands::grants::Grants::push_selector(&mut grants, &[], &[], &patterns);
    let script = b"return redis.call('get', '{t}a')";
    seeds.push(call_of([&b"RUN"[..], b"", &grants, b"", script, b"0"]));
    seeds
}
