//! What hosts say to each other. Format: `schema/raft-server.md`.

use sunstar_base::{GroupId, Index, NodeId, WallTime};
use sunstar_raft::Message;

use super::codec::{Malformed, Put, Reader, VERSION, length};
use super::payload::Ticket;
use super::roster::{Charter, Roster, decode_founding, encode_founding};
use crate::api::config::Founding;
use crate::api::error::Reason;
use crate::api::members::Members;

/// One host's notes of one turn for one other.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Frame<'a> {
    pub sender: Sender<'a>,
    /// The node that is meant, unless the sender knows only its address.
    pub to: Option<NodeId>,
    pub notes: Vec<(GroupId, Note<'a>)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Sender<'a> {
    pub node: NodeId,
    /// Differs between two starts of the host.
    pub life: u64,
    pub address: &'a str,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Note<'a> {
    /// Hosts before 0.1.5 send no pulse, and are sent no pieces.
    Ping(Option<Pulse>),
    Pong(Option<Pulse>),
    Piece(Piece<'a>),
    /// Asks for a description of the group, and perhaps to be added to it.
    Ask {
        joins: bool,
    },
    /// The sender has no group to describe, and would found this one, or none.
    Blank(Option<Founding>),
    Description(Box<Description>),
    /// No server of this group runs on the sender.
    Absent,
    /// From one member to another of the group with this identity.
    Member {
        identity: u64,
        word: Word<'a>,
    },
}

/// What a host says of itself with each ping and pong.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Pulse {
    /// Numbers a ping. A pong has that of its ping (`link`).
    pub mark: u64,
    pub date: WallTime,
    pub health: Health,
}

/// What keeps a host from being a good leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Health {
    pub is_full: bool,
    /// Whether a write of its log has stalled lately.
    pub is_slow: bool,
    /// The peers that do not answer it.
    pub missed: Vec<NodeId>,
}

/// Some bytes of an encoded note.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Piece<'a> {
    /// The sender's number for the note, and the note's length.
    pub note: u64,
    pub length: usize,
    pub offset: usize,
    pub bytes: &'a [u8],
}

/// What a member knows of its group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Description {
    pub charter: Charter,
    pub roster: Roster,
    /// Whether the group may have held an election.
    pub has_begun: bool,
    /// Whether every lane has the roster's voters, and a leader that the sender follows.
    pub is_complete: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Word<'a> {
    Raft {
        lane: u16,
        message: Message,
    },
    /// The sender's merge waits until this lane, which the receiver leads, has reached the stamp.
    Fill {
        lane: u16,
        stamp: WallTime,
    },
    /// The sender leads this lane, and has a snapshot for the receiver. It ends at `place` in the lane's log, and at
    /// `merged` in the merged order.
    Offer {
        lane: u16,
        place: Index,
        merged: Index,
    },
    /// Asks for a chunk of the receiver's snapshot. The asker draws the transfer's number.
    Fetch {
        transfer: u64,
        sequence: u64,
    },
    /// Answers a fetch. An empty chunk ends the snapshot.
    Chunk {
        transfer: u64,
        sequence: u64,
        bytes: &'a [u8],
    },
    /// The sender has so many chunks of a snapshot, and will need the log after it.
    Fetching {
        transfer: u64,
        chunks: u64,
    },
    /// Answers a repeated fetch whose chunk is being read, or is on its way.
    Busy {
        transfer: u64,
    },
    /// The leader will not append the receiver's change of the members.
    Denied {
        ticket: Ticket,
        denial: Denial,
    },
}

/// Why a leader appends no change of the members.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Denial {
    Veto(String),
    Members(Members),
}

impl From<Denial> for Reason {
    fn from(denial: Denial) -> Self {
        match denial {
            Denial::Veto(text) => Self::Vetoed(text),
            Denial::Members(members) => Self::MembersDiffer(members),
        }
    }
}

