//! Takes the messages of a `BatchCommands` stream apart, so that each request has its own limits.
//!
//! A client puts whatever is waiting into one message, which can thus exceed the node's memory.
//! The reader hands it out in *waves* of a few MiB, and most messages are a single wave.
//!
//! ```text
//! message   [ request 0 | request 1 ][ request 2 ][ request 3 | ids 0 to 3 ]
//!                    wave 1              wave 2             wave 3
//! ```
//! The ids come last, so a request is known by its position. If a request is too large, cannot be
//! decoded or does not fit in memory, the reader skips it and answers it with an error.
use super::Answer;
use crate::call::Client;
use crate::exchange::input::{Input, too_slow};
use crate::framing;
use crate::proto::tikvpb::batch_commands_request::Request as Envelope;
use crate::tikv::{Request, Response, start};
use futures::{Stream, stream};
use prost::encoding::{WireType, decode_key, decode_varint, encode_key};
use prost::{DecodeError, Message};
use std::cell::OnceCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tonic::Status;
use troupe_actors::client::kv_service::ServiceError;
use troupe_actors::client::memory::{MemoryShare, SMALL};
use troupe_types::{Code, Moment};

/// Maximum number of requests in one message. Clients send up to 128 by default.
const MAX_REQUESTS: usize = 4096;
/// Leaves room for an id with each request, and for unknown fields.
const MAX_FIELDS: usize = 3 * MAX_REQUESTS;
/// Protobuf's own limit.
const MAX_MESSAGE_BYTES: usize = i32::MAX as usize;
/// A compressed message is taken for a bomb if more than this is in oversized requests and unknown
/// fields, which must be decompressed only to be skipped. TiDB's largest row has 120 MiB.
const MAX_USELESS_BYTES: usize = 128 << 20;
/// No more requests are added to a wave that takes this much memory.
const WAVE_BYTES: u64 = 4 << 20;
/// A field's key and length, and the first key inside it.
const HEAD_BYTES: usize = 3 * framing::MAX_VARINT_BYTES;
const MEMORY_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The fields of `BatchCommandsRequest`.
const REQUESTS_TAG: u32 = 1;
const IDS_TAG: u32 = 2;

/// The ids of a message's requests by position, once its last wave has been read.
pub(super) type Ids = Rc<OnceCell<Vec<u64>>>;

pub(super) struct Wave {
    pub(super) requests: Vec<(usize, Request)>,
    pub(super) refused: Vec<Answer>,
    pub(super) memory: Arc<MemoryShare>,
    pub(super) ids: Ids,
    /// The memory of `requests`. While it is small, it is not yet counted in `memory`.
    bytes: u64,
    is_full: bool,
}

impl Wave {
    /// Adds a request that takes `bytes` of memory. A small one always fits, as it would on its own.
    fn add(&mut self, position: usize, request: Request, bytes: u64) -> Result<(), ServiceError> {
        let total = self.bytes + bytes + size_of::<Request>() as u64;
        if total > SMALL {
            match self.memory.grow(total) {
                Err(full) if bytes > SMALL => return Err(busy(full)),
                grown => self.is_full = grown.is_err() || total >= WAVE_BYTES,
            }
        }
        self.bytes = total;
        self.requests.push((position, request));
        Ok(())
    }

    /// A refusal ends the wave, because its cost in time and memory is not counted.
    fn refuse(&mut self, position: usize, response: Option<Response>) {
        self.refused.push((position, response));
        self.is_full = true;
    }
}

/// What has been read of one message.
#[derive(Default)]
struct Progress {
    requests: usize,
    fields: usize,
    useless_bytes: usize,
    ids_so_far: Vec<u64>,
    ids: Ids,
}

struct Reader {
    client: Rc<Client>,
    input: Input,
    /// A message that has more waves, and when it must end. Responses hold memory until then.
    unfinished: Option<(Progress, Moment)>,
}

/// The start of a field. Most have the length of the bytes that follow.
enum Field {
    Request(usize),
    Id(u64),
    PackedIds(usize),
    Unknown(usize),
}

