//! Finds a command's key arguments by querying the source, so that module commands and newer commands work too.

use sunstar_base::collections::Map;
use sunstar_client::Reply;
use sunstar_commands::{Access, KeySpec};

use super::connection::{Connection, into_strings};
use super::error::{LiveError, LiveResult};
use super::error_code::ErrorCategory;

/// A cache of key positions by command name. An entry is `None` if the positions depend on the arguments.
#[derive(Default)]
pub(super) struct KeyPositionCache(Map<Vec<u8>, Option<KeySpec>>);

impl KeyPositionCache {
    pub(super) fn keys(
        &mut self,
        source: &mut Connection,
        command: &[Vec<u8>],
    ) -> LiveResult<Vec<Vec<u8>>> {
        let name = &command[0];
        if !self.0.contains_key(name) {
            let info = source.call(&["COMMAND", "INFO", &String::from_utf8_lossy(name)])?;
            self.0.insert(name.clone(), fixed_key_positions(&info));
        }
        if let Some(keys) = self.0[name] {
            let positions = keys.positions(command.len(), |at| &command[at]);
            return Ok(positions.map(|at| command[at].clone()).collect());
        }
        let mut query = vec![&b"COMMAND"[..], b"GETKEYS"];
        query.extend(command.iter().map(Vec::as_slice));
        match source.try_call(&query)? {
            Reply::Error(error) if !ErrorCategory::from_message(&error).has_err_prefix() => {
                Err(LiveError::bad_reply("COMMAND", &Reply::Error(error)))
            }
            reply => Ok(into_strings(reply).unwrap_or_default()),
        }
    }
}

pub(super) fn fixed_key_positions(info: &Reply) -> Option<KeySpec> {
    use Reply::{Array, Integer, Simple};
    let Array(commands) = info else { return None };
    let [Array(fields)] = &commands[..] else { return None };
    let [_, _, Array(flags), Integer(first @ 1..), Integer(last), Integer(step @ 1..), ..] =
        &fields[..]
    else {
        return None;
    };
    let [first, last, step] = [first, last, step].map(|&number| i32::try_from(number).ok());
    let keys = KeySpec { step: step?, ..KeySpec::range(first?, last?, Access::empty()) };
    (!flags.contains(&Simple("movablekeys".to_owned()))).then_some(keys)
}
