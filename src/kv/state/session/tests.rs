use super::*;

const NOW: WallTime = WallTime(1_000_000_000);

fn cached_result(number: i64) -> CachedResult {
    CachedResult { number, index: Index(9), within_entry: 1, status: Status::Ok }
}

fn new_session(lowest: u64) -> Session {
    Session::new(SessionId(3), NOW, Sequence(lowest))
}

fn now_plus(span: u64) -> WallTime {
    WallTime(NOW.0 + span)
}

#[test]
fn sequences_below_the_window_are_forgotten_and_above_it_refused() {
    let mut session = new_session(5);
    let lookup = |session: &Session, at| session.look_up(Sequence(at));
    assert!(matches!(lookup(&session, 0), SequenceState::Forgotten));
    assert!(matches!(lookup(&session, 4), SequenceState::Forgotten));
    assert!(matches!(lookup(&session, 5), SequenceState::New));
    let last = 5 + SESSION_WINDOW_MAX - 1;
    assert!(matches!(lookup(&session, last), SequenceState::New));
    assert!(matches!(lookup(&session, last + 1), SequenceState::WindowExceeded));
    assert!(matches!(lookup(&session, u64::MAX), SequenceState::WindowExceeded));

    assert_eq!(session.cache_result(Sequence(last), cached_result(1)), usize::from(u16::MAX) + 1);
    let found = lookup(&session, last);
    assert!(matches!(found, SequenceState::Executed(known) if known == cached_result(1)));
    assert!(matches!(lookup(&session, last - 1), SequenceState::New));
}

#[test]
fn results_are_found_whatever_the_order_they_came_in() {
    let mut session = new_session(1);
    for sequence in [3, 1, 7, 2] {
        let result = cached_result(i64::try_from(sequence).expect("small"));
        session.cache_result(Sequence(sequence), result);
    }
    assert_eq!(session.begin_batch(Sequence(3), NOW), 2);
    let mut found = Vec::new();
    let mut from = 0;
    while let Some((position, sequence, result)) = session.cached_result_at_or_after(from) {
        found.push((sequence.0, result.number));
        from = position + 1;
    }
    assert_eq!(found, [(3, 3), (7, 7)]);
    assert_eq!(session.result_window_len(), 5);
}

#[test]
fn lowest_sequence_never_decreases_and_may_pass_all_cached_results() {
    let mut session = new_session(1);
    session.cache_result(Sequence(4), cached_result(4));
    session.begin_batch(Sequence(4), NOW);
    session.begin_batch(Sequence(2), NOW);
    assert_eq!(session.lowest_sequence(), Sequence(4));
    assert_eq!(session.begin_batch(Sequence(u64::MAX), NOW), 1);
    assert_eq!((session.lowest_sequence(), session.result_window_len()), (Sequence(u64::MAX), 0));
    session.cache_result(Sequence(u64::MAX), cached_result(1));
    assert!(matches!(session.look_up(Sequence(u64::MAX)), SequenceState::Executed(_)));
}

#[test]
#[should_panic(expected = "executed twice")]
fn a_second_execution_is_a_bug() {
    let mut session = new_session(1);
    session.cache_result(Sequence(2), cached_result(1));
    session.cache_result(Sequence(2), cached_result(1));
}

#[test]
fn capacity_is_released_after_a_load_spike() {
    let mut session = new_session(1);
    for sequence in 1..=SESSION_WINDOW_MAX {
        session.cache_result(Sequence(sequence), cached_result(0));
    }
    session.begin_batch(Sequence(SESSION_WINDOW_MAX - 10), NOW);
    assert!(session.results.capacity() < 100, "{}", session.results.capacity());
    assert!(matches!(session.look_up(Sequence(SESSION_WINDOW_MAX)), SequenceState::Executed(_)));
}

#[test]
fn a_full_table_takes_a_session_once_others_are_idle() {
    let mut sessions = Sessions::default();
    for id in 0..SESSIONS_MAX as u64 {
        assert_eq!(sessions.open(SessionId(id), None, NOW), Ok(()));
    }
    let next = SessionId(SESSIONS_MAX as u64);
    assert_eq!(sessions.open(next, None, now_plus(SESSION_IDLE_MAX.0)), Err(SessionError::Full));

    let used = sessions.begin_batch(SessionId(7), Sequence(1), now_plus(5)).map(|_| ());
    assert_eq!(used, Ok(()));
    assert_eq!(sessions.open(next, None, now_plus(SESSION_IDLE_MAX.0 + 1)), Ok(()));
    let open: Vec<u64> = sessions.sorted_by_id.iter().map(|(id, _)| id.0).collect();
    assert_eq!(open, [7, next.0]);
    let expired = sessions.begin_batch(SessionId(8), Sequence(1), NOW).map(|_| ());
    assert_eq!(expired, Err(SessionError::Expired));
}

#[test]
fn session_memory_use_tracks_the_cached_results() {
    let mut sessions = Sessions::default();
    sessions.open(SessionId(1), None, NOW).expect("there is room");
    sessions.open(SessionId(2), None, NOW).expect("there is room");
    let (session, sums) = sessions.begin_batch(SessionId(2), Sequence(1), NOW).expect("open");
    sums.cache_result(session, Sequence(10), cached_result(1));
    assert_eq!(sessions.memory_bytes(), 2 * SESSION_OVERHEAD + 10 * RESULT_BYTES);
    sessions.begin_batch(SessionId(2), Sequence(9), NOW).expect("open");
    assert_eq!(sessions.memory_bytes(), 2 * SESSION_OVERHEAD + 2 * RESULT_BYTES);
    sessions.close(SessionId(2));
    sessions.close(SessionId(2));
    assert_eq!(sessions.memory_bytes(), SESSION_OVERHEAD);
}
