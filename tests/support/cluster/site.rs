//! A test cluster whose nodes share a configuration file and a certificate authority, with client helpers.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;

use base64::prelude::{BASE64_STANDARD, Engine};
use sunstar::client::blocking::{Client, ConnectError};
use sunstar::client::{Access, ClientTls, Options};
use sunstar::tls::Stream;
use sunstar_test_authority::Authority;
use sunstar_testbed::{Cluster, Node, Shape, wait_until};

use crate::support::{sunstar, testbed};

pub(crate) const PASSWORD: &str = "first-secret";
/// In settings and command lines, `$` stands for the site's directory.
pub(crate) const LOCKED: &str = "[security]\npassword_file = '$/password'\n";
pub(crate) const TLS: &str = "[tls]\ncert_file = '$/node.pem'\nca_file = '$/ca.pem'\n";

pub(crate) struct Site {
    pub(crate) cluster: Cluster,
    pub(crate) authority: Authority,
    pub(crate) resp: Vec<SocketAddr>,
    /// Whether the helpers here connect with TLS.
    pub(crate) uses_tls: bool,
}

impl Site {
    pub(crate) fn start(shape: Shape, settings: &str) -> Self {
        Self::start_with(shape, settings, |_| {})
    }

    /// `prepare` may change the files before the nodes start.
    pub(crate) fn start_with(shape: Shape, settings: &str, prepare: impl FnOnce(&Self)) -> Self {
        let mut cluster = testbed().prepare(shape);
        let authority = Authority::new(cluster.directory(), "ca");
        authority.issue("node", &["127.0.0.1"]);
        let resp = cluster.serve_resp();
        let mut site = Self { cluster, authority, resp, uses_tls: settings.contains("[tls]") };
        fs::write(site.file("password"), format!("{PASSWORD}\n")).unwrap();
        site.configure(settings);
        prepare(&site);
        site.cluster.set("config", site.file("node.toml").display());
        site.cluster.pass(&["--resp-forward", "--auto-placement=false"]);
        site.cluster.nodes().iter_mut().for_each(Node::start);
        site.await_ready();
        site
    }

    pub(crate) fn await_ready(&self) {
        for admin in self.cluster.configs().map(|config| config.admin) {
            wait_until("a node is ready", || self.http(admin, "", "GET /readyz", "") == Some(200));
        }
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.cluster.directory().join(name)
    }

    pub(crate) fn expand(&self, text: &str) -> String {
        text.replace('$', self.cluster.directory().to_str().unwrap())
    }

    pub(crate) fn configure(&self, settings: &str) {
        fs::write(self.file("node.toml"), self.expand(settings)).unwrap();
    }

    /// Runs `sunstar ctl COMMAND OPTIONS REST` as the default user: whether it succeeds, and what it prints.
    pub(crate) fn try_ctl(&self, command: &str, rest: &str) -> (bool, String) {
        let addresses: Vec<_> = self.cluster.configs().map(|it| it.admin.to_string()).collect();
        let tls = if self.uses_tls { "--cacert $/ca.pem" } else { "" };
        let options = format!("--admin-addr {} --password-file $/password", addresses.join(","));
        self.run(&format!("ctl {command} {options} {tls} {rest}"))
    }

    pub(crate) fn run(&self, line: &str) -> (bool, String) {
        let output = sunstar(line.split_whitespace().map(|it| self.expand(it)));
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        (output.status.success(), printed)
    }

    pub(crate) fn ctl(&self, command: &str, rest: &str) -> String {
        let (is_done, said) = self.try_ctl(command, rest);
        assert!(is_done, "{command} {rest}: {said}");
        said
    }

    pub(crate) fn access(&self, user: &str, password: &str) -> Access {
        let mut access = Access::default().with_user(user, password);
        access.tls = self.tls();
        access
    }

    pub(crate) fn client(&self, access: &Access) -> Result<Client, ConnectError> {
        Client::connect_with(&self.cluster.targets(), Options::default(), access)
    }

    /// The status of a request. `login` is `user:password`, or empty.
    pub(crate) fn http(&self, to: SocketAddr, login: &str, route: &str, body: &str) -> Option<u16> {
        let (login, length) = (BASE64_STANDARD.encode(login), body.len());
        let request = format!(
            "{route} HTTP/1.0\r\nAuthorization: Basic {login}\r\nContent-Length: {length}\r\n\r\n{body}"
        );
        let response = exchange(to, self.tls(), request.as_bytes());
        String::from_utf8_lossy(&response).split(' ').nth(1)?.parse().ok()
    }

    /// The replies of a node to Redis commands that `;` separates, on a new connection.
    pub(crate) fn redis(&self, node: usize, commands: &str) -> String {
        let request = format!("{commands};QUIT;").replace(';', "\r\n");
        let replies =
            String::from_utf8(exchange(self.resp[node], self.tls(), request.as_bytes())).unwrap();
        replies.strip_suffix("\r\n+OK\r\n").unwrap_or(&replies).replace("\r\n", " ")
    }

    fn tls(&self) -> Option<ClientTls> {
        self.uses_tls.then(|| ClientTls::from_files(&self.authority.file, None).unwrap())
    }
}

/// Sends `request`, and returns all bytes received until the connection closes or fails.
pub(crate) fn exchange(address: SocketAddr, tls: Option<ClientTls>, request: &[u8]) -> Vec<u8> {
    let Ok(socket) = TcpStream::connect(address) else { return Vec::new() };
    socket.set_nodelay(true).unwrap();
    let mut stream: Box<dyn Stream> = match tls {
        Some(tls) => tls.connect(&address.to_string()).unwrap().over(socket),
        None => Box::new(socket),
    };
    let mut answer = Vec::new();
    _ = stream.write_all(request).and_then(|()| stream.read_to_end(&mut answer));
    answer
}
