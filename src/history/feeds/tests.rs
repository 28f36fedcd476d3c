//! The check accepts right histories, and names each kind of wrong one.

use sunstar_base::{Micros, Time};

use super::check::{FeedSummary, check};
use super::observation::{
    Change, Content, Cursor, Event, Feed, Observation, Observed, Read, Revision, Write,
    WriteOutcome,
};
use super::{FeedClient, FeedReply, FeedRole};

/// Checks requests that ran one after another, with `;` between them. An empty listing at revision 0 comes first.
///
/// | request | is |
/// |---|---|
/// | `ok a=1,-b` | a write that sets `a` and deletes `b`; likewise `refused`, `unknown`, and `ttl` for one that expires |
/// | `list 2 a=1` | a listing at revision 2 |
/// | `read 0 2 1:a=1 2:~a` | a read from 0 to 2, in which `a` expires; likewise `foreign`, and `narrow` for `a` alone |
/// | `gap 1` | a read from 1 that gets `GAP`. Two revisions must be kept |
fn judge(history: &str) -> Result<FeedSummary, &'static str> {
    let observation = |(at, request): (u64, &str)| Observation {
        began: Time(10 * at),
        ended: Time(10 * at + 5),
        result: parse_request(&request.split(' ').collect::<Vec<_>>()),
    };
    let requests = ["list 0"].into_iter().chain(history.split("; "));
    let observations: Vec<_> = (0..).zip(requests).map(observation).collect();
    let feed = Feed { prefix: String::new(), bytes_max: 0, revisions_kept_min: 2 };
    let mut summary = FeedSummary::default();
    check(&feed, &observations, &mut summary).map_err(|(what, _)| what)?;
    Ok(summary)
}

fn parse_request(words: &[&str]) -> Observed {
    let read = || Read {
        prefix: if words[0] == "narrow" { "a" } else { "" }.to_owned(),
        from: parse_cursor(words[1]),
        is_foreign: words[0] == "foreign",
        count_max: 9,
        blocks: false,
    };
    let write = |outcome| {
        let (value, events) = (words[1][2..3].to_owned(), parse_events(words[1]));
        Observed::Write(Write { value, events, has_ttl: words[0] == "ttl" }, outcome)
    };
    match words[0] {
        "ok" | "ttl" => write(WriteOutcome::Acknowledged),
        "refused" => write(WriteOutcome::Refused),
        "unknown" => write(WriteOutcome::Unknown),
        "gap" => Observed::Gap(read()),
        "list" => {
            let entry = |it: &&str| (it[..1].to_owned(), Content::String(it[2..].to_owned()));
            let keys = words[2..].iter().map(entry).collect();
            Observed::Listing { prefix: String::new(), cursor: parse_cursor(words[1]), keys }
        }
        _ => {
            let revision = |it: &&str| Revision {
                cursor: parse_cursor(&it[..1]),
                events: parse_events(&it[2..]),
            };
            let revisions = words[3..].iter().map(revision).collect();
            Observed::Page { read: read(), next: parse_cursor(words[2]), revisions }
        }
    }
}

fn parse_cursor(text: &str) -> Cursor {
    Cursor { number: text[..1].parse().unwrap(), text: text.to_owned() }
}

fn parse_events(text: &str) -> Vec<Event> {
    let event = |text: &str| {
        let (key, change) = match text.split_at(1) {
            ("-", key) => (key, Change::Deleted),
            ("~", key) => (key, Change::Expired),
            (key, rest) => (key, Change::Set(Content::String(rest[1..].to_owned()))),
        };
        Event { key: key.to_owned(), change }
    };
    text.split(',').map(event).collect()
}

#[test]
fn a_right_history_passes_and_is_counted() {
    let history = "ok a=1,b=1; refused a=2; unknown a=3; ttl c=4,-b; list 2 a=1 c=4; \
        read 0 3 1:a=1,b=1 2:c=4,-b 3:~c; narrow 0 3 1:a=1; gap 0; list 3 a=1";
    let summary =
        FeedSummary { writes: 2, listings: 2, expiries: 1, gaps: 1, delay_max: Micros(5) };
    assert_eq!(judge(history), Ok(summary));
}

#[test]
fn late_writes_trimmed_revisions_and_absent_keys_are_no_violation() {
    for history in [
        "unknown a=1; ok b=2; read 0 2 1:b=2 2:a=1; list 2 a=1 b=2",
        "ok a=1; list 1 a=1; ok b=2; read 1 2 2:b=2; list 2 a=1 b=2",
        "ok a=1,-b; read 0 1 1:a=1; list 1 a=1",
    ] {
        assert_eq!(judge(history).err(), None, "{history}");
    }
}

#[test]
fn each_broken_promise_is_named() {
    for (history, expected) in [
        ("list 0x", "two cursors"),
        ("foreign 0 0", "another feed's cursor"),
        ("ok a=1; ok a=2; read 0 2 2:a=2", "a hole"),
        ("ok a=1; read 0 1 1:a=1 1:a=1", "outside its range"),
        ("unknown a=1; unknown a=2; read 0 1 1:a=1; read 0 1 1:a=2", "disagree"),
        ("ok a=1; read 0 1 1:a=1; narrow 0 1", "disagree"),
        ("refused a=1; read 0 1 1:a=1", "refused"),
        ("ok a=1; read 0 2 1:a=1 2:a=1", "twice"),
        ("ok a=1,b=1; read 0 2 1:a=1 2:b=1", "only a part"),
        ("read 0 1 1:a=1", "no cause"),
        ("ok a=1; read 0 1 1:a=1,a=1", "no cause"),
        ("ok a=1; read 0 2 1:a=1 2:-a", "no cause"),
        ("ttl a=1; read 0 1 1:a=1; list 1", "a listing differs"),
        ("ok a=1; read 0 2 1:a=1 2:~a; list 2", "cannot go"),
        ("ok a=1,-b; read 0 1 1:a=1,-b; list 1 a=1", "cannot go"),
        ("ok b=1; ok a=2,-b; ok b=3; read 0 3 1:b=1 2:a=2 3:b=3; list 3 a=2 b=3", "a deletion"),
        ("ok a=1; ok b=2; read 0 2 1:b=2 2:a=1", "real time"),
        ("ok a=1; ok b=2; read 0 1 1:a=1,b=2", "real time"),
        ("ok a=1; list 0; read 0 1 1:a=1", "real time"),
        ("ok a=1; read 0 0; read 0 1 1:a=1", "real time"),
        ("ok a=1; ok a=2; read 0 1 1:a=2; list 1 a=2", "an acknowledged write"),
        ("ok a=1; ok a=2; gap 0; list 2 a=2", "a gap"),
    ] {
        let verdict = judge(history);
        assert!(verdict.is_err_and(|what| what.contains(expected)), "{history}: {verdict:?}");
    }
}

#[test]
fn a_feed_that_was_created_must_stay() {
    let feeds = Feed::long_and_short(["{x}", "{y}"]);
    let mut client = FeedClient::new(1, FeedRole::Reader(0), &feeds, fastrand::Rng::with_seed(1));
    for (start, reply, is_right) in [
        ("FEED CREATE", FeedReply::Unknown, true),
        ("FEED CREATE", FeedReply::Text("OK".to_owned()), true),
        ("FEED LIST", FeedReply::Refused, true),
        ("FEED LIST", FeedReply::Error("NOFEED".to_owned()), false),
    ] {
        assert!(client.begin_request(Time(0)).unwrap().starts_with(start));
        assert_eq!(client.end_request(&reply, Time(1)).is_ok(), is_right, "{reply:?}");
    }
}
