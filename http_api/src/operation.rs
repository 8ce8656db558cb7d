//! Operation descriptors. Each is the single source for an operation's routing, parameter
//! validation, metrics and OpenAPI documentation.
use actix_web::http::Method;
use actix_web::{HttpRequest, Route};
use std::sync::Arc;
use troupe_types::Code;
use troupe_types::access::{ClusterLevel, Level, Need};
use troupe_types::key::COORDINATOR_KEYSPACE;
use utoipa::ToSchema;
use utoipa::openapi::{Ref, RefOr, Schema};

/// An operation's HTTP method. GET also matches HEAD.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    Get,
    Put,
    Post,
    Delete,
    Patch,
}

impl Verb {
    /// Returns the upper-case method name.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Get => "GET",
            Self::Put => "PUT",
            Self::Post => "POST",
            Self::Delete => "DELETE",
            Self::Patch => "PATCH",
        }
    }

    pub(crate) fn answers(self, method: &Method) -> bool {
        method.as_str() == self.as_str() || (self == Self::Get && *method == Method::HEAD)
    }
}

/// Where a parameter appears in the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    Path,
    Query,
    Header,
}

/// The type of a parameter's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParamType {
    Text,
    /// Text that matches a regular expression.
    Like(&'static str),
    /// A duration, e.g. `250ms`.
    Duration,
    /// A timestamp, an RFC 3339 time, or an age.
    Time,
    /// A non-negative integer.
    Number,
    /// An integer in this inclusive range.
    Range(u64, u64),
    /// A boolean flag.
    Switch,
    /// One of these names.
    Choice(&'static [&'static str]),
}

/// A parameter of an operation.
#[derive(Clone, Copy, Debug)]
pub struct Param {
    pub name: &'static str,
    pub place: Place,
    pub holds: ParamType,
    /// Description, including any default.
    pub about: &'static str,
}

/// Declares a query parameter.
#[must_use]
pub const fn query(name: &'static str, holds: ParamType, about: &'static str) -> Param {
    Param { name, place: Place::Query, holds, about }
}

/// Declares a path parameter.
#[must_use]
pub const fn path(name: &'static str, holds: ParamType, about: &'static str) -> Param {
    Param { name, place: Place::Path, holds, about }
}

/// Declares a request header.
#[must_use]
pub const fn header(name: &'static str, about: &'static str) -> Param {
    Param { name, place: Place::Header, holds: ParamType::Text, about }
}

/// Registers the schemas that a type needs and returns a reference to the type's own.
pub type SchemaOf = fn(&mut Vec<(String, RefOr<Schema>)>) -> RefOr<Schema>;

/// Implements [`SchemaOf`] for `T`.
pub fn schema<T: ToSchema>(all: &mut Vec<(String, RefOr<Schema>)>) -> RefOr<Schema> {
    T::schemas(all);
    all.push((T::name().into_owned(), T::schema()));
    RefOr::Ref(Ref::from_schema_name(T::name()))
}

/// Declares a request header whose value matches a regular expression.
#[must_use]
pub const fn header_like(name: &'static str, pattern: &'static str, about: &'static str) -> Param {
    Param { name, place: Place::Header, holds: ParamType::Like(pattern), about }
}

/// The kind of request body that an operation expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BodyKind {
    /// The body is not read.
    None,
    Json,
    /// JSON of at most 64 KiB, because it may take a hundred times that in memory.
    SmallJson,
    /// The bytes of a value, unencoded.
    Value,
    /// A stream of lines, read by the handler itself.
    Lines,
}

/// The format of a request or response body.
#[derive(Clone, Copy)]
pub enum Content {
    Nothing,
    Json(SchemaOf),
    /// A JSON document without a schema.
    Document,
    /// One JSON document per line.
    Lines(SchemaOf),
    Bytes,
    /// Text of this media type.
    Text(&'static str),
    /// One of these, selected by `Accept` or by a parameter.
    OneOf(&'static [Content]),
}

/// A documented non-error response.
#[derive(Clone, Copy)]
pub struct Reply {
    pub status: u16,
    /// When this response is returned.
    pub about: &'static str,
    pub content: Content,
}

impl Reply {
    /// Declares a response whose body is a `T` in JSON.
    #[must_use]
    pub const fn json<T: ToSchema>(status: u16, about: &'static str) -> Self {
        Self { status, about, content: Content::Json(schema::<T>) }
    }
}

/// Who may send an operation. The service layer then checks the keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// Even without credentials.
    Anyone,
    Users,
    /// Users who may administer some keys.
    KeyAdmins,
    /// Only for responses that contain no keys.
    Monitors,
    Admins,
}

impl Audience {
    /// Returns the permission that a user needs, if any.
    #[must_use]
    pub const fn need(self) -> Option<Need<'static>> {
        match self {
            Self::Anyone | Self::Users => None,
            Self::KeyAdmins => Some(Need::AnyKey(Level::Admin)),
            Self::Monitors => Some(Need::Cluster(ClusterLevel::Monitor)),
            Self::Admins => Some(Need::Cluster(ClusterLevel::Admin)),
        }
    }
}