impl Field {
    fn decode(input: &mut &[u8]) -> Result<Self, Status> {
        let (tag, wire_type) = decode_key(input).map_err(malformed)?;
        let mut varint = || decode_varint(input).map_err(malformed);
        Ok(match (tag, wire_type) {
            (REQUESTS_TAG, WireType::LengthDelimited) => Self::Request(varint()? as usize),
            (IDS_TAG, WireType::LengthDelimited) => Self::PackedIds(varint()? as usize),
            (IDS_TAG, WireType::Varint) => Self::Id(varint()?),
            (REQUESTS_TAG | IDS_TAG, _) | (_, WireType::StartGroup | WireType::EndGroup) => {
                return Err(Status::invalid_argument(format!("field {tag} has the wrong type")));
            }
            (_, WireType::Varint) => varint().map(|_| Self::Unknown(0))?,
            (_, WireType::LengthDelimited) => Self::Unknown(varint()? as usize),
            (_, WireType::ThirtyTwoBit) => Self::Unknown(4),
            (_, WireType::SixtyFourBit) => Self::Unknown(8),
        })
    }
}

fn malformed(error: DecodeError) -> Status {
    Status::invalid_argument(error.to_string())
}

fn miscounted() -> Status {
    Status::invalid_argument(format!(
        "a batch needs one id for each of at most {MAX_REQUESTS} requests"
    ))
}

fn busy(full: String) -> ServiceError {
    ServiceError::new(Code::ServerBusy, full)
}

/// Returns the response with `error` for the command that has the field number `tag`.
async fn refusal(tag: Option<u32>, error: ServiceError) -> Option<Response> {
    let mut empty = Vec::new();
    encode_key(tag?, WireType::LengthDelimited, &mut empty);
    empty.push(0);
    start(Err(error), Envelope::decode(&empty[..]).ok()?.cmd?).await.ok()
}

/// Returns the waves of all messages. An error is the last item.
pub(super) fn waves(client: Rc<Client>, input: Input) -> impl Stream<Item = Result<Wave, Status>> {
    stream::try_unfold(Box::new(Reader { client, input, unfinished: None }), async |mut reader| {
        let wave = reader.next().await.inspect_err(|_| reader.input.abandon())?;
        Ok(wave.map(|wave| (wave, reader)))
    })
}

impl Reader {
    async fn next(&mut self) -> Result<Option<Wave>, Status> {
        if !self.input.begin(MAX_MESSAGE_BYTES, true).await? {
            return Ok(None);
        }
        self.wait_for_memory().await?;
        self.input.restart_clock();
        let client = self.client.clone();
        let (env, limits) = (client.shared.env(), &client.shared.parts.config.limits);
        let (progress, deadline) = self.unfinished.take().unzip();
        let mut progress = progress.unwrap_or_default();
        let wave = match deadline {
            None => self.read_wave(&mut progress).await?,
            Some(deadline) => {
                // Decoding a wave can take milliseconds.
                tokio::task::yield_now().await;
                env.within(deadline, self.read_wave(&mut progress)).await.ok_or_else(too_slow)??
            }
        };
        wave.memory.hold(wave.bytes);
        if wave.ids.get().is_none() {
            let deadline = deadline.unwrap_or_else(|| env.now().after(limits.deadline_max));
            self.unfinished = Some((progress, deadline));
        }
        Ok(Some(wave))
    }

    /// Waits while the node is far beyond its limit, because even a refusal takes memory.
    async fn wait_for_memory(&self) -> Result<(), ServiceError> {
        let (shared, mut waited) = (&self.client.shared, Duration::ZERO);
        while let Err(full) = self.client.check_memory() {
            if waited >= shared.parts.config.limits.body_base {
                return Err(full);
            }
            shared.env().spawner.sleep(MEMORY_POLL_INTERVAL).await;
            waited += MEMORY_POLL_INTERVAL;
        }
        Ok(())
    }

