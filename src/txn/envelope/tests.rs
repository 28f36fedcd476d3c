//! Tests decoding of the calls that coordinators and gateways send, and that existing logs contain.

use sunstar_base::call::{arguments_of, call_of};

use super::StepCall::{
    Commit, Prepare, PrepareCommands, ReadAfterLockRelease, ReadForRehearsal, RunUnderLock,
    TryExecute,
};
use super::*;
use crate::dating::ValidityWindow;

const SLOT: Slot = Slot::new(0x1234).expect("below the count");
const TRANSACTION: Transaction =
    Transaction { since: 1, nonce: 2, home: SLOT, fence: 3, lease_ms: 4, joins: 5 };
const SAMPLE_TXN_STEP_PARAMS: StepParams = StepParams {
    lock_queue_ticket: 6,
    was_blocked: true,
    is_multi_client: true,
    timestamp: 7,
    timestamp_age_ms: 8,
    is_timestamp_confirmed: false,
    allows_stale_read: false,
    yields_to_waiters: false,
    validity: ValidityWindow { locked_at: 9, key_expiry: 10, needs_exact_time: true },
};
const HEADER: StepHeader = StepHeader {
    transaction: TRANSACTION,
    params: Some(SAMPLE_TXN_STEP_PARAMS),
    covers_all_slots_in_group: false,
};
const GET: CallArgs<'_> = &[b"GET", b"k"];
const SEVEN_AS_LE_BYTES: &[u8] = &7_u64.to_le_bytes();
const EIGHT_AS_LE_BYTES: &[u8] = &8_u64.to_le_bytes();
const ENCODED_LAST_SLOT: &[u8] = &[0x34, 0x12];

fn assert_decodes(head: Vec<u8>, rest: CallArgs<'_>, expected: Envelope<'_>) {
    let call = [head, call_of(rest)].concat();
    assert_eq!(Envelope::read(&arguments_of(&call).unwrap()), Some(expected));
}

fn step_prefix(step: Step) -> Vec<u8> {
    step.on_terms(&TRANSACTION, &SAMPLE_TXN_STEP_PARAMS)
}

#[test]
fn every_step_round_trips() {
    let attempt = |header, locks_home_slot_keys| TryExecute {
        header,
        locks_home_slot_keys,
        prepare_results: b"r",
        keepers: b"",
        call: GET,
    };
    let commit = |slots_to_lock| Commit {
        header: HEADER,
        other_written_slots: b"w",
        calls_to_run_at_commit: b"c",
        body: b"b",
        slots_to_lock,
    };
    let (range, malformed) = (CoveredSlots::Range(SLOT), CoveredSlots::Malformed);
    let read_after = ReadAfterLockRelease { awaited_pipeline_locks: Some(b""), call: GET };
    let without_terms = StepHeader { params: None, ..HEADER };
    let cases: [(Vec<u8>, CallArgs<'_>, StepCall<'_>); 20] = [
        (Step::Local.head(), GET, StepCall::RunIfKeysInGroup(GET)),
        (Step::Peek.head(), GET, StepCall::ReadWithKeyVersion(GET)),
        (Step::Stamp.head(), GET, StepCall::ReadKeyVersion(GET)),
        (Step::Age.head(), GET, StepCall::ReadWithLastChangeIndex(GET)),
        (Step::Past.head(), &[b"", b"GET", b"k"], read_after),
        (Step::Within.of_claim(7), GET, RunUnderLock { lock_id: Some(7), call: GET }),
        (Step::Release.of_claim(7), &[], StepCall::ReleasePipelineLock(7)),
        (Step::Claim.of_claim(7), &[b"keys"], StepCall::AcquirePipelineLock(7, b"keys")),
        (Step::Try.of(&TRANSACTION), &[b"r", b"GET", b"k"], attempt(without_terms, false)),
        (step_prefix(Step::TryHolding), &[b"r", b"GET", b"k"], attempt(HEADER, true)),
        (step_prefix(Step::Hold), &[b"r"], PrepareCommands(HEADER, b"r", CoveredSlots::Slot)),
        (step_prefix(Step::Hold), &[b"r", ENCODED_LAST_SLOT], PrepareCommands(HEADER, b"r", range)),
        (step_prefix(Step::Ask), &[b"b"], ReadForRehearsal(HEADER, b"b", CoveredSlots::Slot)),
        (step_prefix(Step::Prepare), &[b"b", ENCODED_LAST_SLOT], Prepare(HEADER, b"b", range)),
        (step_prefix(Step::Commit), &[b"w", b"c", b"b"], commit(CoveredSlots::Slot)),
        (step_prefix(Step::Commit), &[b"w", b"c", b"b", b"\xff\xff"], commit(malformed)),
        (Step::Run.of(&TRANSACTION), &[], StepCall::CommitPrepared(TRANSACTION)),
        (Step::Drop.of(&TRANSACTION), &[], StepCall::Abort(TRANSACTION)),
        (Step::Resolve.of(&TRANSACTION), &[], StepCall::ResolveDecision(TRANSACTION)),
        (Step::Forget.of(&TRANSACTION), &[], StepCall::RemoveDecision(TRANSACTION)),
    ];
    for (head, rest, step) in cases {
        assert_decodes(head, rest, Envelope::TxnStep(step));
    }
    let peeked = peek_step_and_transaction(&step_prefix(Step::Hold));
    assert_eq!(peeked, Some((Step::Hold, TRANSACTION)));
}

