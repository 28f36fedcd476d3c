//! Tests that a call which exceeds a limit changes nothing, and that suspending a call does not affect its result.

use super::*;
use crate::{Allowance, Limits, TimeSliceResult};

/// Limits that are small enough to reach quickly in an unoptimised build.
pub(super) const SMALL_LIMITS: Limits = Limits { work_max: 2_000_000, ..Limits::STANDARD };

/// Every way in which a command changes the tables. `K` and `L` stand for keys, `N` for a number, `V` for a value.
const COMMAND_TEMPLATES: &[&str] = &[
    "SET sK V",
    "SET sK V PX N",
    "SET hK V",
    "APPEND sK V",
    "SETRANGE sK N V",
    "SETBIT sK N 1",
    "SETRANGE bK 1048570 V",
    "SETRANGE bK N V",
    "APPEND bK V",
    "BITFIELD bK SET u8 30000000 N",
    "PEXPIRE bK N",
    "RENAME bK bL",
    "COPY bK bL REPLACE",
    "INCR nK",
    "DEL sK hK lL",
    "DEL zK xK tK",
    "PEXPIRE sK N",
    "PEXPIRE hK N",
    "PEXPIRE lK N",
    "PERSIST hK",
    "RENAME hK hL",
    "RENAME sK sL",
    "COPY lK lL REPLACE",
    "MOVE zK 1",
    "HSET hK N V",
    "HSET hK V N",
    "HDEL hK N",
    "RPUSH lK V N V",
    "LINSERT lK BEFORE N V",
    "LPOP lK 2",
    "LTRIM lK 0 2",
    "LMOVE lK lL LEFT RIGHT",
    "SADD tK N V",
    "SPOP tK",
    "ZADD zK N V N N",
    "ZPOPMIN zK",
    "ZREMRANGEBYRANK zK 1 -1",
    "ZUNIONSTORE zK 2 zK zL",
    "XADD xK MAXLEN 5 * V N",
    "PUBLISH news V",
    "SWAPSLOTS 0 1",
];

fn random_command(random: &mut fastrand::Rng) -> Vec<u8> {
    let flushes = random.u16(..400) == 0;
    let template = if flushes { "FLUSHSLOT" } else { random.choice(COMMAND_TEMPLATES).unwrap() };
    call_of(template.split(' ').map(|word| match word.as_bytes() {
        [b'N'] => random.u32(1..40).to_string(),
        [b'V'] => {
            random.alphanumeric().to_string().repeat(random.choice([1, 20, 70, 900]).unwrap())
        }
        [kind, b'K' | b'L'] => format!("{{t}}{}{}", char::from(*kind), random.u8(..4)),
        _ => word.to_owned(),
    }))
}

/// Builds a random transaction of up to 60 commands. `SWAPSLOTS` visits every slot, so it is made rare.
fn random_transaction(random: &mut fastrand::Rng) -> Vec<Vec<u8>> {
    let mut words = vec![b"EXEC".to_vec(), b"0".to_vec()];
    for _ in 0..random.usize(1..60) {
        let call = random_command(random);
        words.extend((!call[4..].starts_with(b"SWAP") || random.u8(..10) == 0).then_some(call));
    }
    words
}

impl TestHost {
    pub(super) fn with_limits(limits: Limits) -> Self {
        let mut host = Self::new();
        host.machine.set_limits(limits);
        host
    }

    /// Formats the tables' entries, in order, and all derived totals, for comparison.
    fn fingerprint(&self) -> String {
        let tables = self.machine.tables();
        let entries: Vec<_> =
            tables.entries().map(|it| (it.name(), it.recomputed_content_hash())).collect();
        let databases = [0, 1].map(|database| tables.key_count_in(slot(), database));
        let totals =
            (tables.content_hash(), tables.memory(), tables.entry_count(), tables.internal_count());
        let expiries = (tables.next_expiry(), tables.expiring_keys());
        let slot_totals = tables.slot_totals(slot());
        format!("{totals:?} {slot_totals:?} {expiries:?} {databases:?} {entries:?}")
    }

