//! The floor's client. It counts as the load generator does: every request that was due within the run is
//! waited for, and at a fixed rate latency counts from the scheduled start.

use std::fmt;
use std::io;
use std::net::{Ipv4Addr, TcpStream};
use std::num::NonZeroU64;
use std::str::FromStr;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use sunstar::io::bench::{BaselineRing, SocketBuffers};

use super::protocol::{REQUEST, WORD};
use crate::cpu;
use crate::figures::{Drove, to_f64};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Load {
    pub(super) connections: usize,
    /// Writes in flight on each connection.
    pub(super) depth: usize,
}

/// Times are microseconds since the start of a run. Each request begins with the time at which it was due.
pub(super) struct Client {
    ring: BaselineRing,
    mailboxes: Vec<SocketBuffers>,
    load: Load,
    /// Requests in flight on each connection.
    in_flight: Vec<usize>,
    /// At a fixed rate, the connection that is tried first.
    next: usize,
}

impl Client {
    pub(super) fn connect(port: u16, load: Load) -> io::Result<Self> {
        let sockets =
            (0..load.connections).map(|_| TcpStream::connect((Ipv4Addr::LOCALHOST, port)));
        Ok(Self {
            ring: BaselineRing::new(sockets.collect::<Result<_, _>>()?, None)?,
            mailboxes: vec![SocketBuffers::default(); load.connections],
            load,
            in_flight: vec![0; load.connections],
            next: 0,
        })
    }

    pub(super) fn run(&mut self, length: Duration, rate: Option<NonZeroU64>) -> io::Result<Drove> {
        let mut latencies = Histogram::<u64>::new(3).expect("a valid precision");
        let (start, cpu_before, end) = (Instant::now(), cpu::own(), micros(length));
        let (mut now, mut scheduled) = (0, 0);
        loop {
            let mut timeout = None;
            match rate {
                Some(rate) => timeout = self.send_due(now, end, rate, &mut scheduled),
                None if now < end => self.fill(now),
                None => {}
            }
            if timeout.is_none() && self.in_flight.iter().all(|&count| count == 0) {
                break;
            }
            if !self.ring.poll(&mut self.mailboxes, None, 1, timeout)? {
                return Err(io::Error::other("the leader closed a connection"));
            }
            now = micros(start.elapsed());
            self.take_replies(now, &mut latencies);
        }
        Ok(Drove {
            ops: latencies.len(),
            seconds: to_f64(now.max(end)) / 1e6,
            p50_us: to_f64(latencies.value_at_quantile(0.5)),
            p99_us: to_f64(latencies.value_at_quantile(0.99)),
            errors: 0,
            client_cpu_s: cpu::own().saturating_sub(cpu_before).as_secs_f64(),
        })
    }

    fn fill(&mut self, now: u64) {
        for connection in 0..self.load.connections {
            while self.in_flight[connection] < self.load.depth {
                self.send(connection, now);
            }
        }
    }

    /// Sends what is due. Returns the time until the next request, unless there is none or it needs room.
    fn send_due(
        &mut self,
        now: u64,
        end: u64,
        rate: NonZeroU64,
        scheduled: &mut u64,
    ) -> Option<Duration> {
        loop {
            let due = *scheduled * 1_000_000 / rate;
            if due >= end {
                return None;
            }
            if due > now {
                return Some(Duration::from_micros(due - now));
            }
            let mut in_turn = (self.next..self.load.connections).chain(0..self.next);
            let connection = in_turn.find(|&it| self.in_flight[it] < self.load.depth)?;
            self.next = connection + 1;
            self.send(connection, due);
            *scheduled += 1;
        }
    }

    fn send(&mut self, connection: usize, due: u64) {
        let mut request = [0; REQUEST];
        request[..WORD].copy_from_slice(&due.to_le_bytes());
        self.mailboxes[connection].unsent.extend_from_slice(&request);
        self.in_flight[connection] += 1;
    }

    fn take_replies(&mut self, now: u64, latencies: &mut Histogram<u64>) {
        for (SocketBuffers { received, .. }, in_flight) in
            self.mailboxes.iter_mut().zip(&mut self.in_flight)
        {
            for reply in received.as_chunks::<REQUEST>().0 {
                let (&due, rest) = reply.split_first_chunk().expect("longer than a word");
                assert_eq!(rest, [0; REQUEST - WORD], "a reply repeats its request");
                latencies.record(now - u64::from_le_bytes(due)).expect("the histogram grows");
                *in_flight -= 1;
            }
            received.drain(..received.len() / REQUEST * REQUEST);
        }
    }
}

pub(super) fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

impl FromStr for Load {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let count = |text: &str| text.parse().ok().filter(|count| (1..=10_000).contains(count));
        text.split_once('x')
            .and_then(|(left, right)| {
                Some(Self { connections: count(left)?, depth: count(right)? })
            })
            .ok_or("expected connections x writes in flight, each from 1 to 10000, as in 4x16")
    }
}

impl fmt::Display for Load {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(&format!("{}x{}", self.connections, self.depth))
    }
}
