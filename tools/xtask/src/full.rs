//! The full tier: checks of the release build with third-party programs, real disks and earlier releases.

use std::ops::Range;
use std::path::PathBuf;

use anyhow::{Context as _, Result};
use xshell::cmd;

use crate::gate::DEMAND_IO_URING;
use crate::step::{Context, Step};
use crate::{builds, programs};

pub(crate) const STEPS: &[Step] = &[
    Step::new("shipped", "The tests with real nodes, on the server that ships", shipped),
    Step::new("bench", "Unit tests of the benchmarks", bench),
    Step::new("storms", "More fixed storms over the Raft library and over reactors", |context| {
        storms(context, 0..2000, 0..100)
    }),
    Step::new("search", "Every order of events in all small scopes", |context| {
        let search = builds::tool(context, "sunstar-search")?;
        Ok(cmd!(context.shell, "{search}").run()?)
    }),
    Step::new("mutations", "More seeded mutations for the slow fuzz targets", mutations),
    Step::new("million", "A history of a million commands is checked", million),
    Step::new("scale", "What 30 simulated nodes with 960 groups spend, beside 96 groups", scale),
    Step::new("clients", "Client libraries for Redis", clients),
    Step::new("frameworks", "Frameworks under kills, with one group and with three", frameworks),
    Step::new(
        "partition",
        "Clients of Sentinel leave a node that is cut off; needs root",
        partition,
    ),
    Step::new("likeness", "Replies beside Redis and Valkey, on 1, 3 and 12 groups", |context| {
        ["1", "3", "12"].into_iter().try_for_each(|groups| likeness(context, &["--groups", groups]))
    }),
    Step::new("types", "Streams beside Redis; queues, job workers and a lock under faults", types),
    Step::new(
        "eviction",
        "The hit rate of a cache beside Valkey's, also under a new leader",
        eviction,
    ),
    Step::new("migration", "Import from Redis, and export", migration),
    Step::new("disks", "Full and failing disks; needs root", disks),
    Step::new("power", "Power loss at 60 points; needs root", power),
    Step::new(
        "glommio",
        "`shipped`, `disks` and `power` with cores on glommio; needs root",
        glommio,
    ),
    Step::new("zones", "Six nodes in three zones repair and balance themselves; needs root", zones),
    Step::new("upgrades", "From the last release, under load", upgrades),
    Step::new("old-client", "Transactions of the last release's Rust client", old_client),
    Step::new(
        "backups",
        "The manual's examples, restored seconds, interruptions and damage",
        backups,
    ),
    Step::new("backup-reader", "A reader written from the schema decrypts a backup", backup_reader),
    Step::new("security", "The manual's commands for TLS and users", security),
    Step::new("monitoring", "Metrics, alert rules, and the status page in a browser", monitoring),
    Step::new("advisories", "No dependency has a known vulnerability", advisories),
    Step::new("packages", "Manifests, profiles and configuration files of the packages", packages),
];

pub(crate) const LONG: &[Step] = &[
    Step::new("troubles", "Each trouble is caused, and must be reported; needs root", troubles),
    Step::new("soak", "An hour of load raises no alert", soak),
    Step::new("memory", "Full nodes keep within the RAM of a cgroup; needs root", memory),
    Step::new("coverage", "Coverage-guided fuzzing, a minute for each target", |context| {
        Ok(cmd!(context.shell, "bash tools/fuzz/run").run()?)
    }),
    Step::new("containers", "The image and the pods, under runc; needs root", containers),
    Step::new("debian", "The Debian package in virtual machines; needs root", debian),
];

/// For ext4 on loop devices and on QEMU's block layer, and for networks of their own.
pub(crate) const DISK_TOOLS: &[(&str, &str)] = &[
    ("ip", "iproute2"),
    ("losetup", "mount"),
    ("mkfs.ext4", "e2fsprogs"),
    ("qemu-storage-daemon", "qemu-utils"),
];

/// The commit of the last release, from which an upgrade needs no downtime.
const LAST_RELEASE: &str = "f2d885789";

fn shipped(context: &Context) -> Result<()> {
    let command = builds::tests(context, "--test features --test cluster");
    Ok(command.env("SUNSTAR_TESTBED_PROGRAM", builds::server(context)?).run()?)
}

