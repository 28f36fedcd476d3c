//! Compares the merging of sets with the older way, which adds one member at a time.

use super::*;

/// Fills `key` on each host. Sizes and names lie around the limits of the packed forms, and of a tree's blocks.
fn fill(hosts: &mut [TestHost], key: &str, is_sorted: bool, random: &mut fastrand::Rng) {
    let count = random.choice([0, 1, 5, 100, 130, 400, 520, 3_000]).unwrap();
    let (spread, odd_share) = (count * random.usize(1..4), random.choice([0, 0, 2, 100]).unwrap());
    let mut words = vec![if is_sorted { "ZADD" } else { "SADD" }.to_owned(), key.to_owned()];
    for _ in 0..count {
        let scores = ["0", "-0", "1", "2.5", "-1e300", "inf", "-inf", "0.1"];
        words.extend(is_sorted.then(|| random.choice(scores).unwrap().to_owned()));
        let number = random.usize(..spread);
        words.push(match random.u8(..100) {
            share if share >= odd_share => number.to_string(),
            0 if count > 200 => format!("{number:0width$}", width = 70 << (number % 7)),
            _ => format!("m{number}"),
        });
    }
    for host in hosts {
        host.send(&format!("DEL {key}"));
        host.call(&words);
    }
}

#[test]
fn replies_and_results_are_those_of_version_9() {
    let mut random = fastrand::Rng::with_seed(1);
    let mut hosts = [ClusterVersion::NINTH, ClusterVersion::NEWEST].map(TestHost::at_version);
    for round in 0..150 {
        let is_sorted = random.bool();
        for key in ["{t}a", "{t}b", "{t}c"] {
            fill(&mut hosts, key, is_sorted && random.u8(..4) > 0, &mut random);
        }
        let count = random.usize(1..5);
        let keys: Vec<_> =
            (0..count).map(|_| random.choice(["{t}a", "{t}b", "{t}c"]).unwrap()).collect();
        let (keys, operator) = (keys.join(" "), random.choice(["UNION", "INTER", "DIFF"]).unwrap());
        let weights: Vec<_> =
            (0..count).map(|_| random.choice(["1", "0", "-1", "0.3"]).unwrap()).collect();
        let aggregate = random.choice(["SUM", "MIN", "MAX", "COUNT"]).unwrap();
        let options = format!(" WEIGHTS {} AGGREGATE {aggregate}", weights.join(" "));
        let options = if operator == "DIFF" { "" } else { &options };
        let commands = if is_sorted {
            [
                format!("Z{operator} {count} {keys}{options} WITHSCORES"),
                format!("ZINTERCARD {count} {keys} LIMIT 300"),
                format!("Z{operator}STORE {{t}}out {count} {keys}{options}"),
                "ZRANGE {t}out 0 -1 WITHSCORES".to_owned(),
                "ZADD {t}out 1 m1 1 7".to_owned(),
                "ZREMRANGEBYRANK {t}out 3 150".to_owned(),
            ]
        } else {
            [
                format!("S{operator} {keys}"),
                format!("SINTERCARD {count} {keys}"),
                format!("S{operator}STORE {{t}}out {keys}"),
                "SMEMBERS {t}out".to_owned(),
                "SADD {t}out m1 7".to_owned(),
                "SREM {t}out 1 2 3 m2 m3".to_owned(),
            ]
        };
        for command in commands {
            let [old, new] = hosts.each_mut().map(|host| {
                (
                    host.send(&command),
                    host.machine.tables().content_hash(),
                    host.machine.tables().memory(),
                )
            });
            assert!(old == new, "round {round}: {command}");
        }
        hosts[1].check_invariants();
        hosts[1].clone_via_snapshot();
    }
}

#[test]
fn a_filter_by_very_many_small_sets_copies_few_of_them() {
    let mut host = TestHost::with_limits(atomicity::SMALL_LIMITS);
    let members = |count| (0..count).map(|it| format!(" m{it}")).collect::<Vec<_>>().concat();
    host.send(&format!("SADD {{t}}all{}", members(128)));
    for (count, sources) in [(1, 2_000), (20, 200)] {
        host.send(&format!("SADD {{t}}few{}", members(count)));
        let command = format!("SINTERSTORE {{t}}out {{t}}few{}", " {t}all".repeat(sources));
        assert_eq!(host.send(&command), format!(":{count}"));
    }
}
