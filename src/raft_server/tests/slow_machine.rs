//! A state machine that takes half a second for each command.

use sunstar_base::{Micros, WallTime};

use super::*;
use crate::Members;
use crate::parts::Clock;

/// Virtual time plus the time spent in the state machine. Only the latter advances within an event-loop turn.
struct SlowedClock(VirtualClock, Rc<Cell<Micros>>);

impl Clock for SlowedClock {
    fn now(&self) -> Time {
        self.0.now() + self.1.get()
    }

    fn wall(&self) -> WallTime {
        self.0.wall()
    }

    fn sleep_until(&self, deadline: Time) -> impl Future<Output = ()> {
        self.0.sleep_until(Time(deadline.0.saturating_sub(self.1.get().0)))
    }

    fn seed(&self) -> u64 {
        self.0.seed()
    }
}

/// The time to produce or restore one snapshot record.
const MICROS_PER_SNAPSHOT_RECORD: u64 = 10_000;

struct SlowMachine(Store, Rc<Cell<Micros>>);

impl StateMachine for SlowMachine {
    type Output = usize;

    fn apply(&mut self, command: &[u8], position: Position) -> usize {
        self.1.update(|spent| Micros(spent.0 + 500_000));
        self.0.apply(command, position)
    }

    fn snapshot(&self) -> impl Iterator<Item = Vec<u8>> + 'static {
        let spent = self.1.clone();
        let add_cost = |spent: Micros| Micros(spent.0 + MICROS_PER_SNAPSHOT_RECORD);
        self.0.snapshot().inspect(move |_| spent.update(add_cost))
    }

    fn restore(&mut self, record: &[u8]) -> Result<(), BoxError> {
        self.1.update(|spent| Micros(spent.0 + MICROS_PER_SNAPSHOT_RECORD));
        self.0.restore(record)
    }
}

/// Starts an extra host. Also returns the counter of time spent by its state machines.
fn slow_host(cluster: &Cluster<Store>) -> (Host, Rc<Cell<Micros>>) {
    let (node, spent, disk) =
        (NodeId(9), Rc::<Cell<Micros>>::default(), Disk::new(cluster.simulation()));
    let config = HostConfig::new(node, "slow");
    let transport = cluster.network().bind(&config.address);
    let clock = SlowedClock(VirtualClock::new(cluster.simulation()), spent.clone());
    let parts = Parts::new(disk.open(), transport, TimeoutDetector::new(SECOND), clock);
    let (host, work) = Host::new(config, parts).expect("valid settings");
    cluster.spawn(work);
    (host, spent)
}

#[test]
fn a_slow_entry_takes_many_turns_and_is_seen_only_whole() {
    const COMMANDS: usize = 40;
    for cluster in seeded_clusters(1, |_| {}) {
        let (host, spent) = slow_host(&cluster);
        cluster.block_on(async {
            let group = GroupConfig::new(GROUP, Members::new([(host.node(), "slow")]));
            let make_empty = move || SlowMachine(Store::default(), spent.clone());
            let server = host.start(group, make_empty).await.unwrap();
            server.ready().await.unwrap();

            // Applying all these commands takes twice the request timeout.
            let mut calls: Vec<_> = (0..COMMANDS).map(|_| server.submit("kx")).collect();
            assert_eq!(calls.remove(0).await.unwrap(), 1);
            let applied = server.status().await.unwrap().applied;
            assert!(applied < 10, "the host heard nothing during {applied} commands");
            let (snapshot, ready) = (server.snapshot(), server.ready());
            ready.await.unwrap();
            assert_eq!(server.read_stale(|slow| slow.0.get(b'k').unwrap().len()), COMMANDS);
            for (call, length) in calls.into_iter().zip(2..) {
                assert_eq!(call.await.unwrap(), length);
            }
            snapshot.await.unwrap();
            assert_eq!(server.status().await.unwrap().snapshot, COMMANDS as u64);

            // Each large command gets its own entry, which is committed long before it is applied.
            let calls: Vec<_> = (0..COMMANDS).map(|_| server.submit(vec![b'l'; 200_000])).collect();
            for call in calls {
                call.await.unwrap();
            }
        });
    }
}

#[test]
fn a_host_serves_other_groups_between_slow_records() {
    let cluster = Cluster::new(1, 1, Store::default);
    let (host, spent) = slow_host(&cluster);
    let start = |id| {
        let (config, spent) =
            (GroupConfig::new(GroupId(id), Members::new([(host.node(), "slow")])), spent.clone());
        host.start(config, move || {
            SlowMachine(Store((0..100).map(|key| (key, Vec::new())).collect()), spent.clone())
        })
    };
    cluster.block_on(async {
        let (server, other) = (start(1).await.unwrap(), start(2).await.unwrap());
        server.ready().await.unwrap();
        let work = async {
            server.snapshot().await.unwrap();
            server.stop().await.unwrap();
            start(1).await.unwrap();
        };
        let watch = async {
            loop {
                let before = spent.get().0;
                other.status().await.unwrap();
                assert!(spent.get().0 - before <= 4 * MICROS_PER_SNAPSHOT_RECORD);
            }
        };
        futures_lite::future::or(watch, work).await;
        assert_eq!(spent.get().0, 200 * MICROS_PER_SNAPSHOT_RECORD);
    });
}