fn bench(context: &Context) -> Result<()> {
    // Optimisation is off, because these tests measure nothing and the TiKV crates force a full rebuild.
    let command = cmd!(context.shell, "cargo test --package sunstar-bench");
    Ok(command.env("CARGO_PROFILE_DEV_OPT_LEVEL", "0").run()?)
}

pub(crate) fn storms(context: &Context, raft: Range<u64>, reactor: Range<u64>) -> Result<()> {
    let command = builds::tests(context, "--test raft storms:: -- --nocapture");
    command.env("SUNSTAR_RAFT_SEEDS", format!("{raft:?}")).run()?;
    let command = builds::tests(context, "--test reactor histories::");
    command.env("SUNSTAR_HISTORIES", format!("{reactor:?}")).run()?;
    let command = builds::tests(context, "--test reactor storms -- --nocapture");
    Ok(command.env("SUNSTAR_STORMS", format!("{reactor:?}")).run()?)
}

fn mutations(context: &Context) -> Result<()> {
    Ok(builds::tests(context, "--test fuzz").env("SUNSTAR_FUZZ", "5000").run()?)
}

fn advisories(context: &Context) -> Result<()> {
    let (shell, deny) = (&context.shell, programs::CARGO_DENY.get(context)?);
    cmd!(shell, "{deny} fetch db")
        .run()
        .context("the advisories are not checked, because RustSec's database cannot be reached")?;
    Ok(cmd!(shell, "{deny} --locked --workspace check --disable-fetch advisories").run()?)
}

fn million(context: &Context) -> Result<()> {
    let (shell, checker) = (&context.shell, builds::tool(context, "sunstar-check")?);
    let folder = shell.create_temp_dir()?;
    let history = folder.path().join("history");
    shell.write_file(&history, cmd!(shell, "{checker} --generate 1000000").output()?.stdout)?;
    Ok(cmd!(shell, "{checker} {history}").run()?)
}

fn clients(context: &Context) -> Result<()> {
    programs::debian(context, &[("redis-cli", "redis-tools")])?;
    programs::NODE.get(context)?;
    let (clients, server) = (builds::tool(context, "sunstar-clients")?, builds::server(context)?);
    Ok(cmd!(context.shell, "{clients} --server {server} --increments 3000").run()?)
}

fn frameworks(context: &Context) -> Result<()> {
    programs::debian(context, &[("sidekiq", "ruby-sidekiq")])?;
    programs::NODE.get(context)?;
    let (server, libraries) = (server_for_scripts(context)?, context.path("frameworks"));
    for shape in ["--groups=1", "--groups=3", "--atomic"] {
        cmd!(
            context.shell,
            "python3 tests/system/clients/frameworks/run.py {server} {shape} --libraries {libraries}"
        )
        .run()?;
    }
    let failover = "tests/system/clients/frameworks/failover.py";
    Ok(cmd!(context.shell, "python3 {failover} {server} --libraries {libraries}").run()?)
}

fn partition(context: &Context) -> Result<()> {
    let packages = [("ip", "iproute2"), ("nft", "nftables"), ("sidekiq", "ruby-sidekiq")];
    programs::debian(context, &packages)?;
    programs::NODE.get(context)?;
    let (server, libraries) = (server_for_scripts(context)?, context.path("frameworks"));
    let partition = "tests/system/clients/frameworks/partition.py";
    Ok(cmd!(context.shell, "python3 {partition} {server} --libraries {libraries}").run()?)
}

fn zones(context: &Context) -> Result<()> {
    programs::debian(context, &[("ip", "iproute2"), ("nft", "nftables")])?;
    let server = server_for_scripts(context)?;
    Ok(cmd!(context.shell, "python3 tests/system/limits/zones.py {server}").run()?)
}

fn eviction(context: &Context) -> Result<()> {
    let [.., valkey] = &programs::NEWER_SERVERS;
    let (server, valkey) = (server_for_scripts(context)?, valkey.get(context)?);
    Ok(cmd!(context.shell, "python3 tests/system/limits/eviction.py {server} {valkey}").run()?)
}