    /// Applies `operations` as one log entry, with the memory limit set to the current usage plus `more` bytes.
    fn apply_with_growth_limit(
        &mut self,
        more: u64,
        is_hard: bool,
        operations: &[Operation<'_>],
    ) -> Vec<Answer> {
        self.machine.begin_next_entry(WallTime(self.now_ms * 1_000));
        let lowest = Sequence(self.last_command_sequence + 1);
        // Discard the session's old results first, so that freeing them does not add headroom.
        self.machine.begin_batch(self.session, lowest).expect("open");
        self.machine.set_allowance(Allowance { bytes_max: self.machine.bytes() + more, is_hard });
        let mut batch = self.machine.begin_batch(self.session, lowest).expect("open");
        let apply = |(&operation, position)| {
            self.last_command_sequence += 1;
            batch.apply_op(position, self.last_command_sequence, operation)
        };
        operations.iter().zip(0..).map(apply).collect()
    }

    fn apply_when_full(&mut self, call: &[u8]) -> Status {
        self.apply_with_growth_limit(0, true, &[call_op(call)])[0].status
    }
}

#[test]
fn an_undone_transaction_leaves_no_trace() {
    let too_long = call_of(["SETRANGE", "{t}long", "536870912", "x"]);
    for seed in 0..6 {
        let (mut random, mut host) = (fastrand::Rng::with_seed(seed), TestHost::new());
        host.machine.set_notification_classes(Some(u128::MAX));
        host.machine.track_key_changes();
        for round in 0..60 {
            host.call(&random_transaction(&mut random));
            host.call(&["BLOCK", "START", &round.to_string(), "BLPOP", "{t}l0", "0"]);
            host.now_ms += random.u64(..8);
            // Remove expired keys in this log entry, so that the next entry does not change them.
            host.send("EXISTS {t}");
            let (before, snapshot) =
                (host.fingerprint(), random.bool().then(|| host.machine.snapshot()));
            let _ = (host.machine.take_notifications(), host.machine.take_key_changes());
            let mut words = random_transaction(&mut random);
            words.push(too_long.clone());
            let reply = host.call(&words);
            let expected = "-EXECABORT Transaction discarded because of: string";
            assert!(reply.starts_with(expected), "{reply}");
            assert_eq!(host.fingerprint(), before, "seed {seed}, round {round}");
            assert_eq!(host.machine.take_notifications(), []);
            assert_eq!(host.machine.take_wakeups(), []);
            let changes = host.machine.take_key_changes();
            assert!(changes.iter().all(|it| *it == sunstar_base::Change::Any), "{changes:?}");
            drop(snapshot);
            host.check_invariants();
        }
        assert_eq!(host.clone_via_snapshot().fingerprint(), host.fingerprint());
    }
}

#[test]
fn exceeding_a_limit_undoes_a_transaction_script_or_exactly_once_command() {
    let mut host = TestHost::with_limits(SMALL_LIMITS);
    let element = "e".repeat(700_000);
    host.call(&["RPUSH", "{t}events", &element, &element, &element]);
    host.call(&["SET", "{t}page", &element]);
    let token = open_once_session(&mut host);
    let (before, long_key) = (host.fingerprint(), format!("{{t}}{}", "k".repeat(62_000)));
    for (cause, words) in [
        ("reply would exceed", vec!["LRANGE", "{t}events", "0", "-1"]),
        ("values together exceed", vec!["MGET", "{t}page", "{t}page", "{t}page", "{t}page"]),
        ("string exceeds", vec!["SETRANGE", "{t}page", "536870000", &element]),
        ("the key has", vec!["GET", &long_key]),
        ("too much work", vec!["SRANDMEMBER", "{t}set", "-5000000"]),
        ("memory for LCS", vec!["LCS", "{t}page", "{t}page"]),
    ] {
        let (write, limited) = (call_of(["SADD", "{t}set", "m"]), call_of(&words));
        let exec = [&b"EXEC"[..], b"0", &write, &limited, &call_of(["DEL", "{t}events"])];
        let source = "redis.call('sadd', '{t}set', 'm') redis.pcall(unpack(ARGV)) return 1";
        let run = [&["RUN", "", "", "", source, "0"], &words[..]].concat();
        let once = [&["ONCE", "{t}", &token, "1"], &run[..]].concat();
        for reply in [host.call(&exec), host.call(&run), host.call(&once)] {
            assert!(reply.starts_with('-') && reply.contains(cause), "{cause}: {reply:.200}");
            assert_eq!(host.fingerprint(), before, "{cause}");
        }
    }
    for (cause, source) in [
        ("instructions", "while true do end"),
        ("instructions", "while true do redis.call('sscan', '{t}set', 0, 'match', 'x*') end"),
        ("of memory", "string.rep('x', 1e9)"),
        (
            "reply would exceed",
            "local page = redis.call('get', '{t}page') return {page, page, page}",
        ),
    ] {
        let source = format!("redis.call('sadd', '{{t}}set', 'm') {source}");
        let reply = host.eval(&source);
        assert!(reply.contains(cause) && reply.ends_with("changed nothing"), "{reply:.200}");
        assert_eq!(host.fingerprint(), before, "{source}");
    }
}

#[test]
fn a_script_that_has_exceeded_a_limit_does_not_run_again_in_its_entry() {
    let endless = script_call("while true do end");
    let mut host = TestHost::with_limits(SMALL_LIMITS);
    let answers = host.apply_with_growth_limit(0, true, &[call_op(&endless); 2]);
    assert!(reply_text(answers[1].reply.as_ref().unwrap()).ends_with("has just exceeded a limit"));
}

#[test]
fn ordinary_redis_errors_do_not_roll_back() {
    let (mut host, add) = (TestHost::new(), call_of(["INCR", "{t}n"]));
    let reply = host.call(&[&b"EXEC"[..], b"0", &add, &call_of(["LPOP", "{t}n"]), &add]);
    assert!(reply.starts_with("*3 :1 -WRONGTYPE") && reply.ends_with(":2"), "{reply}");
    host.eval("redis.call('incr', '{t}n') error('no')");
    assert_eq!(host.send("GET {t}n"), "$1 3");
}

#[test]
fn a_transaction_may_fill_the_whole_reply() {
    for (version, executed) in [(ClusterVersion::THIRD, "$1 1"), (ClusterVersion::FOURTH, "$1 2")] {
        let mut host = TestHost::at_version(version);
        host.call(&["SET", "{t}page", &"p".repeat(1_000_000)]);
        let (add, get) = (call_of(["INCR", "{t}n"]), call_of(["GET", "{t}page"]));
        host.call(&[&b"EXEC"[..], b"0", &add, &get, &get, &add]);
        assert_eq!(host.send("GET {t}n"), executed, "version {version}");
    }
}

#[test]
fn replicas_abort_a_transaction_at_the_same_instruction_count() {
    let mut host = TestHost::with_limits(SMALL_LIMITS);
    for member in 0..400 {
        host.send(&format!("ZADD {{t}}z {member} player:{member}"));
    }
    let mut replica = host.clone_via_snapshot();
    replica.machine.set_limits(SMALL_LIMITS);
    replica.machine.set_notification_classes(Some(u128::MAX));
    let (union, mut replies) = (call_of(["ZUNIONSTORE", "{t}all", "1", "{t}z"]), Vec::new());
    for count in [1, 160, 165, 170, 400] {
        let exec = [vec![&b"EXEC"[..], b"0"], vec![&union[..]; count]].concat();
        replies.push(host.call(&exec));
        let used = sunstar_meter::used();
        assert_eq!((&replica.call(&exec), sunstar_meter::used()), (replies.last().unwrap(), used));
    }
    assert_eq!(replies[0], "*1 :400");
    assert!(replies[4].starts_with("-EXECABORT") && replies[4].contains("too much work"));
}

#[test]
fn commands_that_add_no_data_run_when_memory_is_full() {
    let mut host = TestHost::with_limits(Limits { undo_headroom_max: 100_000, ..SMALL_LIMITS });
    let value = "v".repeat(2_000);
    for number in 0..300 {
        host.call(&["RPUSH", "{t}jobs", &value]);
        host.call(&["HSET", "{t}index", &number.to_string(), &value]);
    }
    host.assert_replies("SET {t}lock me => +OK \n SET {t}other me => +OK");
    let exec = |commands: &[&str]| call_of(exec_args(commands.iter().copied().map(encode)));
    for call in [
        encode("EXPIRE {t}other 100"),
        encode("LMOVE {t}jobs {t}taken LEFT RIGHT"),
        encode("WATCH {t}absent"),
        encode("BLOCK START id BLPOP {t}empty 0"),
        encode("SET {t}lock us"),
        script_call(
            "if redis.call('get', '{t}lock') == 'us' then return redis.call('del', '{t}lock') end",
        ),
        exec(&["SET {t}new 1", "DEL {t}other"]),
        exec(&["EXPIRE {t}index 100", "RENAME {t}index {t}old", "HDEL {t}old 1", "TTL {t}old"]),
        script_call("for i = 1, 290 do redis.call('lpop', '{t}jobs') end"),
        exec(&["DEL {t}old", "DEL {t}jobs"]),
    ] {
        let answers = host.apply_with_growth_limit(0, true, &[call_op(&call)]);
        let reply = answers[0].reply.as_deref().map(reply_text);
        assert!(reply.is_some_and(|it| !it.contains('-')), "{}", call.escape_ascii());
    }
    let before = host.fingerprint();
    for call in [
        encode("SET {t}more 1"),
        call_of(["RPUSH", "{t}taken", &value]),
        exec(&["DEL {t}new", "SETBIT {t}bits 9000 1"]),
        script_call("for i = 1, 1e9 do redis.call('setbit', '{t}' .. i, 80000, 1) end"),
    ] {
        assert_eq!(host.apply_when_full(&call), Status::MemoryFull, "{}", call.escape_ascii());
        assert_eq!(host.fingerprint(), before);
    }
}

#[test]
fn command_over_memory_limit_is_rejected_or_defers_its_frame() {
    let (mut host, large) = (TestHost::new(), [7; 5_000]);
    let put = |key, value| Operation::Put { key, value };
    let frame = [put(b"a", b"1"), put(b"b", &large), Operation::Delete { key: b"a" }];
    let statuses = |answers: Vec<Answer>| answers.iter().map(|it| it.status).collect::<Vec<_>>();
    let deferred = [Status::Ok, Status::WindowExceeded, Status::WindowExceeded];
    assert_eq!(statuses(host.apply_with_growth_limit(1_000, false, &frame)), deferred);
    assert!(host.machine.take_needed_memory_bytes() > Some(5_000));
    let rejected = [Status::Ok, Status::MemoryFull, Status::Ok];
    assert_eq!(statuses(host.apply_with_growth_limit(1_000, true, &frame)), rejected);
    assert_eq!(host.machine.key_count(), 0);
    assert_eq!(statuses(host.apply_with_growth_limit(6_000, true, &frame)), [Status::Ok; 3]);
}

#[test]
fn trim_copies_no_large_elements_and_rename_is_accounted() {
    let mut host = TestHost::with_limits(Limits { undo_headroom_max: 1 << 20, ..SMALL_LIMITS });
    let element = "e".repeat(300_000);
    for key in ["{t}list", "{t}other"] {
        host.call(&["RPUSH", key, &element, &element, &element, &element]);
    }
    let trims = "for i = 1, 50 do redis.call('rpush', '{t}list', 1, 2, 3, 4, 5, 6, 7) \
                 redis.call('ltrim', '{t}list', 0, 3) end return 1";
    let answers = host.apply_with_growth_limit(0, true, &[call_op(&script_call(trims))]);
    assert_eq!(answers[0].reply.as_deref().map(reply_text).as_deref(), Some(":1"));
    let renames = "local e = redis.call('lindex', '{t}other', 0) for i = 1, 8 do \
                   redis.call('lset', '{t}other', 0, e) \
                   redis.call('rename', '{t}list', '{t}to') redis.call('rename', '{t}to', '{t}list') end";
    assert_eq!(host.apply_when_full(&script_call(renames)), Status::MemoryFull);
}

#[test]
fn decoding_and_lookups_are_metered() {
    let mut host = TestHost::with_limits(SMALL_LIMITS);
    let member = "m".repeat(500_000);
    host.call(&["SADD", "{t}set", &member]);
    let reply = host.call(&[&["SINTERCARD", "500"], &["{t}set"; 500][..]].concat());
    assert!(reply.contains("too much work"), "{reply}");
    let restores = "local dump = redis.call('dump', '{t}set') \
                    for i = 1, 10 do redis.call('restore', '{t}gone', 1, dump, 'ABSTTL') end";
    let reply = host.eval(restores);
    assert!(reply.ends_with("changed nothing"), "{reply}");
}

#[test]
fn time_slicing_does_not_change_results() {
    let (mut random, mut pauses) = (fastrand::Rng::with_seed(1), 0);
    let mut host = TestHost::with_limits(SMALL_LIMITS);
    let mut sliced = TestHost::with_limits(Limits { time_slice_work: 700, ..SMALL_LIMITS });
    let endless =
        script_call("for i = 1, 1e9 do redis.call('hset', '{t}h', i % 900, tostring({})) end");
    for round in 0..40 {
        let call =
            if round == 20 { endless.clone() } else { call_of(random_transaction(&mut random)) };
        let expected = host.apply(call_op(&call));
        let (machine, session, sequence) =
            (&mut sliced.machine, sliced.session, Sequence(round + 1));
        let (position, before) = (expected.log_position, (machine.applied(), machine.state_hash()));
        machine.begin_entry(position.index, Term(1), WallTime(host.now_ms * 1_000));
        machine.begin_time_slice();
        let mut progress = machine.apply_in_time_slices(move |machine| {
            let mut batch = machine.begin_batch(session, sequence).expect("open");
            batch.apply(position, Some(Command { sequence, operation: call_op(&call) }))
        });
        let answer = loop {
            match progress {
                TimeSliceResult::Done(answer) => break answer,
                TimeSliceResult::Suspended(rest) => {
                    assert_eq!((machine.applied(), machine.state_hash()), before);
                    pauses += 1;
                    machine.begin_time_slice();
                    progress = rest.resume(machine);
                }
            }
        };
        assert_eq!((answer, machine.state_hash()), (expected, host.machine.state_hash()));
    }
    assert!(pauses > 500, "{pauses} pauses");
}
