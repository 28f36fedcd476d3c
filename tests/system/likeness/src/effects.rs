//! Compares the replies, keyspace events and invalidations of multi-key commands, alone and in transactions
//! and scripts. Some values are large, because those take other code paths across groups.

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;

use crate::connection::{Connection, Line, text_of, words};
use crate::reply::{bulk, elements};
use crate::report::Report;
use crate::servers::{Result, Servers};

/// Calls of one round.
const ROUND: usize = 100;

/// A word of one letter is a key of that kind, and `#` is a small number. No reply depends on time, chance or a set's order.
const READS: &str = "GET v, MGET v v h, STRLEN v, EXISTS v l s, TYPE z, LLEN l, LRANGE l 0 #, LINDEX l #, SCARD s, \
    SISMEMBER s #, SINTERCARD 2 s s, SINTERCARD 3 s s s LIMIT #, ZSCORE z #, ZRANGE z 0 # WITHSCORES, \
    ZINTER 2 z s WITHSCORES, ZDIFF 2 z z, ZINTERCARD 2 z z, ZUNION 2 z z AGGREGATE MAX, HGET h #, HLEN h, \
    SORT_RO s LIMIT 0 #, XLEN x, BITCOUNT v, EXPIRETIME v, EXPIRETIME l";
const WRITES: &str = "SET v #, MSET v # v #, MSETNX v # v #, INCR v, APPEND v #, SETRANGE v 1200000 #, DEL v l, UNLINK s z, \
    EXPIREAT v 8000000000, EXPIREAT l 8000000000, RPUSH l # #, LPOP l, LMOVE l l LEFT RIGHT, RPOPLPUSH l l, \
    LMPOP 2 l l RIGHT COUNT #, LTRIM l 1 -1, SADD s # #, SREM s #, SMOVE s s #, SINTERSTORE s s s, SUNIONSTORE s s s, \
    SDIFFSTORE s s s, SINTERSTORE s s s s, ZADD z # #, ZINCRBY z # #, ZPOPMIN z, ZMPOP 2 z z MAX, \
    ZUNIONSTORE z 2 z s WEIGHTS # #, ZINTERSTORE z 2 z z, ZDIFFSTORE z 2 z s, ZRANGESTORE z z 1 -#, HSET h # #, HDEL h #, \
    RENAME v v, RENAME l l, RENAME s z, RENAMENX z z, RENAME h h, RENAME x x, COPY l l, COPY z z REPLACE, \
    COPY h h DB 1 REPLACE, COPY v v REPLACE, MOVE s 1, SORT s LIMIT 0 # STORE l, SORT l DESC STORE l, \
    SORT s BY {t}h1->* LIMIT 0 # GET {t}v* STORE l, BITOP OR v v v, BITOP NOT v v, PFADD p # #, PFMERGE p p p, \
    PFCOUNT p p, XADD x 5-* f #, XTRIM x MAXLEN #";

const KINDS: &str = "vlszhxp";
const KEYS_OF_A_KIND: u8 = 3;

/// Runs the commands in its arguments, each behind the number of its words.
const SCRIPT: &str = "local at, replies = 1, {} while ARGV[at] do \
    replies[#replies + 1] = redis.pcall(unpack(ARGV, at + 1, at + ARGV[at])) at = at + 1 + ARGV[at] end return replies";

/// A script that fills a key with a given number of elements.
const FILL: &str = "for i = 1, ARGV[2] do local n = i * ARGV[3] \
    if ARGV[1] == 'XADD' then redis.call('XADD', KEYS[1], '4-*', 'f', n) \
    elseif ARGV[1] == 'ZADD' or ARGV[1] == 'HSET' then redis.call(ARGV[1], KEYS[1], n, n) \
    else redis.call(ARGV[1], KEYS[1], n) end end";

/// A client with tracking enabled, and a subscriber to keyspace events.
struct Side {
    client: Connection,
    listener: Connection,
}

/// The replies to some lines, and the keys that were invalidated before the next reply.
#[derive(PartialEq, Eq)]
struct Heard(Vec<Vec<u8>>, BTreeSet<String>);

/// Compares the effects of `count` random calls.
pub(crate) fn compare(
    servers: &Servers,
    seed: u64,
    count: usize,
    report: &mut Report,
) -> Result<()> {
    let mut rng = Rng::with_seed(seed);
    let mut ours = Side::new(servers.node()?, servers.node()?)?;
    let mut theirs = Side::new(servers.redis()?, servers.redis()?)?;
    let mut agreed = 0;
    for _ in 0..count.div_ceil(ROUND) {
        let calls = [fill(&mut rng)].into_iter().chain((0..ROUND).map(|_| call(&mut rng)));
        for lines in calls {
            let (node, redis) = (ours.ask(&lines)?, theirs.ask(&lines)?);
            if node != redis {
                let lines: Vec<_> = lines.iter().map(|line| text_of(line)).collect();
                let text = format!(
                    "  {}\n  sunstar: {}\n  redis:   {}",
                    lines.join(" | "),
                    node.text(),
                    redis.text()
                );
                report.add_difference("effects".to_owned(), text);
                return Ok(());
            }
            agreed += 1;
        }
        let (node, redis) = (ours.events()?, theirs.events()?);
        if let Some(key) =
            node.keys().chain(redis.keys()).find(|key| node.get(*key) != redis.get(*key))
        {
            let text =
                format!("  {key}\n  sunstar: {:?}\n  redis:   {:?}", node.get(key), redis.get(key));
            report.add_difference("events".to_owned(), text);
            return Ok(());
        }
    }
    println!("{agreed} random calls agree in replies, events and invalidations");
    [ours, theirs].into_iter().try_for_each(Side::close)
}

