//! Bodies that describe users, roles, tokens and audit events.
use super::bytes::{BytesIn, BytesOut, Enc};
use super::reply::user_part;
use super::strict::not_one_of;
use super::txn::when::WallTime;
use crate::convert::Convert;
use crate::error::Problem;
use serde::{Deserialize, Serialize};
use troupe_types::access::{ClusterLevel, Digest, Grant, Level, Limits, Role, Token, User};
use troupe_types::key::{COORDINATOR_KEYSPACE, RAW_PREFIX, keyspace_of, raw_key, txn_key};
use troupe_types::{Key, NodeId};
use utoipa::ToSchema;

/// What a user, or all holders of a role together, may use on each node. An omitted field means no limit.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Quota {
    #[schema(minimum = 1, maximum = 1_000_000_000_000_u64)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requests_per_second: Option<u64>,
    /// Counts requests and responses together.
    #[schema(minimum = 1, maximum = 1_000_000_000_000_u64)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_per_second: Option<u64>,
    #[schema(minimum = 1, maximum = 1_000_000_000_000_u64)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connections: Option<u64>,
}

impl From<Quota> for Limits {
    fn from(Quota { requests_per_second, bytes_per_second, connections }: Quota) -> Self {
        Self { requests_per_second, bytes_per_second, connections }
    }
}

impl From<Limits> for Quota {
    fn from(Limits { requests_per_second, bytes_per_second, connections }: Limits) -> Self {
        Self { requests_per_second, bytes_per_second, connections }
    }
}

/// In the order of [`Level`], and of [`ClusterLevel`].
const LEVELS: [(&str, Level); 3] =
    [("read", Level::Read), ("write", Level::Write), ("admin", Level::Admin)];
const CLUSTER_LEVELS: [(&str, ClusterLevel); 3] = [
    ("none", ClusterLevel::None),
    ("monitor", ClusterLevel::Monitor),
    ("admin", ClusterLevel::Admin),
];

fn choose<T: Copy>(field: &'static str, text: &str, known: [(&str, T); 3]) -> Result<T, Problem> {
    let found = known.iter().find(|(name, _)| *name == text).map(|(_, value)| *value);
    found.ok_or_else(|| not_one_of(field, text, &known.map(|(name, _)| name)))
}

/// Permission for all keys with a prefix.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct GrantIn {
    #[schema(pattern = "^(kv|raw)$")]
    pub space: String,
    /// The id of a keyspace of TiKV's clients. Default: 0, as in requests for keys.
    #[serde(default)]
    #[schema(maximum = 16777213)]
    pub keyspace: u32,
    /// Empty for the whole space.
    pub prefix: BytesIn,
    /// `read`, `write` or `admin`. Each includes those before it.
    #[schema(pattern = "^(read|write|admin)$")]
    pub allow: String,
}

/// A role. It replaces any earlier one with its name.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RoleBody {
    /// `monitor` shows figures that contain no keys, and `admin` allows everything. Default: `none`.
    #[schema(pattern = "^(none|monitor|admin)$")]
    pub cluster: Option<String>,
    /// At most 64.
    #[serde(default)]
    pub grants: Vec<GrantIn>,
    #[serde(default)]
    pub limits: Quota,
}

impl RoleBody {
    /// Converts each prefix to a stored key.
    ///
    /// # Errors
    /// `BAD_PARAMETER`, `BAD_ENCODING`, `TOO_LARGE`.
    pub fn read<Call, Via>(self, call: Call) -> Result<Role, Problem>
    where
        Result<Role, Problem>: Convert<(Self, Call), Via>,
    {
        Convert::convert((self, call))
    }

    /// Like [`RoleBody::read`], with the function that checks the size of a prefix.
    pub fn read_with(
        self,
        check_size: impl Fn(&Key) -> Result<(), Problem>,
    ) -> Result<Role, Problem> {
        let grant = |GrantIn { space, keyspace, prefix, allow }| {
            let prefix = prefix.key()?;
            check_size(&prefix)?;
            let stored = match space.as_str() {
                "kv" => txn_key,
                "raw" => raw_key,
                _ => return Err(not_one_of("space", &space, &["kv", "raw"])),
            };
            if keyspace >= COORDINATOR_KEYSPACE {
                return Err(Problem::new(
                    troupe_types::Code::BadParameter,
                    format!("`keyspace` must be below {COORDINATOR_KEYSPACE}"),
                ));
            }
            Ok(Grant { prefix: stored(keyspace, &prefix), level: choose("allow", &allow, LEVELS)? })
        };
        let cluster = choose("cluster", self.cluster.as_deref().unwrap_or("none"), CLUSTER_LEVELS)?;
        let grants = self.grants.into_iter().map(grant).collect::<Result<_, Problem>>()?;
        Ok(Role { cluster, grants, limits: self.limits.into() })
    }
}

/// Permission for all keys with a prefix.
#[derive(Debug, Serialize, ToSchema)]
pub struct GrantOut {
    pub space: &'static str,
    /// Omitted if it is 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keyspace: Option<u32>,
    pub prefix: BytesOut,
    pub allow: &'static str,
}

