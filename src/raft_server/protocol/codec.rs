//! The fields that frames, entries and snapshots are made of. Format: `schema/raft-server.md`.

use std::collections::BTreeMap;

use sunstar_base::NodeId;

use crate::api::error::Reason;
use crate::api::members::{Address, Members};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Malformed {
    #[error("it ends early")]
    Truncated,
    #[error("it has an invalid {0}")]
    Invalid(&'static str),
    #[error("it has format version {0}, which this program does not know")]
    UnknownVersion(u8),
}

impl From<Malformed> for Reason {
    fn from(error: Malformed) -> Self {
        Self::Unreadable(error.to_string())
    }
}

/// The format version of frames, and of snapshot headers that do not need the newer `body_kind` field.
pub(crate) const VERSION: u8 = 1;

/// Appends encoded fields to a buffer.
pub(crate) trait PutFields {
    fn put_u16(&mut self, number: u16);
    fn put_u32(&mut self, number: u32);
    fn put_u64(&mut self, number: u64);
    /// Appends length-prefixed bytes.
    fn put_bytes(&mut self, bytes: &[u8]);
    /// Appends the output of `fill` with a length prefix.
    fn put_nested(&mut self, fill: impl FnOnce(&mut Self));
    fn put_member(&mut self, node: NodeId, address: &Address);
    fn put_addresses(&mut self, addresses: &BTreeMap<NodeId, Address>);
    fn put_members(&mut self, members: &Members);
}

impl PutFields for Vec<u8> {
    fn put_u16(&mut self, number: u16) {
        self.extend_from_slice(&number.to_le_bytes());
    }

    fn put_u32(&mut self, number: u32) {
        self.extend_from_slice(&number.to_le_bytes());
    }

    fn put_u64(&mut self, number: u64) {
        self.extend_from_slice(&number.to_le_bytes());
    }

    fn put_bytes(&mut self, bytes: &[u8]) {
        self.put_u32(length_u32(bytes.len()));
        self.extend_from_slice(bytes);
    }

    fn put_nested(&mut self, fill: impl FnOnce(&mut Self)) {
        let at = self.len();
        self.put_u32(0);
        let start = self.len();
        fill(self);
        let length = length_u32(self.len() - start);
        self[at..start].copy_from_slice(&length.to_le_bytes());
    }

    fn put_member(&mut self, node: NodeId, address: &Address) {
        self.put_u64(node.0);
        self.put_bytes(address.as_str().as_bytes());
    }

    fn put_addresses(&mut self, addresses: &BTreeMap<NodeId, Address>) {
        self.put_u32(length_u32(addresses.len()));
        for (&node, address) in addresses {
            self.put_member(node, address);
        }
    }

    fn put_members(&mut self, members: &Members) {
        self.put_addresses(&members.voters);
        self.put_addresses(&members.learners);
    }
}

pub(crate) fn length_u32(count: usize) -> u32 {
    u32::try_from(count).expect("no field is larger than a frame")
}

/// Decodes fields from a byte slice. Never allocates based on an untrusted count.
#[derive(Clone)]
pub(crate) struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn take(&mut self, count: usize) -> Result<&'a [u8], Malformed> {
        self.0.split_off(..count).ok_or(Malformed::Truncated)
    }

    fn read_array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let (array, rest) = self.0.split_first_chunk().ok_or(Malformed::Truncated)?;
        self.0 = rest;
        Ok(*array)
    }

    pub(crate) fn u8(&mut self) -> Result<u8, Malformed> {
        self.read_array().map(u8::from_le_bytes)
    }

    pub(crate) fn u16(&mut self) -> Result<u16, Malformed> {
        self.read_array().map(u16::from_le_bytes)
    }

    pub(crate) fn u32(&mut self) -> Result<u32, Malformed> {
        self.read_array().map(u32::from_le_bytes)
    }

    /// Reads a last field that earlier releases neither write nor read.
    pub(crate) fn trailing_u64(&mut self) -> Result<Option<u64>, Malformed> {
        if self.is_empty() { Ok(None) } else { self.u64().map(Some) }
    }

    pub(crate) fn u64(&mut self) -> Result<u64, Malformed> {
        self.read_array().map(u64::from_le_bytes)
    }

    pub(crate) fn read_bool(&mut self) -> Result<bool, Malformed> {
        self.u8().map(|byte| byte != 0)
    }

    pub(crate) fn check_version(&mut self) -> Result<(), Malformed> {
        match self.u8()? {
            VERSION => Ok(()),
            other => Err(Malformed::UnknownVersion(other)),
        }
    }

    pub(crate) fn read_bytes(&mut self) -> Result<&'a [u8], Malformed> {
        let length = self.u32()?;
        self.take(length as usize)
    }

    pub(crate) fn read_node(&mut self) -> Result<NodeId, Malformed> {
        let node = NodeId(self.u64()?);
        if node == NodeId(0) { Err(Malformed::Invalid("node ID")) } else { Ok(node) }
    }

    pub(crate) fn read_address(&mut self) -> Result<&'a str, Malformed> {
        let text = str::from_utf8(self.read_bytes()?).ok();
        let fits = |text: &&str| (1..=Address::BYTES_MAX).contains(&text.len());
        text.filter(fits).ok_or(Malformed::Invalid("address"))
    }

    pub(crate) fn read_member(&mut self) -> Result<(NodeId, Address), Malformed> {
        Ok((self.read_node()?, self.read_address()?.into()))
    }

    pub(crate) fn read_addresses(&mut self) -> Result<BTreeMap<NodeId, Address>, Malformed> {
        (0..self.u32()?).map(|_| self.read_member()).collect()
    }

    pub(crate) fn read_members(&mut self) -> Result<Members, Malformed> {
        let members = Members { voters: self.read_addresses()?, learners: self.read_addresses()? };
        members.check().map_err(|_| Malformed::Invalid("list of members"))?;
        Ok(members)
    }
}
