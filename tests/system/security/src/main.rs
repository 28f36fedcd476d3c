//! `sunstar-security`: runs the commands of `docs/security.md` word by word, then tries TLS 1.2 and protected mode
//! with real programs.
//!
//! It runs itself again in a network of its own. There the manual's ports are free, there is an address that is not
//! loopback, and no other host can reach the node that has no password. A check that fails panics.

mod terminal;

use std::fs;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use clap::Parser;
use sunstar_testbed::{Node, NodeConfig, Testbed};

use crate::terminal::Terminal;

/// Runs the commands of docs/security.md, and tries TLS 1.2 and protected mode.
///
/// Needs bash, curl, ip, openssl 3, redis-cli and unshare.
#[derive(Parser)]
struct Arguments {
    /// The server program
    sunstar: PathBuf,
    /// The namespace is there already.
    #[arg(long, hide = true)]
    inside: bool,
}

fn main() -> ExitCode {
    match run(&Arguments::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("sunstar-security: {error}");
            ExitCode::from(2)
        }
    }
}

fn run(arguments: &Arguments) -> io::Result<()> {
    let testbed = Testbed::locate(Some(&arguments.sunstar))?;
    if !arguments.inside {
        terminal::require(&["bash", "curl", "ip", "openssl", "redis-cli", "unshare"])?;
        let mut again = Command::new("unshare");
        again.args(["--net", "--map-root-user"]).arg(std::env::current_exe()?);
        return Err(again.arg(testbed.program()).arg("--inside").exec());
    }
    let directory = testbed.new_directory();
    let plain = Terminal::new(directory.path(), testbed.program())?;
    plain.run("ip link set lo up");
    plain.run(&format!("ip address add {OUTSIDE}/32 dev lo"));

    let reader = plain.follow(&shell_blocks(MANUAL))?;
    check_users(&reader);
    check_tls(&reader);
    check_logs(directory.path())?;
    drop(reader);

    check_protected_mode(&plain, testbed.program(), directory.path())?;
    println!("all as the manual says");
    Ok(())
}

/// The lines of all blocks that are marked `sh`.
fn shell_blocks(markdown: &str) -> String {
    let blocks = markdown.split("\n```sh\n").skip(1);
    let blocks: Vec<_> = blocks.filter_map(|rest| Some(rest.split_once("\n```\n")?.0)).collect();
    assert!(!blocks.is_empty(), "the manual has no commands");
    blocks.join("\n")
}

fn check_users(reader: &Terminal) {
    let app = "redis-cli -c -p 7423 --tls --cacert ca.crt --user app";
    reader.says("hello", &format!("{app} get app:greeting"));
    reader.says("NOPERM", &format!("{app} get other"));
    reader.says("NOPERM", &format!("{app} flushall"));
}

fn check_tls(reader: &Terminal) {
    let client =
        "openssl s_client -CAfile ca.crt -verify_return_error -cert node.crt -key node.key";
    for port in 7410..=7413 {
        for minor in [2, 3] {
            let command = format!("{client} -tls1_{minor} -connect 127.0.0.1:{port}");
            reader.says(&format!("New, TLSv1.{minor}"), &command);
        }
    }
    let status = "curl -f --cacert ca.crt https://127.0.0.1:7412/status";
    reader.says("error: 401", status);
    reader.says("cores", &format!("{status} --tls-max 1.2 -u \"default:$SUNSTAR_PASSWORD\""));
}

fn check_logs(directory: &Path) -> io::Result<()> {
    let read = |name| fs::read_to_string(directory.join(name));
    for password in ["password", "app-password"] {
        for log in ["n1.log", "n2.log", "n3.log"] {
            assert!(!read(log)?.contains(read(password)?.trim()), "the {password} is in {log}");
        }
    }
    Ok(())
}

fn check_protected_mode(plain: &Terminal, program: &Path, directory: &Path) -> io::Result<()> {
    let (settings, home) = (directory.join("open.toml"), directory.join("open"));
    fs::write(&settings, "[security]\nprotected_mode = false\n")?;
    fs::create_dir(&home)?;
    let mut config = NodeConfig::new(program, 1, &home);
    config.admin.set_port(7402);
    config.set("config", settings.display());
    config.set("resp-addr", "0.0.0.0:7403").set("admin-addr", "0.0.0.0:7402");
    let mut node = Node::new(config);
    node.try_start()?;
    node.await_ready();

    let remote = format!("redis-cli -h {OUTSIDE} -p 7403");
    plain.says("PONG", &format!("{remote} ping"));
    let warns = |line: &str| line.contains("WARN") && line.contains("password");
    assert!(node.log().lines().any(warns), "an open node does not warn");

    fs::write(&settings, "")?;
    plain.run("sunstar ctl reload");
    plain.says("DENIED Redis is running in protected mode", &format!("{remote} ping"));
    plain.says("error: 403", &format!("curl -f http://{OUTSIDE}:7402/status"));
    plain.says("OK", "redis-cli -p 7403 config set requirepass secret");
    plain.says("PONG", &format!("{remote} -a secret ping"));
    Ok(())
}

const MANUAL: &str = include_str!("../../../../docs/security.md");

/// An address of the namespace's only interface, from the range for documentation. A node takes it for another host.
const OUTSIDE: &str = "192.0.2.1";
