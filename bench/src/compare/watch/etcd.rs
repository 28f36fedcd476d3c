//! The writer and the watchers of etcd.

use std::net::SocketAddr;

use bytes::{Bytes, BytesMut};
use h2::client::SendRequest;
use h2::{RecvStream, SendStream};
use tokio::task::spawn_local;

use super::clients::{Fallible, PREFIX, VALUE, Watcher, Writer, key};
use crate::compare::{etcd_client, protobuf};

pub(super) struct Puts(SendRequest<Bytes>);

impl Writer for Puts {
    async fn connect(address: SocketAddr) -> Fallible<Self> {
        Ok(Self(etcd_client::connect(address).await?))
    }

    async fn write(&mut self, count: u64) -> Fallible<()> {
        let put = |number| {
            let mut client = self.0.clone();
            spawn_local(async move {
                etcd_client::put(&mut client, key(number).as_bytes(), VALUE).await
            })
        };
        for task in (0..count).map(put).collect::<Vec<_>>() {
            task.await??;
        }
        Ok(())
    }
}

pub(super) struct Watch {
    /// The watch lasts while this is open.
    _requests: SendStream<Bytes>,
    responses: RecvStream,
    input: BytesMut,
}

impl Watcher for Watch {
    async fn connect(address: SocketAddr) -> Fallible<Self> {
        let mut client = etcd_client::connect(address).await?;
        let mut message = vec![0; etcd_client::PREFIX];
        protobuf::watch_request(PREFIX.as_bytes(), &mut message);
        let (response, requests) =
            etcd_client::send(&mut client, protobuf::WATCH, message, false).await?;
        let responses = response.await?.into_body();
        let mut watch = Self { _requests: requests, responses, input: BytesMut::new() };
        // The first response confirms the watch.
        watch.receive().await?;
        Ok(watch)
    }

    async fn receive(&mut self) -> Fallible<u64> {
        loop {
            if let Some((&[_, length @ ..], rest)) =
                self.input.split_first_chunk::<{ etcd_client::PREFIX }>()
                && let Some(message) = rest.get(..u32::from_be_bytes(length) as usize)
            {
                let count = protobuf::event_count(message).ok_or("a malformed response")?;
                _ = self.input.split_to(etcd_client::PREFIX + message.len());
                return Ok(count);
            }
            let piece = self.responses.data().await.ok_or("the watch has ended")??;
            self.responses.flow_control().release_capacity(piece.len())?;
            self.input.extend_from_slice(&piece);
        }
    }
}
