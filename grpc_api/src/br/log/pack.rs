//! Turns changes into the files of a log backup, as TiKV writes them. Pure.
//!
//! ```text
//! v1/DAY/HOUR/STORE/TS-UUID.log               the changes of tables: part | part | …
//! v1/DAY/HOUR/STORE/schema-meta/TS-UUID.log   those of TiDB's schema
//! v1/backupmeta/TS-TS-TS-TS.meta              describes the parts of one flush
//!
//! part    the entries of one table, Region and column family; compressed, then encrypted
//! entry   size (4 bytes, little-endian) | key | size | value
//! ```
//! [`record`](crate::br::record) describes keys and values. As in TiKV's imports, a change starts and
//! commits at one timestamp, so a long value is always in the same flush as its commit record.
use super::{Result, SCHEMA_PREFIX};
use crate::br::cipher;
use crate::br::files::CRC;
use crate::br::record::{Family, Write, put_version};
use crate::proto::backup::{
    CipherInfo, CompressionType, DataFileGroup, DataFileInfo, FileEncryptionInfo, FileType,
    MetaVersion, Metadata,
};
use crate::proto::kvrpcpb::Ignored;
use crate::proto::metapb::Region;
use bytes::{BufMut, Bytes};
use prost::Message;
use ring::digest::{SHA256, digest};
use std::time::{Duration, UNIX_EPOCH};
use troupe_actors::client::kv_service::ServiceError;
use troupe_actors::transport::tls::secrets;
use troupe_types::key::encode_ordered;
use troupe_types::{Code, Timestamp};
use zstd_safe::CCtx;

const ZSTD_LEVEL: i32 = 1;

/// A put or a deletion.
pub(super) struct Row {
    /// As clients see it.
    pub(super) key: Bytes,
    pub(super) ts: u64,
    pub(super) value: Option<Bytes>,
    pub(super) region: u64,
}

impl Row {
    /// Returns the id in a key of TiDB's tables, and otherwise 0.
    fn table(&self) -> i64 {
        let id = self.key.strip_prefix(b"t").and_then(<[u8]>::first_chunk);
        id.map_or(0, |id| i64::from_be_bytes(*id) ^ i64::MIN)
    }

    fn is_schema(&self) -> bool {
        self.key.starts_with(SCHEMA_PREFIX)
    }
}

/// Puts `rows` in the order of their entries.
pub(super) fn sort(rows: &mut [Row]) {
    rows.sort_unstable_by(|one, other| (&one.key, other.ts).cmp(&(&other.key, one.ts)));
}

/// Notes the Regions of the first sorted rows, at least one, and returns the other rows.
///
/// Any Region would be correct. But in a restore, each Region reads all parts that overlap it.
pub(super) fn assign_regions(
    rows: &mut [Row],
    regions: impl IntoIterator<Item = Region>,
) -> &mut [Row] {
    let mut done = 0;
    for Region { id, end_key, .. } in regions {
        let is_inside = |row: &Row| end_key.is_empty() || encode_ordered(&row.key) < end_key;
        let end = done + rows[done..].partition_point(is_inside);
        rows[done..end].iter_mut().for_each(|row| row.region = id);
        done = end;
    }
    &mut rows[done.max(1)..]
}

pub(super) struct Flush {
    pub(super) store: u64,
    /// A new timestamp, which makes the metadata's name unique.
    pub(super) ts: u64,
    pub(super) checkpoint: u64,
    pub(super) cipher: Option<CipherInfo>,
}

/// Returns the lowest and the highest of some timestamps.
fn span(times: impl IntoIterator<Item = u64>) -> (u64, u64) {
    times.into_iter().fold((u64::MAX, 0), |(min, max), ts| (min.min(ts), max.max(ts)))
}

impl Flush {
    /// Returns the names and contents of the files for sorted `rows`. The metadata comes last.
    pub(super) fn files(&self, rows: &[Row]) -> Result<Vec<(String, Vec<u8>)>> {
        let (mut files, mut file_groups, mut zstd) = (Vec::new(), Vec::new(), CCtx::create());
        for rows in rows.chunk_by(|one, next| one.is_schema() == next.is_schema()) {
            let (mut content, mut data_files_info) = (Vec::new(), Vec::new());
            for rows in rows.chunk_by(|a, b| (a.table(), a.region) == (b.table(), b.region)) {
                for family in [Family::Default, Family::Write] {
                    if let Some((plain, part)) = self.part(rows, family) {
                        data_files_info.push(self.append(&plain, part, &mut zstd, &mut content)?);
                    }
                }
            }
            let (min_ts, max_ts) = span(rows.iter().map(|it| it.ts));
            let path = self.data_name((min_ts, max_ts), rows[0].is_schema());
            file_groups.push(DataFileGroup {
                path: path.clone(),
                data_files_info,
                min_ts,
                max_ts,
                min_resolved_ts: self.checkpoint,
                length: content.len() as u64,
            });
            files.push((path, content));
        }
        let (min_ts, max_ts) = span(rows.iter().map(|it| it.ts));
        let metadata = Metadata {
            store_id: self.store.cast_signed(),
            resolved_ts: self.checkpoint,
            max_ts,
            min_ts,
            file_groups,
            meta_version: MetaVersion::V2.into(),
        };
        // BR skips files by these: the lowest start, and the lowest and highest commit.
        let times = format!("{min_ts:016X}-{min_ts:016X}-{max_ts:016X}");
        let name = format!("v1/backupmeta/{:016X}-{times}.meta", self.ts);
        files.push((name, metadata.encode_to_vec()));
        Ok(files)
    }

