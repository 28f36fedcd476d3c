//! Runs a few seeds of the simulator. `tests/sim` has its whole suite.

use sunstar::sim::{RunMonitor, RunOptions, run};
use sunstar_testbed::extent;

#[test]
fn runs_pass_and_are_the_same_each_time() {
    let run_seed = |seed| {
        run(seed, &RunOptions::default(), &mut RunMonitor { trace: false, on_update: &mut |_| {} })
    };
    for seed in 0..3 {
        let report = run_seed(seed);
        assert_eq!(report.failure, None, "seed {seed}");
        assert!(report.commands.applied > 50, "seed {seed}: {:?}", report.commands);
        if seed < extent(1, 3) {
            assert_eq!(report, run_seed(seed), "seed {seed}");
        }
    }
}
