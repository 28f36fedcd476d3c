//! A replicated map on disk, with sessions and TLS. Start it three times, as `docs/raft-disk.md` shows.

mod map;

use std::env;
use std::fs::{self, File};
use std::path::Path;
use std::time::Duration;

use sunstar_raft_server::io::TlsConfig;
use sunstar_raft_server::sessions::{Session, Sessions};
use sunstar_raft_server::{
    BoxError, ExportMode, GroupConfig, GroupId, Handle, HostConfig, HostHandle, IoConfig, Members,
    OnDisk,
};

use self::map::Map;

const USAGE: &str = "usage: disk_map ID DIRECTORY (MEMBERS [import FILE] | ADDRESS join CONTACT)";
const COMMANDS: &str = "type open, append SESSION NUMBER KEY=TEXT, get KEY, members LIST, export FILE, salvage FILE, \
                        status or metrics";
const GROUP: GroupId = GroupId(1);
const SESSION_TIMEOUT: Duration = Duration::from_hours(1);

fn main() {
    if let Err(error) = serve(&env::args().collect::<Vec<_>>()) {
        eprintln!("{error}");
        std::process::exit(1);
    }
}

fn serve(arguments: &[String]) -> Result<(), BoxError> {
    let [_, id, directory, first, rest @ ..] = arguments else { return Err(USAGE.into()) };
    let (node, directory) = (id.parse()?, Path::new(directory));
    let (contact, export) = match rest {
        [] => (None, None),
        [verb, contact] if verb == "join" => (Some(contact), None),
        [verb, file] if verb == "import" => {
            (None, Some(File::open(file).map_err(|why| format!("{file}: {why}"))?))
        }
        _ => return Err(USAGE.into()),
    };
    let (address, group) = if contact.is_some() {
        (first.into(), GroupConfig::join(GROUP, contact))
    } else {
        let members: Members = first.parse()?;
        let own = members.address(node).ok_or(format!("{node} is not among {members}"))?;
        (own.clone(), GroupConfig::new(GROUP, members))
    };
    let mut io = IoConfig::new(directory.join("raft"));
    io.listen = env::var("MAP_LISTEN").ok();
    io.tls = match ["MAP_CERT", "MAP_KEY", "MAP_CA"].map(env::var_os) {
        [Some(certificate), Some(key), Some(authority)] => {
            Some(TlsConfig::from_pem_files(certificate, key, authority)?)
        }
        [None, None, None] => None,
        _ => return Err("set all of MAP_CERT, MAP_KEY and MAP_CA, or none".into()),
    };
    let host = HostHandle::spawn(HostConfig::new(node, address), io)?;
    if let Some(export) = export {
        host.import(group.clone(), export)?;
    }
    let map = Map::open(directory.join("state"))?;
    let map = host.start_on_disk(group, || Sessions::open(map)).wait()?;
    let stopped = map.stopped();
    std::thread::spawn(move || {
        for line in std::io::stdin().lines().map_while(Result::ok) {
            println!("{}", answer(&map, &line).unwrap_or_else(|why| format!("error: {why}")));
        }
    });
    Ok(stopped.wait()?)
}

fn answer(map: &Handle<OnDisk<Sessions<Map>>>, line: &str) -> Result<String, BoxError> {
    let export = |mode, path| -> Result<String, BoxError> {
        let file = File::create_new(path)?;
        // Half an export would look like a backup, and be in the way of the next attempt.
        map.export(mode, &file).inspect_err(|_| _ = fs::remove_file(path))?;
        Ok(file.sync_all().map(|()| "ok")?.into())
    };
    Ok(match line.trim().splitn(4, ' ').collect::<Vec<_>>()[..] {
        ["open"] => map.open_session(SESSION_TIMEOUT).wait()?.to_string(),
        ["append", session, number, command] => {
            let request = session.parse::<Session>()?.request(number.parse()?);
            map.submit_once(request, command).wait()??.ok_or(COMMANDS)?.to_string()
        }
        ["get", key] => {
            let key = key.to_owned();
            String::from_utf8(map.read(move |map| map.get(&key)).wait()??.unwrap_or_default())?
        }
        ["members", list] => map.change_members(list.parse()?).wait().map(|()| "ok")?.into(),
        ["export", path] => export(ExportMode::Current, path)?,
        ["salvage", path] => export(ExportMode::Salvage, path)?,
        ["status"] => {
            let status = map.status().wait()?;
            let leaders = Vec::from_iter(status.leader().map(|it| it.0));
            format!(
                "{:?}, led by {leaders:?}, recency {:?}, members {}",
                status.phase,
                status.recency(),
                status.members
            )
        }
        ["metrics"] => format!("{:?}", map.metrics().wait()?),
        _ => return Err(COMMANDS.into()),
    })
}
