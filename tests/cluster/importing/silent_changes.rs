//! Tests imports by `SCAN` from a mock of Redis whose keys change without keyspace events.

use std::collections::BTreeMap;
use std::io::{BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::{self, Sender};
use std::thread;

use sunstar_testbed::resp::Reply;

use super::{array, bulk, follow, start_for_redis};

/// Work for the thread that owns the mock.
type Task = Box<dyn FnOnce(&mut Redis) + Send>;

#[derive(Default)]
struct Redis {
    keys: BTreeMap<String, &'static str>,
    calls: BTreeMap<String, u64>,
    subscriber: Option<TcpStream>,
    is_fenced: bool,
    /// Whether subcommands are counted under their command, as in Redis 6.
    is_old: bool,
}

#[test]
fn a_pause_of_events_has_all_keys_copied_again() {
    for is_old in [false, true] {
        switch_after(is_old, "new old", |redis| {
            redis.count("config|set");
            redis.keys.insert("a".to_owned(), "new");
            redis.count("config|set");
        });
    }
}

#[test]
fn a_flush_that_is_not_counted_is_found() {
    switch_after(false, "nil nil", |redis| redis.keys.clear());
    switch_after(false, "new nil", |redis| {
        redis.keys.clear();
        redis.set("a");
    });
}

#[test]
fn keys_that_were_loaded_without_events_are_found() {
    switch_after(false, "new old", |redis| {
        redis.count("debug");
        redis.keys.insert("a".to_owned(), "new");
    });
}

#[test]
fn writes_and_the_fence_cause_no_further_copy() {
    for is_old in [false, true] {
        let said = switch_after(is_old, "new old", |redis| redis.set("a"));
        assert_eq!(said.matches(": copying").count(), 1, "{said}");
    }
}

/// Imports the keys `a` and `b`, makes a change and fences. Expects their `values`, and returns what the import said.
fn switch_after(is_old: bool, values: &str, change: fn(&mut Redis)) -> String {
    let keys = ["a", "b"].map(|key| (key.to_owned(), "old")).into();
    let (address, tasks) = Redis { keys, is_old, ..Redis::default() }.start();
    let (cluster, mut target) = start_for_redis();
    let (mut import, said) = follow(&cluster, address, "--scan");
    let switch = move |redis: &mut Redis| {
        change(redis);
        redis.count("config|set");
        redis.is_fenced = true;
    };
    tasks.send(Box::new(switch)).expect("it runs");
    assert!(import.await_exit().success(), "{}", said());
    assert_eq!(target.ask("MGET a b"), values, "{}", said());
    said()
}

impl Redis {
    #[expect(clippy::disallowed_methods, reason = "the import has several connections")]
    fn start(mut self) -> (SocketAddr, Sender<Task>) {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let (tasks, queue) = mpsc::channel::<Task>();
        let started = (listener.local_addr().expect("bound"), tasks.clone());
        thread::spawn(move || queue.into_iter().for_each(|task| task(&mut self)));
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let tasks = tasks.clone();
                thread::spawn(move || read_commands(&stream, &tasks));
            }
        });
        started
    }

    fn answer(&mut self, command: &str, mut stream: &TcpStream) {
        let words: Vec<_> = command.split(' ').collect();
        let reply = match words[..] {
            ["INFO", _] => bulk(&self.info()),
            ["CONFIG", ..] => {
                self.count("config|get");
                let replicas = if self.is_fenced { "999" } else { "0" };
                let fixed = ["notify-keyspace-events", "AE", "min-replicas-max-lag", "10"];
                array(&[&fixed[..], &["min-replicas-to-write", replicas]].concat())
            }
            ["PSUBSCRIBE", _] => {
                self.subscriber = stream.try_clone().ok();
                array(&words)
            }
            ["SCAN", ..] => {
                format!("*2\r\n{}{}", bulk("0"), array(&self.keys.keys().collect::<Vec<_>>()))
            }
            ["GET", key] => self.keys.get(key).map_or("$-1\r\n".to_owned(), |it| bulk(it)),
            ["STRLEN", _] => ":3\r\n".to_owned(),
            ["PEXPIRETIME", _] => ":-1\r\n".to_owned(),
            _ => "-ERR unknown command\r\n".to_owned(),
        };
        _ = stream.write_all(reply.as_bytes());
    }

    fn info(&self) -> String {
        let mut lines = vec!["role:master".to_owned(), "# Keyspace".to_owned()];
        lines.extend((!self.keys.is_empty()).then(|| format!("db0:keys={}", self.keys.len())));
        lines.extend(self.calls.iter().map(|(name, n)| format!("cmdstat_{name}:calls={n}")));
        lines.join("\r\n")
    }

    fn count(&mut self, name: &str) {
        let name = name.split_once('|').filter(|_| self.is_old).map_or(name, |it| it.0);
        *self.calls.entry(name.to_owned()).or_default() += 1;
    }

    /// Writes a key and publishes its keyspace event.
    fn set(&mut self, key: &str) {
        self.keys.insert(key.to_owned(), "new");
        let event = array(&["pmessage", "*", "__keyevent@0__:set", key]);
        self.subscriber.as_ref().expect("it follows").write_all(event.as_bytes()).expect("sent");
    }
}

fn read_commands(stream: &TcpStream, tasks: &Sender<Task>) {
    let mut input = BufReader::new(stream);
    while let Ok(command) = Reply::read(&mut input, &mut Vec::new()) {
        let stream = stream.try_clone().expect("a descriptor");
        _ = tasks.send(Box::new(move |redis| redis.answer(&command.to_string(), &stream)));
    }
}
