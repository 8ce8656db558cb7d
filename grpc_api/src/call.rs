//! The sender of a gRPC request, and the calls that it makes. A stream carries many calls, and each
//! is authenticated and counted on its own.
use crate::admission::Usage;
use crate::connection::{Connection, rate_limited};
use crate::exchange::busy;
use crate::framing;
use crate::shared::Shared;
use crate::view::View;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http;
use troupe_actors::client::access::{Caller, Credential};
use troupe_actors::client::kv_service::{CallOptions, KvService, ServiceError};
use troupe_actors::client::memory::{MemoryShare, SMALL};
use troupe_actors::runtime::observe::audit::{AuditEvent, AuditKind};
use troupe_actors::runtime::trace::traceparent::TraceParent;
use troupe_actors::transport::clients::Remote;
use troupe_config::TikvListener;
use troupe_types::access::{ClusterLevel, Level, Need};
use troupe_types::request::Consistency;
use troupe_types::{Code, TraceTags};

/// A `BatchCommands` stream lasts as long as its client, so its `traceparent` covers only its first calls.
const MAX_TRACED_CALLS: u8 = 100;

pub(crate) struct Client {
    usage: Option<Arc<Usage>>,
    pub(crate) shared: Arc<Shared>,
    pub(crate) uri: http::Uri,
    /// The request's `grpc-encoding` header.
    pub(crate) encoding: Option<http::HeaderValue>,
    /// The port at which the request has arrived, unless that is the gRPC port.
    listener: Option<TikvListener>,
    remote: Arc<Remote>,
    credential: Credential,
    timeout: Option<Duration>,
    /// The trace of a sampled `traceparent` header.
    trace: Option<Box<TraceParent>>,
    traced_calls: Cell<u8>,
    /// Bytes that the next call pays for once it is admitted. If they were charged earlier, a message
    /// that exceeds a second's worth of the user's limit would be refused for its own size.
    pub(crate) received: Cell<usize>,
}

/// Parses a `grpc-timeout` header.
fn parse_timeout(header: &http::HeaderValue) -> Option<Duration> {
    let (count, unit) = header.to_str().ok()?.split_at_checked(header.len().checked_sub(1)?)?;
    let unit = match unit {
        "H" => Duration::from_secs(3600),
        "M" => Duration::from_secs(60),
        "S" => Duration::from_secs(1),
        "m" => Duration::from_millis(1),
        "u" => Duration::from_micros(1),
        "n" => Duration::from_nanos(1),
        _ => return None,
    };
    unit.checked_mul(count.parse().ok()?)
}

impl Client {
    pub(crate) fn admit(
        shared: &Arc<Shared>,
        request: &http::Request<Body>,
        remote: Arc<Remote>,
    ) -> Result<Rc<Self>, Status> {
        let authorization =
            request.headers().get(http::header::AUTHORIZATION).map(|it| it.as_bytes());
        let mut client = Self {
            usage: None,
            shared: shared.clone(),
            uri: request.uri().clone(),
            encoding: request.headers().get("grpc-encoding").cloned(),
            listener: request.extensions().get().copied(),
            credential: Credential::new(
                authorization,
                remote.certificate.as_ref(),
                shared.parts.has_tls,
            ),
            timeout: request.headers().get("grpc-timeout").and_then(parse_timeout),
            trace: request
                .headers()
                .get("traceparent")
                .and_then(|it| TraceParent::sampled(it.to_str().ok()?, 0).map(Box::new)),
            traced_calls: Cell::new(0),
            received: Cell::new(0),
            remote,
        };
        let admitted = client.caller().and_then(|caller| {
            if let Caller::User(account) = &caller
                && account.is_limited()
            {
                client.usage = Some(shared.admission.admit_user(&account.name)?);
            }
            if client.remote.state.get().is_none() {
                Connection::open(shared, &client.remote, &client.credential, &caller)?;
                if !matches!(client.credential, Credential::NotRequired) {
                    client.audit(AuditKind::SignIn, String::new());
                }
            }
            Ok(())
        });
        admitted.inspect_err(|error| client.audit_refusal(error))?;
        Ok(Rc::new(client))
    }

    pub(crate) fn caller(&self) -> Result<Caller, ServiceError> {
        self.shared.parts.access.caller(&self.credential, || self.shared.env().clock.unix())
    }

    pub(crate) fn view(&self) -> View {
        match self.listener {
            Some(listener) => View { api: listener.api(), keyspace: listener.keyspace() },
            None => View { api: *self.shared.api.read(), keyspace: 0 },
        }
    }

    /// Returns where this client gets the same view from the node whose gRPC port is at `grpc`.
    pub(crate) fn address_of(&self, grpc: &str) -> String {
        // No address is better than one that shows other keys.
        self.listener.map_or_else(|| grpc.to_owned(), |it| it.address(grpc).unwrap_or_default())
    }

    pub(crate) fn is_batch(&self) -> bool {
        self.uri.path().ends_with("/BatchCommands")
    }