/// A named set of permissions, with limits that its holders share.
#[derive(Debug, Serialize, ToSchema)]
pub struct RoleOut {
    pub name: String,
    pub cluster: &'static str,
    pub grants: Vec<GrantOut>,
    pub limits: Quota,
}

impl RoleOut {
    /// Shows each prefix as the client wrote it.
    #[must_use]
    pub fn new(name: &str, role: &Role) -> Self {
        let grant = |Grant { prefix, level }: &Grant| GrantOut {
            space: if prefix.first() == Some(&RAW_PREFIX) { "raw" } else { "kv" },
            keyspace: keyspace_of(prefix).filter(|id| *id > 0),
            prefix: BytesOut::key(user_part(prefix), Enc::Auto),
            allow: LEVELS[*level as usize].0,
        };
        let cluster = CLUSTER_LEVELS[role.cluster as usize].0;
        Self {
            name: name.to_owned(),
            cluster,
            grants: role.grants.iter().map(grant).collect(),
            limits: role.limits.into(),
        }
    }
}

/// All roles, by name.
#[derive(Debug, Serialize, ToSchema)]
pub struct RolesOut {
    pub items: Vec<RoleOut>,
}

/// A user. It replaces the roles and limits of any earlier one with its name.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UserBody {
    /// At most 16.
    #[serde(default)]
    pub roles: Vec<String>,
    #[serde(default)]
    pub limits: Quota,
}

/// Whom a token or a client certificate stands for.
#[derive(Debug, Serialize, ToSchema)]
pub struct UserOut {
    pub name: String,
    pub roles: Vec<String>,
    pub limits: Quota,
}

impl From<(&String, &User)> for UserOut {
    fn from((name, user): (&String, &User)) -> Self {
        Self {
            name: name.clone(),
            roles: user.roles.iter().cloned().collect(),
            limits: user.limits.into(),
        }
    }
}

/// All users, by name.
#[derive(Debug, Serialize, ToSchema)]
pub struct UsersOut {
    pub items: Vec<UserOut>,
}

/// A token to create.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TokenBody {
    pub user: String,
    /// By default, the token never expires.
    #[schema(value_type = Option<super::formats::Duration>)]
    pub ttl: Option<String>,
}

/// What is known about a token.
#[derive(Debug, Serialize, ToSchema)]
pub struct TokenOut {
    /// Identifies the token, but cannot be used in its place.
    pub id: String,
    pub user: String,
    #[schema(value_type = String, format = DateTime)]
    pub created_at: WallTime,
    #[schema(value_type = Option<String>, format = DateTime)]
    pub expires_at: Option<WallTime>,
}

impl From<(&Digest, &Token)> for TokenOut {
    fn from((digest, token): (&Digest, &Token)) -> Self {
        let (created_at, expires_at) = (WallTime(token.created_at), token.expires_at.map(WallTime));
        Self { id: digest.id().to_owned(), user: token.user.clone(), created_at, expires_at }
    }
}

/// The tokens that have not expired.
#[derive(Debug, Serialize, ToSchema)]
pub struct TokensOut {
    pub items: Vec<TokenOut>,
}

/// A change that has been stored.
#[derive(Serialize, ToSchema)]
pub struct AccessChanged {
    /// Nodes that have not confirmed it. Each applies it as soon as it reaches the Placement Driver.
    pub pending_nodes: Vec<u64>,
}

/// The only response that contains the token itself.
#[derive(Serialize, ToSchema)]
pub struct NewToken {
    /// The secret. It is not stored, and cannot be shown again.
    pub token: String,
    pub id: String,
    #[schema(value_type = Option<String>, format = DateTime)]
    pub expires_at: Option<WallTime>,
    /// Nodes that may not accept it yet.
    pub pending_nodes: Vec<u64>,
}

/// The sender of the request.
#[derive(Debug, Serialize, ToSchema)]
pub struct WhoamiOut {
    /// Null for a node, and for a client without a token on a node without TLS. Both may do everything.
    pub user: Option<String>,
    /// The kind of credential, and its id.
    pub credential: String,
    pub roles: Vec<RoleOut>,
    pub limits: Quota,
}

/// Who did what.
#[derive(Debug, Serialize, ToSchema)]
pub struct AuditEventOut {
    #[schema(value_type = String, format = DateTime)]
    pub at: WallTime,
    /// The node that received the request.
    pub node: u64,
    pub user: Option<String>,
    /// The kind of credential, and its id.
    pub credential: String,
    /// The client's IP address.
    pub from: Option<String>,
    /// The method and path, without any key.
    pub request: String,
    pub detail: String,
    /// The response's status. Null for a sign-in, or if the client left before the outcome was known.
    pub status: Option<u16>,
    pub request_id: String,
    /// Number of events of this kind that the node dropped before this one.
    pub skipped: u64,
}

impl AuditEventOut {
    /// Describes an event of `node`.
    #[must_use]
    pub fn new<Event, Via>(node: NodeId, event: Event) -> Self
    where
        Self: Convert<(NodeId, Event), Via>,
    {
        Self::convert((node, event))
    }
}

/// Audit events, newest first.
#[derive(Debug, Serialize, ToSchema)]
pub struct AuditOut {
    pub items: Vec<AuditEventOut>,
    /// Nodes that did not respond.
    pub silent: Vec<u64>,
}
