//! `ADMIN CHECKSUM TABLE`, which backups and imports use too.
use crate::codec::Row;
use crate::error::{Error, Result};
use crate::session::Session;
use crate::task::Job;
use crate::tipb::{ChecksumRequest, ChecksumResponse, ChecksumRewriteRule};
use prost::Message;
use std::time::Duration;

static CRC: crc::Crc<u64, crc::Table<16>> = crc::Crc::<u64, crc::Table<16>>::new(&crc::CRC_64_XZ);

pub(crate) struct Checksum {
    /// Keys count as if they had the old prefix in place of the new one.
    rule: ChecksumRewriteRule,
    total: ChecksumResponse,
}

impl Checksum {
    pub(crate) fn new(request: ChecksumRequest) -> Result<Self> {
        if request.algorithm != 0 {
            return Err(Error::unsupported(format!(
                "the checksum algorithm {}",
                request.algorithm
            )));
        }
        Ok(Self { rule: request.rule.unwrap_or_default(), total: ChecksumResponse::default() })
    }

    fn add_row(&mut self, row: Row<'_>, session: &mut Session) -> Result<()> {
        let rest = row.key.strip_prefix(&self.rule.new_prefix[..]);
        let rest =
            rest.ok_or_else(|| Error::invalid("a key lacks the rewrite rule's new prefix"))?;
        let mut digest = CRC.digest();
        for part in [&self.rule.old_prefix[..], rest, row.value] {
            session.spend(part.len())?;
            digest.update(part);
            self.total.total_bytes += part.len() as u64;
        }
        self.total.checksum ^= digest.finalize();
        self.total.total_kvs += 1;
        Ok(())
    }
}

impl Job for Checksum {
    fn add(&mut self, rows: &[Row<'_>], session: &mut Session) -> Result<()> {
        rows.iter().try_for_each(|row| self.add_row(*row, session))
    }

    fn bytes(&self) -> usize {
        0
    }

    fn respond(&mut self, _: Duration, _: &mut Session) -> Result<Vec<u8>> {
        Ok(self.total.encode_to_vec())
    }
}
