//! Runs a few seeds of the simulator. `tests/sim` has its whole suite.

use sunstar::sim::{RunMonitor, RunOptions, run};

#[test]
fn runs_pass_and_are_the_same_each_time() {
    for seed in 0..3 {
        let [first, second] = [(); 2].map(|()| {
            run(
                seed,
                &RunOptions::default(),
                &mut RunMonitor { trace: false, on_update: &mut |_| {} },
            )
        });
        assert_eq!(first.failure, None, "seed {seed}");
        assert!(first.commands.applied > 50, "seed {seed}: {:?}", first.commands);
        assert_eq!(first, second, "seed {seed}");
    }
}
