//! A durable, replicated counter. Start it three times, as `docs/raft.md` shows.

use sunstar_raft_server::{BoxError, Position, StateMachine};
use sunstar_raft_server::{GroupConfig, GroupId, Handle, HostConfig, HostHandle, Members};

const USAGE: &str = "usage: counter ID DIRECTORY (MEMBERS [LANES] | ADDRESS join CONTACT)";

/// The replicated state. A command is a number to add, and its output is the sum.
struct Counter(i64);

impl StateMachine for Counter {
    type Output = i64;

    fn apply(&mut self, command: &[u8], _: Position) -> i64 {
        self.0 = self.0.wrapping_add(command.try_into().map_or(0, i64::from_le_bytes));
        self.0
    }

    fn snapshot(&self) -> impl Iterator<Item = Vec<u8>> + 'static {
        std::iter::once(self.0.to_le_bytes().to_vec())
    }

    fn restore(&mut self, record: &[u8]) -> Result<(), BoxError> {
        self.0 = i64::from_le_bytes(record.try_into()?);
        Ok(())
    }
}

fn main() {
    if let Err(error) = serve(&std::env::args().collect::<Vec<_>>()) {
        eprintln!("{error}");
        std::process::exit(1);
    }
}

fn serve(arguments: &[String]) -> Result<(), BoxError> {
    let [_, id, directory, rest @ ..] = arguments else { return Err(USAGE.into()) };
    let node = id.parse()?;
    let (address, group) = match rest {
        [own, verb, to] if verb == "join" => (own.into(), GroupConfig::join(GroupId(1), [to])),
        [members] | [members, _] => {
            let lanes = rest.get(1).map_or(Ok(1), |lanes| lanes.parse()).or(Err(USAGE))?;
            let members: Members = members.parse()?;
            let own = members.address(node).ok_or(format!("{node} is not among {members}"))?;
            (own.clone(), GroupConfig::with_lanes(GroupId(1), members, lanes))
        }
        _ => return Err(USAGE.into()),
    };
    // The host is a thread with a log and a port. It replays what the directory holds.
    let host = HostHandle::spawn(HostConfig::new(node, address), directory)?;
    let counter = host.start(group, || Counter(0)).wait()?;
    let stopped = counter.stopped();
    std::thread::spawn(move || {
        for line in std::io::stdin().lines().map_while(Result::ok) {
            println!("{}", answer(&counter, &line).unwrap_or_else(|why| format!("error: {why}")));
        }
    });
    // The other members need this one, also after its input has ended.
    Ok(stopped.wait()?)
}

/// Every command works on every member, whether or not it leads.
fn answer(counter: &Handle<Counter>, line: &str) -> Result<String, BoxError> {
    Ok(match line.split_whitespace().collect::<Vec<_>>()[..] {
        ["add", n] => counter.submit(n.parse::<i64>()?.to_le_bytes()).wait()?.to_string(),
        ["get"] => counter.read(|counter| counter.0).wait()?.to_string(),
        ["members", list] => counter.change_members(list.parse()?).wait().map(|()| "ok")?.into(),
        ["snapshot"] => counter.snapshot().wait().map(|()| "ok")?.into(),
        ["status"] => {
            let status = counter.status().wait()?;
            let leaders: Vec<_> = status.lanes.iter().filter_map(|it| Some(it.leader?.0)).collect();
            format!("{:?}, led by {leaders:?}, members {}", status.phase, status.members)
        }
        _ => return Err("type add NUMBER, get, members LIST, snapshot or status".into()),
    })
}
