//! [`RemoteRead`]: the replies to an application read that was sent to the peer.

use units::SectorRange;

use crate::event::{Payload, Slice};

/// The state of one `P_DATA_REQUEST`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum PieceState {
    Pending,
    Received(Payload),
    Refused,
}

/// A read sent to the peer, split into as many requests as the negotiated protocol version requires.
#[derive(Debug)]
pub struct RemoteRead {
    pieces: Vec<(SectorRange, PieceState)>,
}

impl RemoteRead {
    /// Creates the record of an application read that was requested from the peer in these `pieces`, none of
    /// which is answered yet.
    pub fn new(pieces: &[SectorRange]) -> Self {
        Self { pieces: pieces.iter().map(|&piece| (piece, PieceState::Pending)).collect() }
    }

    /// Records the peer's reply to one of the requests into which an application read was split. Returns
    /// false if no request for this range is pending.
    pub fn record_reply(&mut self, sector: u64, bytes: u64, answer: PieceState) -> bool {
        let pending = self.pieces.iter_mut().find(|(range, answer)| {
            range.start == sector && range.bytes() == bytes && *answer == PieceState::Pending
        });
        pending.map(|(_, slot)| *slot = answer).is_some()
    }

    pub fn is_complete(&self) -> bool {
        self.pieces.iter().all(|(_, answer)| *answer != PieceState::Pending)
    }

    pub fn is_refused(&self) -> bool {
        self.pieces.iter().any(|(_, answer)| *answer == PieceState::Refused)
    }

    /// Returns the data received so far, in sector order.
    pub fn slices(&self) -> impl Iterator<Item = Slice> {
        self.pieces.iter().filter_map(|(range, answer)| match answer {
            PieceState::Received(payload) => {
                Some(Slice { payload: *payload, offset: 0, len: range.bytes() as u32 })
            }
            _ => None,
        })
    }
}
