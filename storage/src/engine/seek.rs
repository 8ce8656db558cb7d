//! Scans whose visitor may jump ahead. Opening an iterator costs several times as much as moving one.
use super::{Cf, KvSnapshot};
use crate::error::StorageError;
use bytes::Bytes;
use std::ops::ControlFlow;
use troupe_types::KeyRange;

/// Where a [`KvSnapshot::seeking_scan`] goes next.
#[derive(Debug)]
pub enum Move {
    Next,
    /// To the first row at or after this key; in reverse, to the last row before it.
    Seek(Bytes),
    Stop,
}

/// A callback that receives a row's key and value.
pub type Seeker<'a> = dyn FnMut(&[u8], &[u8]) -> Result<Move, StorageError> + 'a;

/// Runs a seeking scan as a series of plain ones.
pub(super) fn by_scans(
    snapshot: &(impl KvSnapshot + ?Sized),
    cf: Cf,
    range: &KeyRange,
    reverse: bool,
    visit: &mut Seeker<'_>,
) -> Result<(), StorageError> {
    let mut range = range.clone();
    loop {
        let mut last = Ok(Move::Stop);
        snapshot.scan(cf, &range, reverse, &mut |key, value| {
            last = visit(key, value);
            match last {
                Ok(Move::Next) => ControlFlow::Continue(()),
                Ok(Move::Seek(_) | Move::Stop) | Err(_) => ControlFlow::Break(()),
            }
        })?;
        match last? {
            Move::Seek(to) if reverse => range.end = to,
            Move::Seek(to) => range.start = to,
            Move::Next | Move::Stop => return Ok(()),
        }
    }
}

#[cfg(test)]
mod tests;
