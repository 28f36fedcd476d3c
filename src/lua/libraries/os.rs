//! `os.clock`, which is all that Redis offers of `os`.
//!
//! Replicas must agree, so the clock counts the script's own instructions. It leaves out the work of commands: that depends
//! on where their keys are, and a script across groups must see the same times in each of its tentative runs.

use super::{FunctionTable, LibraryState};
use crate::binding::{Value, meter};
use crate::native::{Arguments, Result};

pub(super) const FUNCTIONS: FunctionTable = &[("clock", clock)];

/// The rate by which `os.clock` converts instructions to seconds, at about 5 ns each.
const INSTRUCTIONS_PER_SECOND: f64 = 2e8;

#[expect(clippy::cast_precision_loss, reason = "far below 2^53")]
fn clock(run: &mut LibraryState, args: Arguments) -> Result {
    args.heap.charge(40, 0)?;
    meter::charge_lookup();
    let used = run.instruction_limit.saturating_sub_signed(meter::read_meter().instructions_left);
    Ok(args.set_result(Value::Number(used as f64 / INSTRUCTIONS_PER_SECOND)))
}