/// The highest id of a keyspace for users.
pub const MAX_KEYSPACE: u64 = COORDINATOR_KEYSPACE as u64 - 1;
pub const KEYSPACE: Param = query(
    "keyspace",
    ParamType::Range(0, MAX_KEYSPACE),
    "Id of a keyspace of TiKV's clients. Default: 0, which they call `DEFAULT`.",
);

/// The header that makes a retried write take effect only once.
pub const IDEMPOTENCY_KEY: &str = "idempotency-key";
/// Name of the operation that commits an interactive transaction.
pub const TXNS_COMMIT: &str = "txns_commit";
/// Name of the operation that runs steps in an interactive transaction.
pub const TXNS_OPS: &str = "txns_ops";

/// One operation of the API.
#[derive(Clone, Copy)]
pub struct Operation {
    pub verb: Verb,
    /// An actix route pattern.
    pub path: &'static str,
    /// Unique name, used as the metrics label and the OpenAPI operation id.
    pub name: &'static str,
    /// Group in the documentation.
    pub tag: &'static str,
    /// What it does, in a few words.
    pub summary: &'static str,
    /// The description shown in the documentation.
    pub about: &'static str,
    /// Parameters other than `timeout`, `trace` and (with `data`) `keyspace` and `consistency`.
    pub params: &'static [Param],
    pub body: BodyKind,
    /// Schema of the request body.
    pub takes: Content,
    /// Non-error responses.
    pub replies: &'static [Reply],
    /// Error codes, in addition to those common to all operations.
    pub errors: &'static [Code],
    /// An example command.
    pub curl: &'static str,
    /// Whether it changes anything.
    pub writes: bool,
    /// Whether it reads or writes user data.
    pub data: bool,
    pub audience: Audience,
    /// Builds the route to its handler.
    pub route: fn() -> Route,
}

impl Operation {
    /// Returns whether this is a write that cannot honour `Idempotency-Key`, and so must reject it.
    #[must_use]
    pub fn rejects_idempotency_key(&self) -> bool {
        let takes = |param: &Param| param.name.eq_ignore_ascii_case(IDEMPOTENCY_KEY);
        self.writes && !self.params.iter().any(takes)
    }

    /// Returns the parameter that selects a keyspace, if this is an operation on data that has it. Leases,
    /// interactive transactions and indexes exist only in keyspace 0.
    #[must_use]
    pub fn keyspace_param(&self) -> Option<Param> {
        let is_below = |base| {
            self.path.strip_prefix(base).is_some_and(|it| it.is_empty() || it.starts_with('/'))
        };
        let names_keys =
            ["/v1/kv", "/v1/raw", "/v1/txn", "/v1/query", "/v1/locks", "/v1/watch", "/v1/diff"]
                .into_iter()
                .any(is_below);
        (self.data && names_keys).then_some(KEYSPACE)
    }
}

/// May add middleware to the route of an operation. It is called while a server starts.
pub type Wrap = fn(&Operation, Route) -> Route;

/// Defaults for an operation: a GET with no parameters or body, for administrators only.
pub const READ: Operation = Operation {
    verb: Verb::Get,
    path: "",
    name: "",
    tag: "",
    summary: "",
    about: "",
    params: &[],
    body: BodyKind::None,
    takes: Content::Nothing,
    replies: &[],
    errors: &[],
    curl: "",
    writes: false,
    data: false,
    audience: Audience::Admins,
    route: Route::new,
};

/// Converts a route to an OpenAPI path by removing the pattern from its tail segment.
#[must_use]
pub fn shown_path(path: &str) -> String {
    path.replace(":.*}", "}")
}

/// Finds the operation for a method and a route pattern.
pub(crate) fn find(
    table: &[&'static Operation],
    path: &str,
    method: &Method,
) -> Option<&'static Operation> {
    table.iter().copied().find(|operation| operation.path == path && operation.verb.answers(method))
}

/// An operation and its index.
#[derive(Clone, Copy)]
pub struct IndexedOp {
    /// Position in [`crate::routes::all`].
    pub index: usize,
    pub operation: &'static Operation,
}

/// The operations that share a path.
#[derive(Clone)]
pub struct ResourceOps(Arc<[IndexedOp]>);

impl ResourceOps {
    /// Groups `operations`, which must share a path.
    #[must_use]
    pub fn new(operations: Vec<IndexedOp>) -> Self {
        Self(operations.into())
    }

    /// Returns the operations of the resource that `request` was routed to.
    #[must_use]
    pub fn of(request: &HttpRequest) -> &Self {
        request.app_data().expect("invariant: a handler runs only after routing")
    }

    /// Returns the route pattern that the operations share.
    #[must_use]
    pub fn path(&self) -> &'static str {
        self.0[0].operation.path
    }

    /// Returns every operation on this path.
    #[must_use]
    pub fn all(&self) -> &[IndexedOp] {
        &self.0
    }

    /// Returns the operation that handles `method`.
    #[must_use]
    pub fn find(&self, method: &Method) -> Option<IndexedOp> {
        self.0.iter().copied().find(|route| route.operation.verb.answers(method))
    }

    /// Returns the value of the `Allow` header.
    #[must_use]
    pub fn allow(&self) -> String {
        let mut methods: Vec<&str> = self.0.iter().map(|p| p.operation.verb.as_str()).collect();
        if methods.contains(&"GET") {
            methods.push("HEAD");
        }
        methods.push("OPTIONS");
        methods.join(", ")
    }
}