const PING: u8 = 1;
const PONG: u8 = 2;
const ASK: u8 = 3;
const BLANK: u8 = 4;
const DESCRIPTION: u8 = 5;
const ABSENT: u8 = 6;
const RAFT: u8 = 7;
const FILL: u8 = 8;
const OFFER: u8 = 9;
const FETCH: u8 = 10;
const CHUNK: u8 = 11;
const PIECE: u8 = 12;
const BUSY: u8 = 13;
const DENIED: u8 = 14;
const FETCHING: u8 = 15;

impl<'a> Frame<'a> {
    /// Appends what comes before the notes.
    pub(crate) fn encode_head(sender: &Sender<'_>, to: Option<NodeId>, out: &mut Vec<u8>) {
        out.push(VERSION);
        out.put_u64(sender.node.0);
        out.put_u64(sender.life);
        out.put_bytes(sender.address.as_bytes());
        out.put_u64(to.map_or(0, |to| to.0));
    }

    pub(crate) fn decode(bytes: &'a [u8]) -> Result<Self, Malformed> {
        let mut reader = Reader(bytes);
        reader.version()?;
        let sender =
            Sender { node: reader.node()?, life: reader.u64()?, address: reader.address()? };
        let to = Some(NodeId(reader.u64()?)).filter(|to| to.0 != 0);
        Ok(Self { sender, to, notes: Self::decode_notes(reader.0)? })
    }

    pub(crate) fn decode_notes(bytes: &'a [u8]) -> Result<Vec<(GroupId, Note<'a>)>, Malformed> {
        let (mut reader, mut notes) = (Reader(bytes), Vec::new());
        while !reader.is_empty() {
            let (kind, group, body) = (reader.u8()?, GroupId(reader.u32()?), reader.bytes()?);
            notes.extend(Note::decode(kind, Reader(body))?.map(|note| (group, note)));
        }
        Ok(notes)
    }
}

impl<'a> Note<'a> {
    pub(crate) fn encode(&self, group: GroupId, out: &mut Vec<u8>) {
        out.push(self.kind());
        out.put_u32(group.0);
        out.put_nested(|out| match self {
            Self::Ping(None) | Self::Pong(None) | Self::Absent | Self::Blank(None) => {}
            Self::Ping(Some(pulse)) | Self::Pong(Some(pulse)) => pulse.encode(out),
            Self::Piece(piece) => {
                out.put_u64(piece.note);
                out.put_u32(length(piece.length));
                out.put_u32(length(piece.offset));
                out.extend_from_slice(piece.bytes);
            }
            Self::Ask { joins } => out.push((*joins).into()),
            Self::Blank(Some(founding)) => encode_founding(founding, out),
            Self::Description(description) => {
                description.charter.encode(out);
                description.roster.encode(out);
                out.extend([description.has_begun, description.is_complete].map(u8::from));
            }
            Self::Member { identity, word } => {
                out.put_u64(*identity);
                word.encode(out);
            }
        });
    }

    fn kind(&self) -> u8 {
        match self {
            Self::Ping(_) => PING,
            Self::Pong(_) => PONG,
            Self::Piece(_) => PIECE,
            Self::Ask { .. } => ASK,
            Self::Blank(_) => BLANK,
            Self::Description(_) => DESCRIPTION,
            Self::Absent => ABSENT,
            Self::Member { word: Word::Raft { .. }, .. } => RAFT,
            Self::Member { word: Word::Fill { .. }, .. } => FILL,
            Self::Member { word: Word::Offer { .. }, .. } => OFFER,
            Self::Member { word: Word::Fetch { .. }, .. } => FETCH,
            Self::Member { word: Word::Chunk { .. }, .. } => CHUNK,
            Self::Member { word: Word::Busy { .. }, .. } => BUSY,
            Self::Member { word: Word::Fetching { .. }, .. } => FETCHING,
            Self::Member { word: Word::Denied { .. }, .. } => DENIED,
        }
    }

