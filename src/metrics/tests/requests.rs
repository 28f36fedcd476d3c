//! Tests how native request and reply frames are reflected in `/metrics`.

use std::sync::Arc;

use expect_test::expect;
use sunstar_base::{ConnectionId, GroupId, Index, NodeId, SessionId, Time};
use sunstar_wire::client::{
    Answer, Outcome, ReplyBuilder, ReplyHead, RequestBuilder, Status, encode_open_session,
};
use sunstar_wire::frame::trusted_frames;

use super::healthy_report;
use crate::{HostStats, RequestTracker, Sample, Scrape};

const GROUP: GroupId = GroupId(1);

fn encode_reply(request: u64, outcome: Outcome, statuses: &[Status], out: &mut Vec<u8>) {
    let mut builder = ReplyBuilder::new();
    for &status in statuses {
        builder.push(Answer { status, number: 0, index: Index(1), position: 0 }, None);
    }
    let (session, leader) = (SessionId(0), NodeId(0));
    builder.encode(&ReplyHead { request, group: GROUP, outcome, session, leader, epoch: 1 }, out);
}

#[test]
fn commands_are_counted_once_by_name_and_outcome() {
    let (mut builder, mut frames, mut replies) = (RequestBuilder::new(), Vec::new(), Vec::new());
    (0..3).for_each(|_| builder.push_get(b"key"));
    builder.encode_read(1, GROUP, &mut frames);
    builder.encode_read(2, GROUP, &mut frames);
    encode_open_session(3, GROUP, &mut frames);
    encode_reply(0, Outcome::Overloaded, &[], &mut replies);
    encode_reply(3, Outcome::Ok, &[], &mut replies);
    encode_reply(2, Outcome::Overloaded, &[], &mut replies);
    encode_reply(1, Outcome::Ok, &[Status::Ok, Status::NotFound, Status::Ok], &mut replies);

    let (mut requests, open, closed) =
        (RequestTracker::default(), ConnectionId(1), ConnectionId(2));
    for frame in trusted_frames(&frames) {
        requests.record_request(Time(1_000), open, &frame);
        requests.record_request(Time(1_000), closed, &frame);
    }
    requests.record_close(closed);
    for connection in [open, closed, open] {
        assert_eq!(requests.record_replies(Time(1_500), connection, &replies), 1, "the notice");
    }

    let mut report = healthy_report();
    report.cores[0].meters.native_commands = requests.command_stats().clone();
    report.cores[0].meters.redis_commands.errors_by_code.insert("A\"\\\n".to_owned(), 1);
    let sample = Some(Sample::new(report, HostStats::default()));
    let text =
        Scrape { sample, health_digest: Arc::default(), has_per_group_series: false }.encode();
    let lines = text.lines().filter(|it| it.starts_with("sunstar_command") || it.contains("code="));
    let lines: Vec<_> = lines.filter(|it| !it.contains("le=") || it.contains("0.000512")).collect();
    expect![[r#"
        sunstar_commands_total{protocol="native",command="get",outcome="not_found"} 1
        sunstar_commands_total{protocol="native",command="get",outcome="ok"} 2
        sunstar_commands_total{protocol="native",command="get",outcome="overloaded"} 3
        sunstar_commands_total{protocol="native",command="open_session",outcome="ok"} 1
        sunstar_command_duration_seconds_bucket{protocol="native",command="get",le="0.000512"} 3
        sunstar_command_duration_seconds_sum{protocol="native",command="get"} 0.0015
        sunstar_command_duration_seconds_count{protocol="native",command="get"} 3
        sunstar_command_duration_seconds_bucket{protocol="native",command="open_session",le="0.000512"} 1
        sunstar_command_duration_seconds_sum{protocol="native",command="open_session"} 0.0005
        sunstar_command_duration_seconds_count{protocol="native",command="open_session"} 1
        sunstar_command_errors_total 4
        sunstar_redis_errors_total{code="A\"\\\n"} 1"#]].assert_eq(&lines.join("\n"));
}

#[test]
fn a_blocking_wait_is_no_error() {
    let (mut builder, mut frames, mut replies) = (RequestBuilder::new(), Vec::new(), Vec::new());
    (0..2).for_each(|_| builder.push_get(b"key"));
    builder.encode_read(1, GROUP, &mut frames);
    encode_reply(1, Outcome::Ok, &[Status::Waiting, Status::WrongType], &mut replies);
    let mut requests = RequestTracker::default();
    requests.record_request(Time(0), ConnectionId(1), &trusted_frames(&frames).next().unwrap());
    requests.record_replies(Time(1), ConnectionId(1), &replies);
    let mut report = healthy_report();
    report.cores[0].meters.native_commands = requests.command_stats().clone();
    assert_eq!(Sample::new(report, HostStats::default()).command_stats.error_count(), 1);
}

#[test]
fn a_librarys_probe_is_no_error() {
    let mut report = healthy_report();
    let totals = &mut report.cores[0].meters.redis_commands;
    totals.errors_by_code.insert("ERR".to_owned(), 5);
    totals.probe_errors_by_code.insert("ERR".to_owned(), 3);
    assert_eq!(Sample::new(report, HostStats::default()).command_stats.error_count(), 2);
}
