//! The raw methods. A compare-and-swap is decided when its Raft entry is applied, so every write is
//! ordered with it, and `for_cas` is not needed.
use super::context::{RegionCall, at_most, invalid};
use super::failure::all_written;
use crate::proto::kvrpcpb::*;
use bytes::Bytes;
use troupe_actors::client::kv_service::{ScanOptions, ServiceError};
use troupe_types::command::{Found, RawChange, RawExpectation, RawRow, SMALL_READ, SMALL_VALUE};
use troupe_types::{Code, Footprint, Key, UnixMillis};

/// About a hundred years.
const MAX_TTL_SECONDS: u64 = 3_200_000_000;
/// Clients send one. Each may cover the whole Region, and no response grows with them to set a limit.
const MAX_CHECKSUM_RANGES: usize = 32_768;
static CRC_64: crc::Crc<u64> = crc::Crc::<u64>::new(&crc::CRC_64_XZ);

type Result<T> = std::result::Result<T, ServiceError>;

pub(super) fn check_family(name: &str) -> Result<()> {
    match name {
        "" | "default" => Ok(()),
        _ => Err(ServiceError::new(
            Code::NotSupported,
            "raw keys have only the column family `default`",
        )),
    }
}

pub(crate) fn expiry_after(now_ms: u64, ttl_seconds: u64) -> UnixMillis {
    UnixMillis(now_ms + ttl_seconds.min(MAX_TTL_SECONDS) * 1000)
}

impl RegionCall {
    fn unix_ms(&self) -> u64 {
        self.shared().env().clock.unix().get()
    }

    fn put(&self, value: Bytes, ttl_seconds: u64) -> RawChange {
        let expires_at = (ttl_seconds > 0).then(|| expiry_after(self.unix_ms(), ttl_seconds));
        RawChange::Put { value, expires_at }
    }

    fn raw_pair(&self, row: RawRow) -> KvPair {
        KvPair { key: self.view().shown(row.key), value: row.value, ..Default::default() }
    }

    async fn read(&self, family: &str, key: Bytes) -> Result<Option<RawRow>> {
        check_family(family)?;
        Ok(self.service().raw_get(self.key(key)?, &self.options).await?.0)
    }

    async fn write(&self, family: &str, changes: Vec<(Key, RawChange)>) -> Result<()> {
        check_family(family)?;
        all_written(self.service().external_raw_write(changes, &self.options).await)
    }

    /// Visits up to `scan.limit` rows in each range. `visit` returns how many bytes of the row it keeps.
    async fn walk(
        &self,
        ranges: Vec<KeyRange>,
        scan: ScanOptions,
        visit: &mut dyn FnMut(RawRow) -> u64,
    ) -> Result<()> {
        let (options, mut kept) = (&self.options, 0);
        options.memory.allow_unpaged();
        for range in ranges {
            let (mut left, mut scan) =
                (self.range(range.start_key, range.end_key, scan.reverse)?, scan);
            while let Some(range) = left.filter(|_| scan.limit > 0) {
                let page = self.service().raw_scan(range, scan, options).await?;
                (left, scan.limit) = (page.rest, scan.limit - page.rows.len() as u32);
                kept += page.rows.into_iter().map(&mut *visit).sum::<u64>();
                self.service().reserve_unpaged(kept, options).await?;
                page.memory.keep();
                options.memory.hold(kept);
            }
        }
        Ok(())
    }
}

pub(super) async fn get(call: &RegionCall, request: RawGetRequest) -> Result<RawGetResponse> {
    call.read(&request.cf, request.key).await.map(get_response)
}

pub(super) fn get_response(row: Option<RawRow>) -> RawGetResponse {
    RawGetResponse {
        not_found: row.is_none(),
        value: row.map(|it| it.value).unwrap_or_default(),
        ..Default::default()
    }
}

pub(super) async fn get_ttl(
    call: &RegionCall,
    request: RawGetKeyTtlRequest,
) -> Result<RawGetKeyTtlResponse> {
    let row = call.read(&request.cf, request.key).await?;
    // 0 means that the key never expires.
    let seconds = |end: UnixMillis| end.get().saturating_sub(call.unix_ms()).div_ceil(1000).max(1);
    Ok(RawGetKeyTtlResponse {
        not_found: row.is_none(),
        ttl: row.and_then(|it| it.expires_at).map_or(0, seconds),
        ..Default::default()
    })
}

pub(super) async fn batch_get(
    call: &RegionCall,
    request: RawBatchGetRequest,
) -> Result<RawBatchGetResponse> {
    check_family(&request.cf)?;
    let rows = call.service().external_raw_get(call.keys(request.keys)?, &call.options).await?;
    Ok(RawBatchGetResponse {
        pairs: rows.into_iter().flatten().map(|row| call.raw_pair(row)).collect(),
        region_error: None,
    })
}

pub(super) async fn scan(call: &RegionCall, request: RawScanRequest) -> Result<RawScanResponse> {
    let RawScanRequest { context, start_key, end_key, limit, key_only, cf, reverse } = request;
    let request = RawBatchScanRequest {
        context,
        ranges: vec![KeyRange { start_key, end_key }],
        each_limit: limit,
        key_only,
        cf,
        reverse,
    };
    Ok(RawScanResponse { kvs: batch_scan(call, request).await?.kvs, region_error: None })
}