    /// `None` for a kind of a later version, which a rolling upgrade must get past.
    fn decode(kind: u8, mut body: Reader<'a>) -> Result<Option<Self>, Malformed> {
        Ok(Some(match kind {
            PING => Self::Ping(Pulse::decode(body)?),
            PONG => Self::Pong(Pulse::decode(body)?),
            PIECE => Self::Piece(Piece {
                note: body.u64()?,
                length: body.u32()? as usize,
                offset: body.u32()? as usize,
                bytes: body.0,
            }),
            ASK => Self::Ask { joins: body.flag()? },
            BLANK if body.is_empty() => Self::Blank(None),
            BLANK => Self::Blank(Some(decode_founding(&mut body)?)),
            DESCRIPTION => Self::Description(Box::new(Description {
                charter: Charter::decode(&mut body)?,
                roster: Roster::decode(&mut body)?,
                has_begun: body.flag()?,
                is_complete: body.flag()?,
            })),
            ABSENT => Self::Absent,
            RAFT..=CHUNK | BUSY..=FETCHING => {
                Self::Member { identity: body.u64()?, word: Word::decode(kind, body)? }
            }
            _ => return Ok(None),
        }))
    }
}

impl Pulse {
    fn encode(&self, out: &mut Vec<u8>) {
        let Health { is_full, is_slow, missed } = &self.health;
        out.put_u64(self.mark);
        out.put_u64(self.date.0);
        out.extend([*is_full, *is_slow].map(u8::from));
        out.put_u32(length(missed.len()));
        for node in missed {
            out.put_u64(node.0);
        }
    }

    fn decode(mut body: Reader<'_>) -> Result<Option<Self>, Malformed> {
        if body.is_empty() {
            return Ok(None);
        }
        let (mark, date) = (body.u64()?, WallTime(body.u64()?));
        let (is_full, is_slow) = (body.flag()?, body.flag()?);
        let missed = (0..body.u32()?).map(|_| body.node()).collect::<Result<_, _>>()?;
        Ok(Some(Self { mark, date, health: Health { is_full, is_slow, missed } }))
    }
}

impl<'a> Word<'a> {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Raft { lane, message } => {
                out.put_u16(*lane);
                message.encode(out);
            }
            Self::Fill { lane, stamp } => {
                out.put_u16(*lane);
                out.put_u64(stamp.0);
            }
            Self::Offer { lane, place, merged } => {
                out.put_u16(*lane);
                out.put_u64(place.0);
                out.put_u64(merged.0);
            }
            Self::Fetch { transfer, sequence } | Self::Fetching { transfer, chunks: sequence } => {
                out.put_u64(*transfer);
                out.put_u64(*sequence);
            }
            Self::Denied { ticket, denial } => {
                out.put_u64(ticket.origin);
                out.put_u64(ticket.attempt);
                out.push(matches!(denial, Denial::Veto(_)).into());
                match denial {
                    Denial::Veto(text) => out.put_bytes(text.as_bytes()),
                    Denial::Members(members) => out.put_members(members),
                }
            }
            Self::Busy { transfer } => out.put_u64(*transfer),
            Self::Chunk { transfer, sequence, bytes } => {
                out.put_u64(*transfer);
                out.put_u64(*sequence);
                out.extend_from_slice(bytes);
            }
        }
    }

    fn decode(kind: u8, mut body: Reader<'a>) -> Result<Self, Malformed> {
        Ok(match kind {
            RAFT => Self::Raft {
                lane: body.u16()?,
                message: Message::decode(body.0).map_err(|_| Malformed::Invalid("Raft message"))?,
            },
            FILL => Self::Fill { lane: body.u16()?, stamp: WallTime(body.u64()?) },
            OFFER => Self::Offer {
                lane: body.u16()?,
                place: Index(body.u64()?),
                merged: Index(body.u64()?),
            },
            FETCH => Self::Fetch { transfer: body.u64()?, sequence: body.u64()? },
            DENIED => Self::Denied {
                ticket: Ticket { origin: body.u64()?, attempt: body.u64()? },
                denial: if body.flag()? {
                    Denial::Veto(String::from_utf8_lossy(body.bytes()?).into())
                } else {
                    Denial::Members(body.members()?)
                },
            },
            FETCHING => Self::Fetching { transfer: body.u64()?, chunks: body.u64()? },
            BUSY => Self::Busy { transfer: body.u64()? },
            _ => Self::Chunk { transfer: body.u64()?, sequence: body.u64()?, bytes: body.0 },
        })
    }
}
