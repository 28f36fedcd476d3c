//! A node's certificates: one for clients and one for other nodes, which may be the same.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{
    ClientHello, NoServerSessionStorage, ResolvesServerCert, WebPkiClientVerifier,
};
use rustls::sign::CertifiedKey;
use rustls::{Error, ServerConfig, ServerConnection};

use crate::authorities::Authorities;
use crate::client::{self, ClientTls, name_of};
use crate::crypto::provider;
use crate::error::{Refusal, TlsError, is_of_purpose};
use crate::leaf::Leaf;
use crate::pem::{authorities, identity, listed};
use crate::powers::Purpose;
use crate::review::Review;
use crate::trust::{Party, Trust};
use crate::tunnel::Tunnel;

/// Nodes call each other's client and administration ports too. They offer this protocol (ALPN) to be shown the
/// certificate for nodes. It proves nothing, and is never agreed on.
const NODE_PROTOCOL: &[u8] = b"sunstar-node";

/// A node's PEM files.
#[derive(Clone, Debug)]
pub struct NodeFiles {
    /// Its certificate, followed by intermediate ones.
    pub certificate: PathBuf,
    /// Its private key.
    pub key: PathBuf,
    /// The certificate and key that other nodes are shown instead.
    pub for_nodes: Option<(PathBuf, PathBuf)>,
    /// The authorities that sign nodes.
    pub ca: PathBuf,
    /// The authorities that sign clients, if clients need certificates.
    pub client_ca: Option<PathBuf>,
}

/// Who reaches a node, and at which addresses.
#[derive(Clone, Debug, Default)]
pub struct Audience {
    /// Where other nodes reach it.
    pub node_addresses: Vec<String>,
    /// Where clients reach it.
    pub client_addresses: Vec<String>,
    /// Its settings name no other node.
    pub is_alone: bool,
    /// Other nodes may have [unusual](NodeTls::is_unusual) certificates, even if this one has not.
    pub is_lenient: bool,
}

/// A node's checked certificates. Cheap to clone.
#[derive(Clone)]
pub struct NodeTls {
    for_nodes: Arc<ServerConfig>,
    for_clients: Arc<ServerConfig>,
    review: Arc<Review>,
    /// For connections to other nodes.
    pub outgoing: ClientTls,
    /// When the first of its certificates expires, or an authority above the one for nodes, in Unix seconds.
    pub expires_at: u64,
    /// The certificate for nodes is for servers only, or has no `subjectAltName`. This node then accepts the like.
    pub is_unusual: bool,
    /// The certificate for nodes names this node's addresses. Only that of a single node may not.
    pub names_node: bool,
    /// Why some clients will refuse the certificate.
    pub warning: Option<Arc<TlsError>>,
}

impl NodeFiles {
    /// All of them.
    pub fn paths(&self) -> impl Iterator<Item = &PathBuf> {
        let for_nodes = self.for_nodes.iter().flat_map(|(certificate, key)| [certificate, key]);
        [&self.certificate, &self.key, &self.ca].into_iter().chain(for_nodes).chain(&self.client_ca)
    }
}

impl NodeTls {
    /// Reads the files, and checks the certificates as `audience` will.
    ///
    /// # Errors
    /// If a file cannot be used, or others would refuse a certificate.
    pub fn load(files: &NodeFiles, audience: &Audience) -> Result<Self, TlsError> {
        let public = identity(&files.certificate, &files.key)?;
        let (own, own_path) = match &files.for_nodes {
            Some((certificate, key)) => (identity(certificate, key)?, certificate),
            None => (public.clone(), &files.certificate),
        };
        let of_nodes = authorities(&files.ca)?;
        let form = Form::check(&own.cert, &of_nodes).map_err(TlsError::at(own_path))?;
        if form.is_for_servers_only && files.client_ca.is_some() && !audience.is_alone {
            return Err(TlsError::at(own_path)(Refusal::CannotForward.into()));
        }
        let (names_node, warning) = check_names(files, audience, [&own, &public], form.is_unusual)?;
        let public_until = Leaf::of_client(&public.cert[0])
            .and_then(|leaf| leaf.verify_dates(UnixTime::now()))
            .map_err(TlsError::at(&files.certificate))?;

        let is_lenient = audience.is_lenient || form.is_unusual;
        let mut review = Review::default();
        let purposes: &[_] =
            if is_lenient { &[Purpose::Server] } else { &[Purpose::Server, Purpose::Client] };
        review.add(&files.ca, &of_nodes, of_nodes.listed.len(), purposes);
        if form.is_for_servers_only && !audience.is_alone && !audience.is_lenient {
            let cause = "it is for servers only, so nodes whose own certificate is not will refuse it: \
                         if there are any, set tls.lenient_peers on all nodes";
            review.notes.push(TlsError::new(own_path, cause));
        }
        let clients = match &files.client_ca {
            Some(path) => trust_in_clients(path, &of_nodes, &mut review)?,
            None => WebPkiClientVerifier::no_client_auth(),
        };
        let nodes = Trust::new(of_nodes, if is_lenient { Party::LenientNode } else { Party::Node });
        let mut outgoing = client::config(nodes.clone(), Some(own.clone()));
        // A proxy before an administration port refuses a client with which it shares no protocol.
        outgoing.alpn_protocols = vec![NODE_PROTOCOL.to_vec(), b"http/1.1".to_vec()];
        Ok(Self {
            for_nodes: server(Choice { for_nodes: own.clone(), for_others: own.clone() }, nodes),
            for_clients: server(Choice { for_nodes: own, for_others: public }, clients),
            review: Arc::new(review),
            outgoing: outgoing.into(),
            expires_at: form.expires_at.min(public_until).as_secs(),
            is_unusual: form.is_unusual,
            names_node,
            warning: warning.map(Arc::new),
        })
    }

