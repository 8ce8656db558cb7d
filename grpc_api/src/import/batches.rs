//! The rows of `Write` and `RawWrite`. A staged file is a series of records, one for each message:
//!
//! ```text
//! length (4 bytes) | CRC-32 (4 bytes) | WriteBatch
//! ```
use super::{Rows, StagedFile};
use crate::proto::import_sstpb::{Pair, WriteBatch, pair};
use crate::tikv::{expiry_after, invalid};
use crate::view::{Space, View};
use bytes::{Buf, Bytes};
use prost::Message;
use std::io;
use std::sync::Arc;
use troupe_actors::client::kv_service::ServiceError;
use troupe_types::ingest::IngestRow;
use troupe_types::{Code, Timestamp, UnixMillis};

const HEADER_BYTES: usize = 8;

fn checksum(data: &[u8]) -> u32 {
    let mut crc = flate2::Crc::new();
    crc.update(data);
    crc.sum()
}

/// Returns the record for `batch`.
pub(super) fn encode(batch: &WriteBatch, space: Space) -> Result<Vec<u8>, ServiceError> {
    if space == Space::Txn && batch.commit_ts == 0 {
        return Err(invalid("a batch needs a commit timestamp"));
    } else if batch.pairs.iter().any(|it| pair::Op::try_from(it.op).is_err()) {
        return Err(invalid("each pair must be a put or a delete"));
    }
    let body = batch.encode_to_vec();
    Ok([&(body.len() as u32).to_be_bytes()[..], &checksum(&body).to_be_bytes(), &body].concat())
}

/// Returns the rows of `batch` that have the longest key and the longest value.
pub(super) fn largest(batch: &WriteBatch, view: View) -> impl Iterator<Item = IngestRow> {
    let by_key = batch.pairs.iter().max_by_key(|it| it.key.len());
    let by_value = batch.pairs.iter().max_by_key(|it| it.value.len());
    by_key.into_iter().chain(by_value).map(move |pair| IngestRow {
        value: (pair.op() == pair::Op::Put).then(|| pair.value.clone()),
        ..IngestRow::delete(view.stored(pair.key.clone()))
    })
}

/// Reads the record at `offset`, and moves past it.
fn read(staged: &StagedFile, offset: &mut u64) -> io::Result<WriteBatch> {
    let mut header = [0; HEADER_BYTES];
    staged.file().read_exact_at(&mut header, *offset)?;
    let mut header = &header[..];
    let (length, crc, start) = (header.get_u32(), header.get_u32(), *offset + HEADER_BYTES as u64);
    *offset = start + u64::from(length);
    if *offset > staged.bytes() {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    let mut body = vec![0; length as usize];
    staged.file().read_exact_at(&mut body, start)?;
    if checksum(&body) != crc {
        return Err(io::Error::other("a checksum does not match"));
    }
    Ok(WriteBatch::decode(Bytes::from(body))?)
}

/// Returns the rows of a file. Their times to live begin `now`.
pub(super) fn rows(staged: Arc<StagedFile>, view: View, space: Space, now: UnixMillis) -> Rows {
    let (mut offset, mut time, mut pairs) = (0, 0, Vec::<Pair>::new().into_iter());
    let mut next = move || -> io::Result<Option<IngestRow>> {
        while pairs.len() == 0 && offset < staged.bytes() {
            let batch = read(&staged, &mut offset)?;
            (time, pairs) = (batch.commit_ts, batch.pairs.into_iter());
        }
        let Some(pair) = pairs.next() else { return Ok(None) };
        let is_put = pair.op() == pair::Op::Put;
        let (ts, expires_at) = match space {
            Space::Txn => (Timestamp(time), None),
            Space::Raw => {
                (Timestamp::ZERO, (is_put && time > 0).then(|| expiry_after(now.get(), time)))
            }
        };
        let value = is_put.then_some(pair.value);
        Ok(Some(IngestRow { key: view.stored(pair.key), value, expires_at, ts }))
    };
    let damaged = |error: io::Error| {
        ServiceError::new(Code::Corruption, format!("cannot read a staged file: {error}"))
    };
    Box::new(std::iter::from_fn(move || next().map_err(damaged).transpose()))
}
