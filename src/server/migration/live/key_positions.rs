//! Which arguments of a command are keys. The source is asked, so commands of modules and newer versions work too.

use sunstar_base::collections::Map;
use sunstar_client::Reply;
use sunstar_commands::{Access, Keys};

use super::connection::{Connection, strings};
use super::error_code::ErrorCode;
use super::trouble::Trouble;

/// By command name; `None` where the positions depend on the arguments.
#[derive(Default)]
pub(super) struct KeyPositions(Map<Vec<u8>, Option<Keys>>);

impl KeyPositions {
    pub(super) fn keys(
        &mut self,
        source: &mut Connection,
        command: &[Vec<u8>],
    ) -> Result<Vec<Vec<u8>>, Trouble> {
        let name = &command[0];
        if !self.0.contains_key(name) {
            let info = source.call(&["COMMAND", "INFO", &String::from_utf8_lossy(name)])?;
            self.0.insert(name.clone(), fixed_positions(&info));
        }
        if let Some(keys) = self.0[name] {
            return Ok(keys
                .find(command.len(), |at| &command[at])
                .map(|at| command[at].clone())
                .collect());
        }
        let mut question = vec![&b"COMMAND"[..], b"GETKEYS"];
        question.extend(command.iter().map(Vec::as_slice));
        match source.try_call(&question)? {
            Reply::Error(error) if !ErrorCode::of(&error).is_general() => {
                Err(Trouble::reply("COMMAND", &Reply::Error(error)))
            }
            reply => Ok(strings(reply).unwrap_or_default()),
        }
    }
}

pub(super) fn fixed_positions(info: &Reply) -> Option<Keys> {
    use Reply::{Array, Integer, Simple};
    let Array(commands) = info else { return None };
    let [Array(fields)] = &commands[..] else { return None };
    let [_, _, Array(flags), Integer(first @ 1..), Integer(last), Integer(step @ 1..), ..] =
        &fields[..]
    else {
        return None;
    };
    let [first, last, step] = [first, last, step].map(|&number| i32::try_from(number).ok());
    let keys = Keys { step: step?, ..Keys::range(first?, last?, Access::empty()) };
    (!flags.contains(&Simple("movablekeys".to_owned()))).then_some(keys)
}
