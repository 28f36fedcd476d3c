//! Every command repeats its arguments, or is repeated itself, on large values and with little room. An allocator counts.
//!
//! - Its peak stays far below one copy of the value for each repeat, whether it succeeds or meets a limit.
//! - Afterwards all memory is given back that the states do not count.

use fastrand::Rng;
use sunstar_base::ClusterVersion;
use sunstar_generator::{Content, KEYS_MAX, Sample};

use super::gateway::{Form, Request, Route};
use super::groups::{self, Fill, Groups, Shortage};
use super::rehearsing::rehearse;
use super::{DRAWS_MAX, Named, for_each_row};

const REPEATS: usize = 400;

/// Enough work to copy the value for each repeat.
const ROOM: Shortage = Shortage::Room { bytes: 256 << 10, work: 5_000_000 };

/// A reply of 2 MiB needs no room, and there are a few copies of it on its way through a transaction.
const PEAK_MAX: u64 = 16 << 20;
const _: () = assert!(3 * PEAK_MAX < 2 * (REPEATS * Content::LARGE_BYTES) as u64);

/// Buffers and the interpreter, which stay for the next call.
const KEPT_MAX: i64 = 512 << 10;

/// Valid draws of each row. An option such as `NX` may make the repeats do nothing.
const DRAWS: usize = 4;

/// How a call reaches its keys.
#[derive(Clone, Copy, Debug)]
enum Way {
    Routed(Route),
    Rehearsed,
}

const WAYS: [Way; 3] =
    [Way::Routed(Route::Direct), Way::Routed(Route::Across(KEYS_MAX)), Way::Rehearsed];

#[test]
fn arguments() {
    for_each_row(Form::Alone, repeat_arguments, |row| {
        !row.keys.is_empty() && (row.synopsis.contains("...") || row.name.contains("rand"))
    });
}

#[test]
fn commands_in_multi() {
    for_each_row(Form::Multi, repeat_command, |row| !row.keys.is_empty());
}

#[test]
fn commands_in_a_script() {
    for_each_row(Form::Script, repeat_command, |row| !row.keys.is_empty());
}

fn repeat_arguments(of_row: &Request, random: &mut Rng) {
    for draw in 0..DRAWS {
        let request = draw_valid(of_row, REPEATS, random);
        // Logs of version 5 are replayed for ever, and there each repeat is carried out.
        measure(&request, ClusterVersion::FIFTH, WAYS[0]);
        if let Some(&way) = WAYS.get(draw) {
            measure(&request, ClusterVersion::NEWEST, way);
        }
    }
}

fn repeat_command(of_row: &Request, random: &mut Rng) {
    let mut request = draw_valid(of_row, 2, random);
    request.times = REPEATS;
    measure(&request, ClusterVersion::NEWEST, WAYS[random.usize(..WAYS.len())]);
}

/// A request of the same row and form, whose command is no error if it has few repeats. Some rows have none: a large value is no
/// number.
fn draw_valid(of_row: &Request, repeats: usize, random: &mut Rng) -> Request {
    let draw = |seed, repeats, form| {
        let (row, mut random) = (of_row.sample.command, Rng::with_seed(seed));
        let sample = Sample::draw_repeating(row, &groups::keys(), repeats, &mut random);
        Request::new(sample, form, &mut random)
    };
    let is_valid = |&seed: &u64| {
        let request = draw(seed, 2, of_row.form);
        let mut groups = prepare(&request, ClusterVersion::NEWEST, WAYS[0]);
        request.send(&mut groups, Route::Direct).is_some_and(|reply| !request.is_error(&reply))
    };
    let seed = std::iter::repeat_with(|| random.u64(..)).take(DRAWS_MAX / 8).find(is_valid);
    draw(seed.unwrap_or_default(), repeats, of_row.form)
}

fn prepare(request: &Request, version: ClusterVersion, way: Way) -> Groups {
    let is_direct = matches!(way, Way::Routed(Route::Direct));
    let mut groups = Groups::of_version(version, !is_direct, false);
    for key in 0..request.key_count() {
        groups.fill(key, Fill::Suited, request.sample.content, false);
    }
    groups.pass_time();
    groups
}

fn measure(request: &Request, version: ClusterVersion, way: Way) {
    let words = &request.sample.words;
    let _named = Named((version, way, &words[..words.len().min(12)], request.sample.content));
    let mut groups = prepare(request, version, way);
    let before = groups.bytes().cast_signed();
    groups.shortage = Some(ROOM);
    let heap = allocation_counter::measure(|| {
        match way {
            Way::Routed(route) => _ = request.send(&mut groups, route),
            Way::Rehearsed => {
                let call = request.call(&groups, 0);
                rehearse(&mut groups, call);
            }
        }
        groups.reclaim();
    });
    assert!(heap.bytes_max < PEAK_MAX, "its peak is {} bytes", heap.bytes_max);
    assert!(!groups.have_read_copies(), "it has left a scratch copy");
    let grown = groups.bytes().cast_signed() - before;
    // A session's reply lies in a buffer that has grown by doubling.
    let uncounted = heap.bytes_current - grown - grown.max(0);
    assert!(uncounted < KEPT_MAX, "it keeps {uncounted} bytes more than the states count");
    groups.check_at_rest();
}