#[test]
fn every_lock_table_call_round_trips() {
    let acquire =
        LockCall::Acquire { lock_id: 7, queue_entry_id: 8, keys: b"k", repeated_keys: b"r" };
    let watch = LockCall::WaitForKeys { id: b"id", waiting_since: 7, remaining_ms: 8, call: GET };
    let once =
        LockCall::WaitForOnceResult { id: b"id", remaining_ms: 8, token: b"t", sequence: b"1" };
    let cases: [(LockOp, CallArgs<'_>, LockCall<'_>); 7] = [
        (
            LockOp::QueueUntilUnlocked,
            &[SEVEN_AS_LE_BYTES, b"keys"],
            LockCall::QueueUntilUnlocked(7, b"keys"),
        ),
        (LockOp::QueueForLock, &[SEVEN_AS_LE_BYTES, b"keys"], LockCall::QueueForLock(7, b"keys")),
        (LockOp::LeaveQueue, &[SEVEN_AS_LE_BYTES], LockCall::LeaveQueue(7)),
        (LockOp::Acquire, &[SEVEN_AS_LE_BYTES, EIGHT_AS_LE_BYTES, b"k", b"r"], acquire),
        (LockOp::Wait, &[b"id", SEVEN_AS_LE_BYTES, EIGHT_AS_LE_BYTES, b"GET", b"k"], watch),
        (LockOp::Wait, &[b"id", b"", EIGHT_AS_LE_BYTES, b"ONCE", b"t", b"1"], once),
        (LockOp::CancelWait, &[b"id"], LockCall::CancelWait(b"id")),
    ];
    for (verb, args, call) in cases {
        assert_decodes(verb.encode(args), &[], Envelope::LockRequest(call));
    }
}

#[test]
fn encoding_of_logged_transaction_steps_is_stable() {
    let hold = b"\x05\0\0\0CROSS\x04\0\0\0HOLD\x49\0\0\0\
        \x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0\x04\0\0\0\x34\x12\x05\
        \x06\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\x08\0\0\0\0\0\0\0\x05\
        \x09\0\0\0\0\0\0\0\x0a\0\0\0\0\0\0\0\x01";
    assert_eq!(step_prefix(Step::Hold), hold);
    let prepare = PrepareCommands(HEADER, b"r", CoveredSlots::Slot);
    assert_decodes(hold.to_vec(), &[b"r"], Envelope::TxnStep(prepare));

    let leave = b"\x05\0\0\0LOCKS\x05\0\0\0LEAVE\x08\0\0\0\x07\0\0\0\0\0\0\0";
    assert_eq!(LockOp::LeaveQueue.encode(&[SEVEN_AS_LE_BYTES]), leave);
    assert_decodes(leave.to_vec(), &[], Envelope::LockRequest(LockCall::LeaveQueue(7)));

    assert_decodes(b"\x04\0\0\0RUNS\x01\0\0\0f".to_vec(), GET, Envelope::WholeKeyspace(b"f", GET));
    assert_decodes(b"\x04\0\0\0EACH".to_vec(), GET, Envelope::MultiClientCalls(GET));
    assert_decodes(b"\x05\0\0\0READS".to_vec(), GET, Envelope::TrackReads(GET));

    let steps = "LOCAL PEEK STAMP TRY TRYHOLD HOLD RUN DROP RESOLVE FORGET CLAIM IN RELEASE AGE PAST ASK PREPARE COMMIT";
    for (number, name) in steps.split(' ').enumerate() {
        assert_eq!(Step::named(name.as_bytes()).map(|step| step as usize), Some(number), "{name}");
    }
    for (number, name) in "QUEUE AWAIT LEAVE TAKE WATCH UNWATCH".split(' ').enumerate() {
        let parsed = LockOp::parse(name.as_bytes()).map(|verb| verb as usize);
        assert_eq!(parsed, Some(number), "{name}");
    }
}

#[test]
fn yielding_is_the_flag_16() {
    let params = StepParams { yields_to_waiters: true, ..SAMPLE_TXN_STEP_PARAMS };
    let mut bytes = Vec::new();
    params.write(&mut bytes);
    assert_eq!((bytes[24], StepParams::read(&mut &bytes[..])), (5 + 16, Some(params)));
}