    /// Continues the client's trace with `span`, if it has asked for that.
    pub(crate) fn continue_trace(&self, span: u64) -> Option<TraceParent> {
        let trace = self.trace.as_deref().filter(|_| self.traced_calls.get() < MAX_TRACED_CALLS)?;
        self.traced_calls.set(self.traced_calls.get() + 1);
        Some(TraceParent { span, ..*trace })
    }

    /// Returns whether a call of this client may also carry the requests of `other`. A user's limits
    /// count each request, so its requests never share one.
    pub(crate) fn can_act_for(&self, other: &Self) -> bool {
        // `begin` leaves a tenth of the timeout for the reply.
        let is_as_patient = match (self.timeout, other.timeout) {
            (Some(ours), Some(theirs)) => ours.abs_diff(theirs) <= theirs / 20,
            (ours, theirs) => ours == theirs,
        };
        is_as_patient
            && self.listener == other.listener
            && self.trace == other.trace
            && match (self.caller(), other.caller()) {
                (Ok(Caller::Trusted), Ok(Caller::Trusted)) => true,
                (Ok(Caller::User(ours)), Ok(Caller::User(theirs))) => {
                    Arc::ptr_eq(&ours, &theirs)
                        && !ours.is_limited()
                        && self.origin() == other.origin()
                }
                _ => false,
            }
    }

    /// Returns the credential and the address, as the audit log shows them.
    fn origin(&self) -> impl PartialEq {
        (self.credential.describe(), self.remote.address.map(|it| it.ip()))
    }

    pub(crate) fn check_admin(&self) -> Result<(), ServiceError> {
        self.caller()?
            .check(Need::Cluster(ClusterLevel::Admin))
            .inspect_err(|error| self.audit_refusal(error))
    }

    /// Counts a message of `bytes` towards the user's rate, and returns an empty share for its memory.
    pub(crate) fn charge(&self, bytes: usize) -> Arc<MemoryShare> {
        let memory = self.shared.parts.service.memory().share();
        if let Ok(Caller::User(account)) = self.caller() {
            account.charge_bytes(bytes as u64, self.shared.env().now());
            account.charge_memory(&memory);
        }
        memory
    }

    /// Decodes a message with user data, and returns an estimate of its memory. Its lists may take half
    /// of the node's budget, which leaves room for their contents, or a limited user's quarter.
    pub(crate) fn decode<M: prost::Message + Default>(
        &self,
        encoded: &[u8],
    ) -> Result<(M, u64), ServiceError> {
        let budget = self.shared.parts.config.limits.in_flight_bytes.bytes();
        let (limit, mut memory) = (budget / if self.usage.is_some() { 4 } else { 2 }, None);
        framing::decode_reserving(encoded, &mut |bytes| {
            if bytes > limit {
                let detail = format!(
                    "the message has too many fields: they take over {limit} bytes of memory \
                     (limits.in-flight-bytes); send fewer keys at a time"
                );
                return Err(ServiceError::new(Code::TooLarge, detail));
            }
            let grown = memory.get_or_insert_with(|| self.charge(0)).grow(bytes);
            grown.map_err(|full| ServiceError::new(Code::ServerBusy, full))
        })
    }

    pub(crate) fn outgoing(&self, data: Vec<u8>) -> bytes::Bytes {
        let (connection, memory) = (Connection::of(&self.remote), self.charge(data.len()));
        connection.expect("invariant: the client has been admitted").track(
            data,
            memory,
            self.usage.clone(),
        )
    }

    /// Limits the total of small responses, which always fit in the budget and can outlive their calls.
    pub(crate) fn check_memory(&self) -> Result<(), ServiceError> {
        if let Some(usage) = &self.usage {
            usage.check()?;
        }
        let (limits, memory) =
            (&self.shared.parts.config.limits, self.shared.parts.service.memory());
        let excess =
            memory.bytes_without_large_excess().saturating_sub(limits.in_flight_bytes.bytes());
        if excess / SMALL <= limits.in_flight_requests as u64 {
            return Ok(());
        }
        let detail = "requests and unread responses exceed limits.in-flight-bytes; try again later";
        Err(ServiceError::new(Code::ServerBusy, detail))
    }

    /// Admits one call, which keeps the memory of the `message` that it has arrived in.
    pub(crate) fn begin(
        self: &Rc<Self>,
        message: Option<Arc<MemoryShare>>,
    ) -> Result<Call, ServiceError> {
        self.try_begin(message).inspect_err(|_| {
            self.shared.env().observer.methods.refused.fetch_add(1, Relaxed);
        })
    }