pub(crate) fn likeness(context: &Context, arguments: &[&str]) -> Result<()> {
    let (likeness, server) = (builds::tool(context, "sunstar-likeness")?, builds::server(context)?);
    // Later steps must not find these servers first on `PATH`.
    let _path = context.shell.push_env("PATH", context.shell.var("PATH")?);
    for reference in &programs::NEWER_SERVERS {
        let redis = reference.get(context)?;
        cmd!(context.shell, "{likeness} --server {server} --redis {redis} {arguments...}").run()?;
    }
    Ok(())
}

fn types(context: &Context) -> Result<()> {
    let (shell, server) = (&context.shell, server_for_scripts(context)?);
    let redis = programs::REDIS.get(context)?;
    let python =
        programs::python(context, "types", &["-r", "tests/system/types/requirements.txt"])?;
    cmd!(shell, "{python} tests/system/types/streams.py {server} {redis} --commands 10000")
        .run()?;
    cmd!(shell, "{python} tests/system/types/queues.py {server}").run()?;
    cmd!(shell, "{python} tests/system/types/consumers.py {server}").run()?;
    for queue in ["celery", "huey"] {
        cmd!(shell, "{python} tests/system/types/jobs.py {server} {queue} --jobs 1000").run()?;
    }
    Ok(cmd!(shell, "{python} tests/system/types/locks.py {server} --changes 100").run()?)
}

fn migration(context: &Context) -> Result<()> {
    programs::debian(context, &[("openssl", "openssl")])?;
    let (server, redis) = (server_for_scripts(context)?, programs::REDIS.get(context)?);
    cmd!(context.shell, "python3 tests/system/migration/run.py {server} {redis}").run()?;
    // Later steps must not find these servers first on `PATH`.
    let _path = context.shell.push_env("PATH", context.shell.var("PATH")?);
    let newer = programs::NEWER_SERVERS.iter().map(|program| program.get(context));
    let newer = newer.collect::<Result<Vec<_>>>()?;
    let script = "tests/system/migration/versions_check.py";
    Ok(cmd!(context.shell, "python3 {script} {server} {redis} {newer...}").run()?)
}

fn disks(context: &Context) -> Result<()> {
    disk_check(context, &["enospc"])?;
    disk_check(context, &["eio"])
}

fn power(context: &Context) -> Result<()> {
    disk_check(context, &["crash-images", "--images", "60"])
}

fn glommio(context: &Context) -> Result<()> {
    // A preference, so that the tests of falling back pass too. One test fails if glommio is not to be had.
    let _backend = context.shell.push_env("SUNSTAR_REACTOR_BACKEND", "glommio");
    let _demand = context.shell.push_env(DEMAND_IO_URING, "1");
    [shipped, disks, power].into_iter().try_for_each(|step| step(context))
}

fn disk_check(context: &Context, arguments: &[&str]) -> Result<()> {
    programs::need_root("loop devices and mounts")?;
    programs::debian(context, DISK_TOOLS)?;
    let (disks, server) = (builds::tool(context, "sunstar-disks")?, builds::server(context)?);
    Ok(cmd!(context.shell, "{disks} --server {server} {arguments...}").run()?)
}

fn upgrades(context: &Context) -> Result<()> {
    let (upgrade, new) = (builds::tool(context, "sunstar-upgrade")?, builds::server(context)?);
    let old = builds::release(context, LAST_RELEASE)?;
    Ok(cmd!(context.shell, "{upgrade} {old} {new}").run()?)
}

/// That client coordinates its transactions itself. Its release has the tests.
fn old_client(context: &Context) -> Result<()> {
    let server = builds::server(context)?;
    let source = context.path(&format!("source-{LAST_RELEASE}"));
    let _inside = builds::enter_release(context, LAST_RELEASE, &source)?;
    let tests =
        builds::cargo_for_release(context, "test").args(["--test", "features", "transactions::"]);
    Ok(tests.env("SUNSTAR_TESTBED_PROGRAM", server).run()?)
}

fn backups(context: &Context) -> Result<()> {
    let (server, checker) = (server_for_scripts(context)?, builds::tool(context, "sunstar-check")?);
    let rclone = programs::RCLONE.get(context)?;
    let checks = ["manual", "shape", "seconds", "interruptions", "damage"];
    cmd!(
        context.shell,
        "python3 tests/system/backup/run.py {server} {checks...} --checker {checker} --rclone {rclone}"
    )
    .run()?;
    Ok(())
}