fn keys() -> impl Iterator<Item = String> {
    KINDS
        .chars()
        .flat_map(|kind| (0..KEYS_OF_A_KIND).map(move |number| format!("{{t}}{kind}{number}")))
}

fn fill(rng: &mut Rng) -> Vec<Line> {
    let mut lines = vec![words("FLUSHALL")];
    for (kind, name) in [('l', "RPUSH"), ('s', "SADD"), ('z', "ZADD"), ('h', "HSET"), ('x', "XADD")]
    {
        for number in 0..KEYS_OF_A_KIND {
            let count = [0, 3, 20, 1_500, 1_500, 40_000][rng.usize(..6)];
            let rest = words(&format!("1 {{t}}{kind}{number} {name} {count} {}", rng.u8(1..4)));
            lines.push([vec![b"EVAL".into(), FILL.into()], rest].concat());
        }
    }
    lines
}

fn command(rng: &mut Rng, table: &str) -> Line {
    let template = rng.choice(table.split(", ").collect::<Vec<_>>()).expect("it has some");
    let word = |word: &str| match word {
        "#" | "-#" => word.replace('#', &rng.u8(1..12).to_string()),
        _ if word.len() == 1 && KINDS.contains(word) => {
            let other = rng.choice(KINDS.as_bytes()).filter(|_| rng.u8(..30) == 0);
            let kind = other.map_or_else(|| word.to_owned(), |&it| char::from(it).to_string());
            format!("{{t}}{kind}{}", rng.u8(..KEYS_OF_A_KIND))
        }
        _ => word.to_owned(),
    };
    template.split(' ').map(word).map(String::into_bytes).collect()
}

/// Only calls that do nothing but read are tracked. Sunstar may invalidate a key that a script has read after writing it.
fn call(rng: &mut Rng) -> Vec<Line> {
    let reads = rng.u8(..3) == 0;
    let commands: Vec<_> = (0..rng.u8(1..7))
        .map(|_| {
            let table = if reads || rng.u8(..3) == 0 { READS } else { WRITES };
            command(rng, table)
        })
        .collect();
    let head = Vec::from_iter(reads.then(|| words("CLIENT CACHING YES")));
    let rest = match rng.u8(..4) {
        0 => commands,
        1 => [vec![words("MULTI")], commands, vec![words("EXEC")]].concat(),
        _ => {
            let name = if reads && rng.bool() { "EVAL_RO" } else { "EVAL" };
            let declared: Vec<_> = keys().filter(|_| rng.u8(..12) == 0).collect();
            let mut line = vec![name.into(), SCRIPT.into(), declared.len().to_string().into()];
            line.extend(declared.into_iter().map(Vec::from));
            for command in commands {
                line.push(command.len().to_string().into());
                line.extend(command);
            }
            vec![line]
        }
    };
    [head, rest].concat()
}

impl Side {
    fn new(mut client: Connection, mut listener: Connection) -> Result<Self> {
        let setup = [
            "HELLO 3",
            "FLUSHALL",
            "CONFIG SET notify-keyspace-events KAn",
            "CLIENT TRACKING ON OPTIN",
        ];
        client.ask(&setup.map(words))?;
        // The listener reads only at the end of a round. Until then it holds megabytes, for minutes on a slow machine.
        let unlimited = ["CONFIG", "SET", "client-output-buffer-limit", "pubsub 0 0 0"];
        client.ask(&[unlimited.map(Vec::from).to_vec()])?;
        listener.ask(&[words("PSUBSCRIBE __keyspace@*")])?;
        Ok(Self { client, listener })
    }

    fn close(mut self) -> Result<()> {
        let line = [words("CONFIG SET notify-keyspace-events"), vec![Vec::new()]].concat();
        Ok(self.client.ask(&[line]).map(drop)?)
    }

    fn ask(&mut self, lines: &[Line]) -> Result<Heard> {
        let Heard(mut replies, mut invalidated) = Heard(Vec::new(), BTreeSet::new());
        for lines in [lines, &[words("PING")]] {
            let count = replies.len() + lines.len();
            self.client.send(lines)?;
            while replies.len() < count {
                let reply = self.client.receive()?;
                match reply.strip_prefix(b">2\r\n$10\r\ninvalidate\r\n") {
                    Some(keys) => invalidated.extend(elements(keys).into_iter().map(text_in)),
                    None => replies.push(reply),
                }
            }
        }
        Ok(Heard(replies, invalidated))
    }

    /// Returns each key's events in order. Groups are unordered, so each key gets its own final event.
    fn events(&mut self) -> Result<BTreeMap<String, Vec<String>>> {
        let ends =
            keys().flat_map(|key| [format!("SET {key} end EX 1000"), format!("PERSIST {key}")]);
        self.ask(&ends.map(|line| words(&line)).collect::<Vec<_>>())?;
        let (mut events, mut left) = (BTreeMap::<_, Vec<_>>::new(), keys().count());
        while left > 0 {
            let message = self.listener.receive()?;
            let [.., channel, event] = elements(&message)[..] else { continue };
            left -= usize::from(text_in(event) == "persist");
            events.entry(text_in(channel)).or_default().push(text_in(event));
        }
        Ok(events)
    }
}

impl Heard {
    fn text(&self) -> String {
        let replies = self.0.concat();
        format!("{}; invalidated {:?}", replies[..replies.len().min(1_000)].escape_ascii(), self.1)
    }
}

fn text_in(reply: &[u8]) -> String {
    String::from_utf8_lossy(bulk(reply).unwrap_or_default()).into_owned()
}