    /// Like [`Self::begin`], for a shortcut whose requests get another chance if it is refused.
    pub(crate) fn try_begin(
        self: &Rc<Self>,
        message: Option<Arc<MemoryShare>>,
    ) -> Result<Call, ServiceError> {
        let (parts, now) = (&self.shared.parts, self.shared.env().now());
        let (caller, limits, memory) =
            (self.caller()?, &parts.config.limits, parts.service.memory().request());
        let received = self.received.take();
        if let Caller::User(account) = &caller {
            account
                .admit(now)
                .map_err(rate_limited)
                .inspect_err(|error| self.audit_refusal(error))?;
            account.charge_bytes(received as u64, now);
            account.charge_memory(&memory);
        }
        // One stream can start thousands of calls, so a quarter is left for the JSON API.
        let (quarter, user) =
            (limits.in_flight_requests / 4, self.usage.as_ref().map(|it| &it.calls));
        if parts.service.memory().requests() > (limits.in_flight_requests - quarter) as u64
            || user.is_some_and(|calls| Arc::strong_count(calls) > quarter.max(1))
        {
            return Err(ServiceError::new(
                Code::ServerBusy,
                "too many requests are in progress (limits.in-flight-requests)",
            ));
        }
        self.check_memory()?;
        // The reply should arrive before the client gives up.
        let timeout = self
            .timeout
            .map_or(limits.deadline_default, |it| (it - it / 10).min(limits.deadline_max));
        let options = CallOptions {
            deadline: now.after(timeout),
            consistency: Consistency::Leader,
            tags: TraceTags::NONE,
            memory,
            caller,
        };
        let view = self.view();
        Ok(Call { client: self.clone(), view, options, user_slot: user.cloned(), message })
    }

    pub(crate) fn audit_refusal(&self, error: &ServiceError) {
        if matches!(
            error.code,
            Code::Unauthenticated | Code::Forbidden | Code::PrefixForbidden | Code::RateLimited
        ) {
            self.audit(AuditKind::Refusal, error.to_string());
        }
    }

    fn audit(&self, kind: AuditKind, detail: String) {
        let env = self.shared.env();
        let Some(log) = &env.observer.audit else { return };
        log.record(AuditEvent {
            at_ms: env.clock.unix(),
            kind,
            user: if let Ok(Caller::User(account)) = self.caller() {
                Some(account.name.clone())
            } else {
                None
            },
            credential: self.credential.describe(),
            from: self.remote.address.map(|it| it.ip()),
            request: format!("gRPC {}", crate::audit::shown_path(self.uri.path())),
            detail,
            status: None,
            request_id: String::new(),
            skipped: 0,
        });
    }
}

pub(crate) struct Call {
    pub(crate) client: Rc<Client>,
    /// A call keeps its API version even if the cluster's changes.
    view: View,
    pub(crate) options: CallOptions,
    /// Counts the call towards the limit of its user.
    pub(crate) user_slot: Option<Arc<()>>,
    /// The memory of the message that the call has arrived in.
    pub(crate) message: Option<Arc<MemoryShare>>,
}

impl Call {
    pub(crate) fn shared(&self) -> &Shared {
        &self.client.shared
    }

    pub(crate) fn service(&self) -> &KvService {
        &self.shared().parts.service
    }

    pub(crate) fn view(&self) -> View {
        self.view
    }

    pub(crate) fn time_left(&self) -> Duration {
        self.options.deadline.since(self.shared().env().now())
    }

    /// Replaces the default deadline with `limits.deadline-max`.
    pub(crate) fn allow_longest_deadline(&mut self) {
        if self.client.timeout.is_none() {
            let shared = self.shared();
            self.options.deadline =
                shared.env().now().after(shared.parts.config.limits.deadline_max);
        }
    }

    /// Reserves memory for a response, which its client may be slow to read.
    pub(crate) fn reserve(&self, bytes: usize) -> Result<(), Status> {
        self.options.memory.grow(bytes as u64).map_err(busy)
    }

    /// Refuses a user who may not read any key.
    pub(crate) fn check_reader(&self) -> Result<(), ServiceError> {
        let allowed = self.options.caller.check(Need::AnyKey(Level::Read));
        allowed.inspect_err(|error| self.client.audit_refusal(error))
    }

    /// Checks that the client may change the cluster, and records the attempt.
    pub(crate) fn administer(&self) -> Result<(), ServiceError> {
        self.client.check_admin().map(|()| self.client.audit(AuditKind::Admin, String::new()))
    }

    /// Clients that do not know the cluster's id send 0. They match the text of this error.
    pub(crate) fn check_cluster(&self, id: u64) -> Result<(), String> {
        let ours = self.shared().parts.cluster.get();
        if id == 0 || id == ours {
            Ok(())
        } else {
            Err(format!("mismatch cluster id, need {ours} but got {id}"))
        }
    }

    /// Pauses before another attempt to wait for `what`, or fails if there is no time for one.
    pub(crate) async fn pause(&self, what: &str) -> Result<(), ServiceError> {
        const PAUSE: Duration = Duration::from_millis(20);
        if self.time_left() <= PAUSE {
            return Err(ServiceError::new(
                Code::DeadlineExceeded,
                format!("timed out waiting for {what}"),
            ));
        }
        self.shared().env().spawner.sleep(PAUSE).await;
        Ok(())
    }
}