pub(super) async fn batch_scan(
    call: &RegionCall,
    request: RawBatchScanRequest,
) -> Result<RawBatchScanResponse> {
    let RawBatchScanRequest { mut ranges, each_limit: limit, key_only: keys_only, reverse, .. } =
        request;
    check_family(&request.cf)?;
    // A range without an end stops where the next one starts.
    for i in 1..ranges.len() {
        if ranges[i - 1].end_key.is_empty() {
            ranges[i - 1].end_key = ranges[i].start_key.clone();
        }
    }
    let mut kvs = Vec::new();
    let mut add = |row: RawRow| {
        let bytes = row.footprint();
        kvs.push(call.raw_pair(row));
        bytes
    };
    call.walk(ranges, ScanOptions { limit, max_bytes: SMALL_READ, reverse, keys_only }, &mut add)
        .await?;
    Ok(RawBatchScanResponse { kvs, region_error: None })
}

pub(super) async fn checksum(
    call: &RegionCall,
    request: RawChecksumRequest,
) -> Result<RawChecksumResponse> {
    at_most(request.ranges.len(), MAX_CHECKSUM_RANGES, "the number of ranges")?;
    let mut sum = RawChecksumResponse::default();
    let mut add = |row: RawRow| {
        call.options.caller.charge_bytes(row.footprint(), call.shared().env().now());
        let (KvPair { key, value, .. }, mut digest) = (call.raw_pair(row), CRC_64.digest());
        digest.update(&key);
        digest.update(&value);
        sum.checksum ^= digest.finalize();
        sum.total_kvs += 1;
        sum.total_bytes += (key.len() + value.len()) as u64;
        0
    };
    let all =
        ScanOptions { limit: u32::MAX, max_bytes: SMALL_READ, reverse: false, keys_only: false };
    call.walk(request.ranges, all, &mut add).await?;
    Ok(sum)
}

pub(super) async fn put(call: &RegionCall, request: RawPutRequest) -> Result<RawPutResponse> {
    call.write(&request.cf, vec![(call.key(request.key)?, call.put(request.value, request.ttl))])
        .await?;
    Ok(Default::default())
}

pub(super) async fn batch_put(
    call: &RegionCall,
    request: RawBatchPutRequest,
) -> Result<RawBatchPutResponse> {
    if crate::br::log::space_of_put(call, &request) == crate::view::Space::Txn {
        return crate::br::log::put_schema(call, request).await.map(|()| Default::default());
    }
    let RawBatchPutRequest { pairs, ttl, ttls, cf, .. } = request;
    if ttls.len() > 1 && ttls.len() != pairs.len() {
        return Err(invalid("give one time to live for all pairs, or one for each"));
    }
    let ttls = ttls.into_iter().cycle().chain(std::iter::repeat(ttl));
    let changes = pairs
        .into_iter()
        .zip(ttls)
        .map(|(pair, ttl)| Ok((call.key(pair.key)?, call.put(pair.value, ttl))));
    call.write(&cf, changes.collect::<Result<_>>()?).await?;
    Ok(Default::default())
}

pub(super) async fn delete(
    call: &RegionCall,
    request: RawDeleteRequest,
) -> Result<RawDeleteResponse> {
    call.write(&request.cf, vec![(call.key(request.key)?, RawChange::Delete)]).await?;
    Ok(Default::default())
}

pub(super) async fn batch_delete(
    call: &RegionCall,
    request: RawBatchDeleteRequest,
) -> Result<RawBatchDeleteResponse> {
    call.write(
        &request.cf,
        call.keys(request.keys)?.into_iter().map(|key| (key, RawChange::Delete)).collect(),
    )
    .await?;
    Ok(Default::default())
}

pub(super) async fn delete_range(
    call: &RegionCall,
    request: RawDeleteRangeRequest,
) -> Result<RawDeleteRangeResponse> {
    check_family(&request.cf)?;
    if let Some(range) = call.range(request.start_key, request.end_key, false)? {
        all_written(call.service().raw_delete_range(range, &call.options).await)?;
    }
    Ok(Default::default())
}

pub(super) async fn compare_and_swap(
    call: &RegionCall,
    request: RawCasRequest,
) -> Result<RawCasResponse> {
    check_family(&request.cf)?;
    let change =
        if request.delete { RawChange::Delete } else { call.put(request.value, request.ttl) };
    let expect = if request.previous_not_exist {
        RawExpectation::Absent
    } else {
        RawExpectation::Equals(request.previous_value)
    };
    let (key, mut max_copied) = (call.key(request.key)?, SMALL_VALUE);
    loop {
        match call
            .service()
            .raw_cas(key.clone(), expect.clone(), change.clone(), max_copied, &call.options)
            .await?
        {
            (_, Found::TooLong(bytes), _) => max_copied = bytes,
            (succeed, found, _) => {
                return Ok(RawCasResponse {
                    succeed,
                    previous_not_exist: found == Found::Nothing,
                    previous_value: found.value().unwrap_or_default(),
                    ..Default::default()
                });
            }
        }
    }
}
