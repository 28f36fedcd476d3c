//! Verifies a serial order by executing it. It shares no code with the graph and the search, so their bugs cannot pass
//! a history.

use crate::history::{History, InternedOp, KeyType, to_u32};
use crate::transaction::Outcome;

/// A key's value. The key's type decides which field is used.
#[derive(Clone, Default)]
struct KeyState {
    list_elements: Vec<u32>,
    register_value_id: Option<usize>,
    counter_value: i64,
}

/// Whether `order` shows that `history` is strictly serializable.
pub(crate) fn is_valid_order(history: &History, order: &[usize]) -> bool {
    let mut keys = vec![KeyState::default(); history.keys.len()];
    let (mut has_run, mut now) = (vec![false; history.records.len()], 0);
    for &transaction in order {
        let record = &history.records[transaction];
        now = record.start.max(now);
        if std::mem::replace(&mut has_run[transaction], true) || record.deadline() < now {
            return false;
        }
        for step in history.steps_of(transaction) {
            if !replay_action(history, step.key, &step.action, &mut keys[step.key]) {
                return false;
            }
        }
    }
    history.records.iter().zip(has_run).all(|(record, has_run)| match record.outcome {
        Outcome::Ok => has_run,
        Outcome::Failed => !has_run,
        Outcome::Unknown => true,
    })
}

/// Executes one action, and returns whether its result matches the recorded one.
fn replay_action(history: &History, key: usize, action: &InternedOp, state: &mut KeyState) -> bool {
    let key = &history.keys[key];
    match action {
        InternedOp::Append(item) => state.list_elements.push(to_u32(*item)),
        InternedOp::Write(item) => state.register_value_id = Some(*item),
        InternedOp::Increment { by, result } => {
            state.counter_value += by;
            return result.is_none_or(|result| result == state.counter_value);
        }
        InternedOp::ReadList(read) => return state.list_elements == history.list_elements_in(read),
        InternedOp::Read(item) => {
            return match key.kind {
                KeyType::List => state.list_elements.is_empty(),
                KeyType::Counter => history.counter_value(*item) == Some(state.counter_value),
                _ => state.register_value_id.unwrap_or(key.absent_value_id) == *item,
            };
        }
    }
    true
}
