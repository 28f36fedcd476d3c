//! A proxy between native clients and a node that drops some replies.
//!
//! The proxies of a cluster share one counter and drop every n-th reply. Usually the connection stays open,
//! but sometimes the proxy closes it. Either way, the node has handled the request and the client does not
//! know.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use sunstar::base::AlignedBuf;
use sunstar::base::limits::CLIENT_FRAME_BODY_MAX;
use sunstar::wire::frame::{FrameKind, FrameScan, scan_frame};
use sunstar_testbed::proxy::{self, Proxy};

/// The rate at which proxies drop replies, and their shared reply counter.
#[derive(Debug)]
pub(crate) struct Losses {
    /// The number of replies per lost reply.
    every: u64,
    replies: AtomicU64,
}

impl Losses {
    /// The number of lost replies per closed connection.
    const CUT_EVERY: u64 = 4;

    pub(crate) fn every(every: u64) -> Arc<Self> {
        Arc::new(Self { every, replies: AtomicU64::new(0) })
    }

    /// Returns the number of replies dropped so far.
    pub(crate) fn count(&self) -> u64 {
        self.replies.load(Ordering::Relaxed) / self.every
    }

    /// Counts a reply. If the reply is to be lost, returns the number of that loss.
    fn count_reply(&self) -> Option<u64> {
        let number = self.replies.fetch_add(1, Ordering::Relaxed) + 1;
        number.is_multiple_of(self.every).then_some(number / self.every)
    }

    /// Starts a proxy for `node` that forwards everything except the dropped replies.
    pub(crate) fn proxy(self: &Arc<Self>, node: SocketAddr) -> Proxy {
        let losses = Arc::clone(self);
        Proxy::new(node, move || {
            let losses = Arc::clone(&losses);
            (proxy::copy, move |node: &_, client: &_| pass_replies(node, client, &losses))
        })
    }
}

/// Forwards replies until the node closes the connection, or a dropped reply is to close it.
fn pass_replies(mut node: &TcpStream, mut client: &TcpStream, losses: &Losses) -> io::Result<()> {
    let (mut received, mut buffer) = (AlignedBuf::new(), vec![0; 64 << 10]);
    let mut is_cut = false;
    while !is_cut && let count @ 1.. = node.read(&mut buffer)? {
        received.extend_from_slice(&buffer[..count]);
        let (mut passed, mut taken) = (Vec::new(), 0);
        while !is_cut {
            let scanned = scan_frame(&received.as_slice()[taken..], CLIENT_FRAME_BODY_MAX);
            let FrameScan::Frame(frame) = scanned.expect("the server sends frames") else { break };
            taken += frame.bytes.len();
            match (frame.kind == FrameKind::Reply).then(|| losses.count_reply()).flatten() {
                None => passed.extend_from_slice(frame.bytes),
                Some(loss) => is_cut = loss.is_multiple_of(Losses::CUT_EVERY),
            }
        }
        client.write_all(&passed)?;
        received.consume(taken);
    }
    Ok(())
}