    async fn read_wave(&mut self, progress: &mut Progress) -> Result<Wave, Status> {
        let (memory, ids) = (self.client.charge(0), progress.ids.clone());
        let mut wave = Wave {
            requests: Vec::new(),
            refused: Vec::new(),
            memory,
            ids,
            bytes: 0,
            is_full: false,
        };
        loop {
            while !self.input.is_complete() && self.input.available().len() < HEAD_BYTES {
                self.input.read_more().await?;
            }
            let mut rest = self.input.available();
            let before = rest.len();
            if rest.is_empty() {
                break;
            }
            let field = Field::decode(&mut rest)?;
            if wave.is_full && matches!(field, Field::Request(_)) {
                return Ok(wave);
            }
            self.input.consume(before - rest.len());
            match field {
                Field::Request(length) => self.read_request(length, progress, &mut wave).await?,
                Field::Id(id) => progress.ids_so_far.push(id),
                Field::PackedIds(length) => self.read_ids(length, &mut progress.ids_so_far).await?,
                Field::Unknown(length) => self.skip_useless(length, progress).await?,
            }
            progress.fields += 1;
            if progress.requests.max(progress.ids_so_far.len()) > MAX_REQUESTS {
                return Err(miscounted());
            } else if progress.fields > MAX_FIELDS {
                return Err(framing::too_many_fields().into());
            }
        }
        if progress.ids_so_far.len() != progress.requests {
            return Err(miscounted());
        }
        self.input.end();
        wave.ids.get_or_init(|| std::mem::take(&mut progress.ids_so_far));
        Ok(wave)
    }

    /// Adds the next `length` bytes to `wave`, as a request or as a refusal.
    async fn read_request(
        &mut self,
        length: usize,
        progress: &mut Progress,
        wave: &mut Wave,
    ) -> Result<(), Status> {
        let position = progress.requests;
        progress.requests += 1;
        let tag = decode_key(&mut self.input.available()).ok().map(|(tag, _)| tag);
        let limit = self.client.shared.parts.config.limits.body.as_usize();
        let error = if length > limit {
            self.skip_useless(length, progress).await?;
            let detail = format!("the request has {length} bytes, and limits.body is {limit}");
            ServiceError::new(Code::TooLarge, detail)
        } else if let Err(full) = self.buffer(length).await? {
            self.skip(length).await?;
            busy(full)
        } else {
            match self.decode(length, position, wave) {
                Ok(()) => return Ok(()),
                Err(error) => error,
            }
        };
        wave.refuse(position, refusal(tag, error).await);
        Ok(())
    }

    fn decode(
        &mut self,
        length: usize,
        position: usize,
        wave: &mut Wave,
    ) -> Result<(), ServiceError> {
        let decoded = self.client.decode::<Envelope>(&self.input.available()[..length]);
        self.input.consume(length);
        match decoded? {
            (Envelope { cmd: Some(request) }, bytes) => wave.add(position, request, bytes)?,
            // This is also TiKV's answer to a command that it does not know.
            (Envelope { cmd: None }, _) => wave.refuse(position, None),
        }
        Ok(())
    }

    /// Makes `length` bytes available. The inner error says that they do not fit in memory.
    async fn buffer(&mut self, length: usize) -> Result<Result<(), String>, Status> {
        while self.input.available().len() < length {
            if length > SMALL as usize
                && let Err(full) = self.input.reserve()
            {
                return Ok(Err(full));
            }
            self.input.read_more().await?;
        }
        Ok(Ok(()))
    }

    async fn read_ids(&mut self, length: usize, ids: &mut Vec<u64>) -> Result<(), Status> {
        if length > MAX_REQUESTS * framing::MAX_VARINT_BYTES {
            return Err(miscounted());
        }
        self.buffer(length).await?.map_err(busy)?;
        let mut packed = &self.input.available()[..length];
        while !packed.is_empty() {
            ids.push(decode_varint(&mut packed).map_err(malformed)?);
        }
        self.input.consume(length);
        Ok(())
    }

    async fn skip_useless(&mut self, length: usize, progress: &mut Progress) -> Result<(), Status> {
        progress.useless_bytes = progress.useless_bytes.saturating_add(length);
        if self.input.is_compressed() && progress.useless_bytes > MAX_USELESS_BYTES {
            return Err(Status::resource_exhausted(format!(
                "TOO_LARGE: the message decompresses to more than {MAX_USELESS_BYTES} bytes of \
                 oversized requests and unknown fields"
            )));
        }
        self.skip(length).await
    }

    async fn skip(&mut self, mut length: usize) -> Result<(), Status> {
        loop {
            let bytes = length.min(self.input.available().len());
            self.input.consume(bytes);
            length -= bytes;
            if length == 0 {
                return Ok(());
            }
            self.input.read_more().await?;
        }
    }
}
