//! Tests turning TLS on, and renewing certificates.

use std::{fs, thread};

use sunstar::base::Micros;
use sunstar::load::{self, LoadOptions, Protocol, Workload};
use sunstar_test_authority::Authority;
use sunstar_testbed::Node;

use crate::support::THREE_SMP2;
use crate::support::site::{Site, TLS};

/// Does `change` while native and Redis clients work as `app`, and asserts that none of them sees an error.
fn under_load(site: &Site, change: impl FnOnce()) {
    let resp = site.resp.iter().map(ToString::to_string).collect();
    thread::scope(|scope| {
        let start = |protocol, targets| {
            let options = LoadOptions {
                protocol,
                targets,
                auth_and_tls: site.access("app", "pw"),
                workload: Workload::Mixed,
                key_count: 100,
                rate: Some(300),
                duration: Micros::from_secs(600),
                ..LoadOptions::default()
            };
            let (progress, seconds) = std::sync::mpsc::channel();
            let run = move || load::run_while(&options, &mut |_| progress.send(()).is_ok());
            (scope.spawn(run), seconds)
        };
        let loads = [start(Protocol::Native, site.cluster.targets()), start(Protocol::Resp, resp)];
        for (_, seconds) in &loads {
            seconds.recv().unwrap();
        }
        change();
        for report in loads.map(|(load, _)| load).map(|load| load.join().unwrap().unwrap()) {
            assert!(report.all_succeeded() && report.ops > 0, "{report}");
        }
    });
}

#[test]
fn passwords_tls_and_certificates_change_under_load() {
    let mut site = Site::start(THREE_SMP2, "");
    let reload = |site: &Site, settings: &str| {
        site.configure(settings);
        site.ctl("reload", "");
    };
    site.ctl("user set", "app on >pw ~* +get +set +ping");
    under_load(&site, || {
        site.ctl("user set", "--new-password-file $/password default");
        reload(&site, &format!("{TLS}mode = 'allow'"));
        reload(&site, &format!("{TLS}mode = 'prefer'"));
    });
    site.uses_tls = true;
    let next = Authority::new(site.cluster.directory(), "next");
    let [old, new] = [&site.authority, &next].map(|it| fs::read_to_string(&it.file).unwrap());
    fs::write(&site.authority.file, old + &new).unwrap();
    under_load(&site, || {
        reload(&site, TLS);
        site.ctl("user set", "app >pw2");
        next.issue_until("node", &["127.0.0.1"], 2001);
        assert!(matches!(site.try_ctl("reload", ""), (false, said) if said.contains("expired")));
        next.issue("node", &["127.0.0.1"]);
        site.cluster.all().iter().for_each(Node::hang_up);
        site.cluster.all().iter().for_each(|node| node.await_log("SIGHUP: reloaded"));
        site.ctl("status", "");
        fs::write(&site.authority.file, new).unwrap();
        reload(&site, TLS);
    });
    site.cluster.node(0).restart();
    site.await_ready();
    site.uses_tls = false;
    assert!(site.redis(0, "PING").starts_with("-DENIED this port requires TLS"));
    let error = site.client(&site.access("app", "pw")).unwrap_err();
    assert!(error.to_string().contains("requires TLS"));
    assert!(site.try_ctl("nodes", "").1.contains("requires TLS"));
}