    /// What its files meant for others when they were loaded.
    pub fn review(&self) -> &Review {
        &self.review
    }

    /// Begins a session with a node, which has to show a certificate.
    pub fn accept_node(&self) -> Tunnel {
        accept(&self.for_nodes)
    }

    /// Begins a session with anybody else.
    pub fn accept_client(&self) -> Tunnel {
        accept(&self.for_clients)
    }
}

impl fmt::Debug for NodeTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "NodeTls(until {})", self.expires_at)
    }
}

/// What the check of the certificate for nodes has found.
struct Form {
    is_for_servers_only: bool,
    is_unusual: bool,
    expires_at: UnixTime,
}

impl Form {
    fn check(chain: &[CertificateDer<'_>], authorities: &Authorities) -> Result<Self, Error> {
        let (leaf, now) = (Leaf::of_host(&chain[0])?, UnixTime::now());
        let verify = |purpose, at| authorities.verify(&leaf, &chain[1..], purpose, at);
        let mut expires_at = verify(Purpose::Server, now)?;
        let is_for_servers_only = match verify(Purpose::Client, now) {
            Err(error) if is_of_purpose(&error) => true,
            verified => verified.map(|_| false)?,
        };
        // When one path ends, another may take over, through a renewed authority.
        let after =
            |time: UnixTime| UnixTime::since_unix_epoch(Duration::from_secs(time.as_secs() + 1));
        while let Ok(later) = verify(Purpose::Server, after(expires_at)) {
            expires_at = later;
        }
        let is_unusual = is_for_servers_only || !leaf.has_alternative_names;
        Ok(Self { is_for_servers_only, is_unusual, expires_at })
    }
}

/// Nodes are each other's clients when they forward commands, so their authorities count too.
fn trust_in_clients(
    file: &Path,
    of_nodes: &Authorities,
    review: &mut Review,
) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    let own = listed(file)?;
    let all = Authorities::new([&own[..], &of_nodes.listed].concat());
    review.add(file, &all, own.len(), &[Purpose::Client]);
    Ok(Trust::new(all.into(), Party::Any))
}

/// A missing name is an error in a certificate that was made for a node. In one that was made for Redis clients it is
/// a warning: public authorities name no inner addresses, and many Redis clients check no name. The only
/// certificate of a single node counts as such. Also returns whether the node's own addresses are named.
fn check_names(
    files: &NodeFiles,
    audience: &Audience,
    [own, public]: [&CertifiedKey; 2],
    is_unusual: bool,
) -> Result<(bool, Option<TlsError>), TlsError> {
    let check = |identity: &CertifiedKey, path: &Path, addresses: &[String]| {
        let leaf = Leaf::of_host(&identity.cert[0]).map_err(TlsError::at(path))?;
        let named = addresses.iter().try_for_each(|it| leaf.verify_name(&name_of(it)?));
        named.map_err(TlsError::at(path))
    };
    let own_path = files.for_nodes.as_ref().map_or(&files.certificate, |it| &it.0);
    let for_nodes = check(own, own_path, &audience.node_addresses);
    let for_clients = check(public, &files.certificate, &audience.client_addresses);
    if audience.is_alone && (is_unusual || files.for_nodes.is_none()) {
        return Ok((for_nodes.is_ok(), for_clients.and(for_nodes).err()));
    }
    for_nodes?;
    if files.for_nodes.is_some() || is_unusual {
        return Ok((true, for_clients.err()));
    }
    for_clients.map(|()| (true, None))
}

/// The certificates of one port.
#[derive(Debug)]
struct Choice {
    for_nodes: Arc<CertifiedKey>,
    for_others: Arc<CertifiedKey>,
}

impl ResolvesServerCert for Choice {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let is_node = hello.alpn().into_iter().flatten().any(|it| it == NODE_PROTOCOL);
        Some(if is_node { &self.for_nodes } else { &self.for_others }.clone())
    }
}

fn accept(config: &Arc<ServerConfig>) -> Tunnel {
    Tunnel::new(
        ServerConnection::new(config.clone()).expect("the fragment size is the default").into(),
    )
}

fn server(own: Choice, clients: Arc<dyn ClientCertVerifier>) -> Arc<ServerConfig> {
    let builder =
        ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let builder = builder.expect("ring has both versions").with_client_cert_verifier(clients);
    let mut config = builder.with_cert_resolver(Arc::new(own));
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Arc::new(config)
}
