//! Wire encoding of the terms that may follow a heartbeat's entries: a fixed header, then a row for each node.

use std::time::Duration;

use zerocopy::big_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::ENTRIES_MAX;
use crate::{QuorumRule, Standing, TOKEN_RANGE_MS, Terms, TieBreaker, WITNESS};

#[derive(FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
struct Header {
    token_ms: U32,
    expected_votes: U32,
    witness_votes: U16,
    rows: U16,
    tie_breaker: u8,
    tie_breaking_node: U32,
    /// 0 if all nodes count.
    standing_number: U64,
}

#[derive(FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
struct Row {
    node: U32,
    votes: U16,
    is_standing: u8,
}

const NO_TIE_BREAKER: u8 = 0;
const LOWEST: u8 = 1;
const HIGHEST: u8 = 2;
const NODE: u8 = 3;

/// The configuration's reader has checked that the numbers fit.
pub(super) fn encode(Terms { token, rule }: &Terms, bytes: &mut Vec<u8>) {
    let (tie_breaker, node) = match rule.tie_breaker {
        None => (NO_TIE_BREAKER, 0),
        Some(TieBreaker::Lowest) => (LOWEST, 0),
        Some(TieBreaker::Highest) => (HIGHEST, 0),
        Some(TieBreaker::Node(node)) => (NODE, node),
    };
    let header = Header {
        token_ms: (token.as_millis() as u32).into(),
        expected_votes: rule.expected_votes.into(),
        witness_votes: (rule.witness_votes as u16).into(),
        rows: (rule.votes.len() as u16).into(),
        tie_breaker,
        tie_breaking_node: node.into(),
        standing_number: rule.standing.as_ref().map_or(0, |standing| standing.number).into(),
    };
    bytes.extend_from_slice(header.as_bytes());
    for (node, votes) in &rule.votes {
        let is_standing = rule.standing.as_ref().is_some_and(|standing| standing.nodes.contains(node)).into();
        bytes.extend_from_slice(
            Row { node: (*node).into(), votes: (*votes as u16).into(), is_standing }.as_bytes(),
        );
    }
}

/// Bytes after the rows are left to later releases.
pub(super) fn decode(bytes: &[u8]) -> Option<Terms> {
    let (header, rest) = Header::ref_from_prefix(bytes).ok()?;
    let (rows, _) = <[Row]>::ref_from_prefix_with_elems(rest, header.rows.get().into()).ok()?;
    let token_ms = header.token_ms.get().into();
    if rows.len() > ENTRIES_MAX
        || rows.iter().any(|row| row.node == WITNESS)
        || !TOKEN_RANGE_MS.contains(&token_ms)
    {
        return None;
    }
    let standing = |number| {
        let nodes = rows.iter().filter(|row| row.is_standing != 0).map(|row| row.node.get());
        Standing { number, nodes: nodes.collect() }
    };
    let rule = QuorumRule {
        votes: rows.iter().map(|row| (row.node.get(), row.votes.get().into())).collect(),
        witness_votes: header.witness_votes.get().into(),
        expected_votes: header.expected_votes.get(),
        tie_breaker: match header.tie_breaker {
            NO_TIE_BREAKER => None,
            LOWEST => Some(TieBreaker::Lowest),
            HIGHEST => Some(TieBreaker::Highest),
            NODE => Some(TieBreaker::Node(header.tie_breaking_node.get())),
            _ => return None,
        },
        standing: Some(header.standing_number.get()).filter(|number| *number != 0).map(standing),
    };
    Some(Terms { token: Duration::from_millis(token_ms), rule })
}