    fn data_name(&self, (min_ts, max_ts): (u64, u64), is_schema: bool) -> String {
        let time = UNIX_EPOCH + Duration::from_millis(Timestamp(max_ts).physical_ms());
        let time = humantime::format_rfc3339_seconds(time).to_string().replace('-', "");
        let (day, hour, store) = (&time[..8], &time[9..11], self.store);
        let folder = if is_schema { "schema-meta/" } else { "" };
        let id = hex::encode(secrets::random::<16>());
        let uuid = [&id[..8], &id[8..12], &id[12..16], &id[16..20], &id[20..]].join("-");
        format!("v1/{day}/{hour}/{store}/{folder}{min_ts}-{uuid}.log")
    }

    /// Returns the entries that `rows` have in `family`, if any, and their description.
    fn part(&self, rows: &[Row], family: Family) -> Option<(Vec<u8>, DataFileInfo)> {
        let is_long = |row: &Row| Write::of(row.value.as_deref()) == Write::Long;
        let rows = Vec::from_iter(rows.iter().filter(|it| family == Family::Write || is_long(it)));
        let version = |row: &Row| {
            let mut key = Vec::new();
            put_version(&row.key, row.ts, &mut key);
            key
        };
        let (first, last) = (rows.first()?, rows.last()?);
        let (mut plain, mut crc64xor) = (Vec::new(), 0);
        for row in &rows {
            let record;
            let value = match family {
                Family::Default => row.value.as_deref().unwrap_or_default(),
                Family::Write => {
                    record = Write::of(row.value.as_deref()).encode(row.ts);
                    &record
                }
            };
            let mut crc = CRC.digest();
            for field in [&version(row), value] {
                crc.update(field);
                plain.put_u32_le(field.len() as u32);
                plain.put_slice(field);
            }
            crc64xor ^= crc.finalize();
        }
        let (min_ts, max_ts) = span(rows.iter().map(|it| it.ts));
        let part = DataFileInfo {
            sha256: sha256(&plain),
            number_of_entries: rows.len() as i64,
            min_ts,
            max_ts,
            resolved_ts: self.checkpoint,
            region_id: first.region.cast_signed(),
            start_key: version(first).into(),
            end_key: version(last).into(),
            cf: family.name().into(),
            r#type: FileType::Put.into(),
            is_meta: first.is_schema(),
            table_id: first.table(),
            length: plain.len() as u64,
            min_begin_ts_in_default_cf: min_ts,
            crc64xor,
            ..DataFileInfo::default()
        };
        Some((plain, part))
    }

    /// Compresses and encrypts a part, appends it to `file`, and completes its description.
    fn append(
        &self,
        plain: &[u8],
        mut part: DataFileInfo,
        zstd: &mut CCtx<'_>,
        file: &mut Vec<u8>,
    ) -> Result<DataFileInfo> {
        let mut packed = Vec::<u8>::with_capacity(zstd_safe::compress_bound(plain.len()));
        zstd.compress(&mut packed, plain, ZSTD_LEVEL)
            .map_err(|code| ServiceError::new(Code::Internal, zstd_safe::get_error_name(code)))?;
        if let Some(key) = &self.cipher {
            let iv = secrets::random::<{ cipher::IV_BYTES }>();
            cipher::new(key, &iv)?(&mut packed);
            part.file_encryption_info = Some(FileEncryptionInfo {
                plain_text_data_key: Some(Ignored {}),
                master_key_based: None,
                encryption_method: key.cipher_type,
                file_iv: Bytes::copy_from_slice(&iv),
                checksum: sha256(&packed),
            });
        }
        (part.range_offset, part.range_length) = (file.len() as u64, packed.len() as u64);
        part.set_compression_type(CompressionType::Zstd);
        file.extend(packed);
        Ok(part)
    }
}

fn sha256(bytes: &[u8]) -> Bytes {
    Bytes::copy_from_slice(digest(&SHA256, bytes).as_ref())
}
