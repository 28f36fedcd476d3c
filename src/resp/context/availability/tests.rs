use std::fmt::Write;

use super::*;

#[test]
fn the_table_of_outages() {
    use Reach::{Enough, HalfOfNodes, MinorityOfNodes, NoLeader, NoQuorum, Removed};
    let serving = Facts::default();
    let phases = [
        ("serving", serving),
        ("unconfirmed", Facts { is_unconfirmed: true, ..serving }),
        ("starting", Facts { is_starting: true, ..serving }),
        ("loading", Facts { loading: Some(LoadingProgress::new(40, false)), ..serving }),
    ];
    let mut table =
        format!("{:12} {:16} {:25} plain clients\n", "node", "reach", "cluster clients");
    for (phase, facts) in phases {
        for reach in [Enough, HalfOfNodes, MinorityOfNodes, NoLeader, NoQuorum, Removed] {
            let [cluster, plain] = [RedisMode::Cluster, RedisMode::Plain].map(|mode| {
                let error = Facts { reach, ..facts }.outage(mode).map(Outage::error);
                let words =
                    |it: String| it.split(' ').skip(3).take(3).collect::<Vec<_>>().join(" ");
                error.map_or("PONG".to_owned(), words)
            });
            let reach = format!("{reach:?}");
            writeln!(table, "{phase:12} {reach:16} {cluster:25} {plain}").unwrap();
        }
    }
    expect_test::expect![[r#"
        node         reach            cluster clients           plain clients
        serving      Enough           PONG                      PONG
        serving      HalfOfNodes      PONG                      reaches no majority:
        serving      MinorityOfNodes  PONG                      reaches no majority:
        serving      NoLeader         PONG                      reaches no leader
        serving      NoQuorum         PONG                      reaches no majority:
        serving      Removed          PONG                      was removed from
        unconfirmed  Enough           reaches no majority:      reaches no majority:
        unconfirmed  HalfOfNodes      reaches no majority:      reaches no majority:
        unconfirmed  MinorityOfNodes  reaches no majority:      reaches no majority:
        unconfirmed  NoLeader         reaches no leader         reaches no leader
        unconfirmed  NoQuorum         reaches no majority:      reaches no majority:
        unconfirmed  Removed          was removed from          was removed from
        starting     Enough           is starting: try          is starting: try
        starting     HalfOfNodes      reaches no majority:      reaches no majority:
        starting     MinorityOfNodes  reaches no majority:      reaches no majority:
        starting     NoLeader         is starting: try          is starting: try
        starting     NoQuorum         reaches no majority:      reaches no majority:
        starting     Removed          was removed from          was removed from
        loading      Enough           loading the dataset       loading the dataset
        loading      HalfOfNodes      loading the dataset       loading the dataset
        loading      MinorityOfNodes  loading the dataset       loading the dataset
        loading      NoLeader         loading the dataset       loading the dataset
        loading      NoQuorum         loading the dataset       loading the dataset
        loading      Removed          loading the dataset       loading the dataset
    "#]]
    .assert_eq(&table);
}
