//! Reads the entries of one part of a log backup's file; [`pack`](super::pack) has the format. Pure.
//!
//! TiKV's parts can unpack to hundreds of megabytes, so only a few entries are in memory at a time.
use super::versions::Entry;
use super::{Result, invalid, master_key_unsupported};
use crate::br::cipher;
use crate::br::record::Family;
use crate::br::table::damaged;
use crate::proto::backup::{CipherInfo, CompressionType};
use crate::proto::import_sstpb::{KvMeta, RewriteRule};
use bytes::{Buf, Bytes, BytesMut};
use ring::digest::{Context, SHA256};
use troupe_types::KeyRange;
use zstd_safe::{DCtx, InBuffer, OutBuffer};

const STEP_BYTES: usize = 128 << 10;
/// Above the largest row that TiDB allows.
const MAX_FIELD_BYTES: usize = 128 << 20;

pub(super) struct Part {
    meta: KvMeta,
    rule: RewriteRule,
    family: Family,
    /// Decrypted, but still compressed.
    content: Bytes,
}

impl Part {
    /// Decrypts `content`, and checks all of it.
    pub(super) fn open(
        mut content: Vec<u8>,
        meta: KvMeta,
        rule: RewriteRule,
        key: Option<CipherInfo>,
    ) -> Result<Self> {
        if let Some(encryption) = &meta.file_encryption_info {
            if encryption.master_key_based.is_some() {
                return Err(master_key_unsupported());
            }
            let key = key.filter(cipher::is_enabled).ok_or_else(|| {
                invalid("the file is encrypted; give --log.crypter.method and its key")
            })?;
            let key = CipherInfo { cipher_type: encryption.encryption_method, ..key };
            cipher::new(&key, &encryption.file_iv)?(&mut content);
        }
        let part = Self { family: Family::parse(&meta.cf)?, content: content.into(), meta, rule };
        let (mut entries, mut sha256) = (part.entries()?, Context::new(&SHA256));
        while let Some(fields) = entries.fields.next_pair()? {
            for field in &fields {
                sha256.update(&(field.len() as u32).to_le_bytes());
                sha256.update(field);
            }
            entries.select(fields)?;
        }
        if !part.meta.sha256.is_empty() && sha256.finish().as_ref() != part.meta.sha256 {
            return Err(damaged("its checksum does not match"));
        }
        Ok(part)
    }

    pub(super) fn entries(&self) -> Result<Entries> {
        let zstd = match CompressionType::try_from(self.meta.compression_type) {
            Ok(CompressionType::Unknown) => None,
            Ok(CompressionType::Zstd) => Some(DCtx::create()),
            _ => {
                return Err(invalid(
                    "a log backup must be compressed with Zstandard, or not at all",
                ));
            }
        };
        Ok(Entries {
            fields: Fields { packed: self.content.clone(), zstd, plain: BytesMut::new() },
            rule: self.rule.clone(),
            family: self.family,
            keys: KeyRange::new(self.meta.start_key.clone(), self.meta.end_key.clone()),
            times: self.meta.start_ts..=self.meta.restore_ts,
        })
    }
}

/// The entries that a restore wants, with their new keys.
pub(super) struct Entries {
    fields: Fields,
    rule: RewriteRule,
    family: Family,
    keys: KeyRange,
    times: std::ops::RangeInclusive<u64>,
}

impl Entries {
    /// Returns entries of about `max_bytes`, or none at the end.
    pub(super) fn next_batch(&mut self, max_bytes: usize) -> Result<Vec<Entry>> {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while bytes < max_bytes
            && let Some(fields) = self.fields.next_pair()?
        {
            if let Some(entry) = self.select(fields)? {
                bytes += entry.bytes();
                batch.push(entry);
            }
        }
        Ok(batch)
    }

    fn select(&self, [key, value]: [Bytes; 2]) -> Result<Option<Entry>> {
        let rest = key.strip_prefix(&self.rule.old_key_prefix[..]);
        let rest = rest.ok_or_else(|| invalid("a key does not match the rewrite rule"))?;
        let key = [&self.rule.new_key_prefix[..], rest].concat();
        if !self.keys.contains(&key) {
            return Ok(None);
        }
        Ok(Entry::parse(self.family, &key, &value)?.filter(|it| self.times.contains(&it.ts)))
    }
}

/// The keys and values of a part.
struct Fields {
    packed: Bytes,
    zstd: Option<DCtx<'static>>,
    plain: BytesMut,
}

impl Fields {
    fn next_pair(&mut self) -> Result<Option<[Bytes; 2]>> {
        if !self.fill(1)? {
            return Ok(None);
        }
        Ok(Some([self.next_field()?, self.next_field()?]))
    }

    fn next_field(&mut self) -> Result<Bytes> {
        let size = if self.fill(4)? { self.plain.get_u32_le() as usize } else { usize::MAX };
        if size > MAX_FIELD_BYTES || !self.fill(size)? {
            return Err(damaged("an entry is incomplete"));
        }
        Ok(self.plain.split_to(size).freeze())
    }

    /// Unpacks until `bytes` are ready. Returns false if the part ends first.
    fn fill(&mut self, bytes: usize) -> Result<bool> {
        while self.plain.len() < bytes {
            let ready = self.plain.len();
            let used = match &mut self.zstd {
                Some(zstd) => {
                    self.plain.resize(ready + STEP_BYTES, 0);
                    let mut input = InBuffer::around(&self.packed);
                    let mut output = OutBuffer::around(&mut self.plain[ready..]);
                    zstd.decompress_stream(&mut output, &mut input)
                        .map_err(|_| damaged("it cannot be decompressed"))?;
                    let added = output.pos();
                    self.plain.truncate(ready + added);
                    input.pos()
                }
                None => {
                    let size = self.packed.len().min(STEP_BYTES);
                    self.plain.extend_from_slice(&self.packed[..size]);
                    size
                }
            };
            self.packed.advance(used);
            if used == 0 && self.plain.len() == ready {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