fn backup_reader(context: &Context) -> Result<()> {
    let server = server_for_scripts(context)?;
    let python =
        programs::python(context, "backup", &["-r", "tests/system/backup/requirements.txt"])?;
    Ok(cmd!(context.shell, "{python} tests/system/backup/reader_check.py {server}").run()?)
}

fn security(context: &Context) -> Result<()> {
    let wanted = [
        ("curl", "curl"),
        ("ip", "iproute2"),
        ("openssl", "openssl"),
        ("redis-cli", "redis-tools"),
    ];
    programs::debian(context, &wanted)?;
    let (security, server) = (builds::tool(context, "sunstar-security")?, builds::server(context)?);
    Ok(cmd!(context.shell, "{security} {server}").run()?)
}

fn monitoring(context: &Context) -> Result<()> {
    monitoring_check(context, "metrics")?;
    monitoring_check(context, "page")
}

fn troubles(context: &Context) -> Result<()> {
    programs::need_root("networks and disks that fail")?;
    programs::debian(context, DISK_TOOLS)?;
    programs::debian(
        context,
        &[("faketime", "faketime"), ("nft", "nftables"), ("openssl", "openssl")],
    )?;
    monitoring_check(context, "troubles")
}

fn soak(context: &Context) -> Result<()> {
    monitoring_check(context, "soak")
}

fn monitoring_check(context: &Context, check: &str) -> Result<()> {
    let fonts = ("/usr/share/fonts/truetype/dejavu", "fonts-dejavu-core");
    programs::debian(context, &[("chromium", "chromium"), ("promtool", "prometheus"), fonts])?;
    let server = server_for_scripts(context)?;
    let python = programs::python(context, "browser", &["playwright"])?;
    Ok(cmd!(context.shell, "{python} tests/system/monitoring/run.py {check} {server}").run()?)
}

fn packages(context: &Context) -> Result<()> {
    let (shell, server) = (&context.shell, builds::server(context)?);
    programs::python(context, "packages", &["kubernetes-validate"])?;
    let manifests = shell.read_dir("tools/packaging/kubernetes")?;
    cmd!(shell, "kubernetes-validate --strict {manifests...}").run()?;
    serde_json::from_str::<serde_json::Value>(
        &shell.read_file("tools/packaging/container/seccomp.json")?,
    )?;
    cmd!(shell, "{server} config check tools/packaging/debian/sunstar.toml").run()?;
    Ok(cmd!(shell, "{server} config check tools/packaging/container/sunstar.toml").run()?)
}

fn memory(context: &Context) -> Result<()> {
    programs::need_root("a cgroup")?;
    let server = server_for_scripts(context)?;
    cmd!(context.shell, "python3 tests/system/limits/memory.py {server}").run()?;
    cmd!(context.shell, "python3 tests/system/limits/ram.py {server}").run()?;
    Ok(cmd!(context.shell, "python3 tests/system/limits/crowds.py {server}").run()?)
}

/// The script names the programs that it lacks.
fn containers(context: &Context) -> Result<()> {
    programs::need_root("containers")?;
    let server = builds::server(context)?;
    let python = programs::python(context, "packages", &["kubernetes-validate", "PyYAML"])?;
    Ok(cmd!(context.shell, "{python} tests/system/packaging/containers.py {server}").run()?)
}

/// The scripts name the programs that they lack.
fn debian(context: &Context) -> Result<()> {
    programs::need_root("virtual machines")?;
    let (shell, server) = (&context.shell, builds::server(context)?);
    let package = cmd!(shell, "bash tools/packaging/build-deb {server}").read()?;
    Ok(cmd!(shell, "python3 tests/system/packaging/debian.py {package}").run()?)
}

/// The server that ships. Also builds the testbed, through which scripts start it.
fn server_for_scripts(context: &Context) -> Result<PathBuf> {
    context.shell.set_var("SUNSTAR_TESTBED", builds::tool(context, "sunstar-testbed")?);
    builds::server(context)
}

fn scale(context: &Context) -> Result<()> {
    let test = builds::tests(context, "--test sim scale:: -- --nocapture");
    Ok(test.env("SUNSTAR_SCALE_LARGE", "1").run()?)
}