#[test]
fn a_malformed_call_is_no_ordinary_command() {
    let cases: [(Step, Vec<u8>, CallArgs<'_>); 7] = [
        (Step::Local, Step::Local.head(), &[]),
        (Step::Within, Step::Within.of_claim(7), &[]),
        (Step::Release, Step::Release.head(), &[b"short"]),
        (Step::Try, step_prefix(Step::Try), &[b"r"]),
        (Step::Hold, step_prefix(Step::Hold), &[b"r", ENCODED_LAST_SLOT, b"more"]),
        (Step::Ask, Step::Ask.head(), &[b"short", b"b"]),
        (Step::Run, Step::Run.of(&TRANSACTION), &[b"more"]),
    ];
    for (step, head, rest) in cases {
        assert_decodes(head, rest, Envelope::TxnStep(StepCall::Malformed(Some(step))));
    }
    assert_decodes(Vec::new(), &[CROSS], Envelope::TxnStep(StepCall::Malformed(None)));
    let unknown = Envelope::LockRequest(LockCall::Malformed(None));
    assert_decodes(Vec::new(), &[LOCKS_COMMAND, b"STEAL"], unknown);
    let malformed = Envelope::LockRequest(LockCall::Malformed(Some(LockOp::LeaveQueue)));
    assert_decodes(LockOp::LeaveQueue.encode(&[b"short"]), &[], malformed);

    assert_decodes(call_of(["SERVE", "id"]), GET, Envelope::ServeWaiters(b"id", GET));
    assert_decodes(call_of(["SOURCES", "list"]), GET, Envelope::ScriptSources(b"list", GET));
    assert_decodes(call_of(["UNTOUCHED"]), GET, Envelope::NoTouch(GET));
    assert_decodes(call_of(["ONCE", "k", "token", "1"]), GET, Envelope::AtMostOnce(GET));
    let block = Envelope::BlockingWait { subcommand: b"START", id: b"id", call: GET };
    assert_decodes(call_of(["BLOCK", "START", "id"]), GET, block);

    let ordinary: [CallArgs<'_>; 4] =
        [GET, &[b"cross", b"LOCAL"], &[TRACK_READS_PREFIX], &[RUNS, b"f"]];
    assert_eq!(ordinary.map(Envelope::read), [None; 4]);
}

#[test]
fn only_locking_steps_cover_a_whole_group_and_never_a_slot_range() {
    let grouped = |step: Step| step.grouped(&TRANSACTION, &SAMPLE_TXN_STEP_PARAMS);
    let header = StepHeader { covers_all_slots_in_group: true, ..HEADER };
    let attempt = TryExecute {
        header,
        locks_home_slot_keys: true,
        prepare_results: b"r",
        keepers: b"k",
        call: GET,
    };
    let cases: [(Step, CallArgs<'_>, StepCall<'_>); 5] = [
        (Step::TryHolding, &[b"r", b"k", b"GET", b"k"], attempt),
        (Step::Hold, &[b"r"], PrepareCommands(header, b"r", CoveredSlots::Slot)),
        (Step::Hold, &[b"r", ENCODED_LAST_SLOT], StepCall::Malformed(None)),
        (Step::Ask, &[b"b"], StepCall::Malformed(None)),
        (Step::Run, &[], StepCall::Malformed(None)),
    ];
    for (step, rest, expected) in cases {
        assert_decodes(grouped(step), rest, Envelope::TxnStep(expected));
        assert_eq!(peek_step_and_transaction(&grouped(step)), Some((step, TRANSACTION)));
    }
}

#[test]
fn encoded_call_type_is_recognized_from_its_prefix() {
    let get = call_of(GET);
    let (within, aged) =
        ([&Step::Within.of_claim(7)[..], &get].concat(), [&Step::Age.head()[..], &get].concat());
    assert_eq!([split_locked_call(&within), split_locked_call(&aged)], [Some((7, &get[..])), None]);
    assert_eq!(strip_cross_age_prefix(&aged), Some(&get[..]));
    assert_eq!(strip_cross_age_prefix(&within), None);
    let local = [&Step::Local.head()[..], &get].concat();
    assert_eq!(strip_cross_local_prefix(&local), Some(&get[..]));
    assert_eq!(strip_cross_local_prefix(&aged), None);

    let stale = StepParams { allows_stale_read: true, ..SAMPLE_TXN_STEP_PARAMS };
    assert!(allows_stale_read(&Step::Ask.on_terms(&TRANSACTION, &stale)));
    let others = [step_prefix(Step::Ask), Step::Hold.on_terms(&TRANSACTION, &stale), aged, get];
    assert!(!others.iter().any(|call| allows_stale_read(call)));
}
