//! Arguments of `troupe auth` and `troupe join-token`.
use clap::{Args, Subcommand};
use troupe_config::ByteSize;
use troupe_types::access::AuditKind;

/// Manage users, roles and tokens.
#[derive(Debug, Subcommand)]
pub enum AuthCommand {
    /// Show who you are, and what you may do
    Whoami,
    /// Manage roles, which are sets of permissions
    #[command(subcommand)]
    Role(RoleCommand),
    /// Manage users
    #[command(subcommand)]
    User(UserCommand),
    /// Manage the tokens with which users sign in
    #[command(subcommand)]
    Token(TokenCommand),
    /// List recent changes, sign-ins or refusals, from up to 32 nodes
    Audit {
        /// Kind of event
        #[arg(long, default_value = "admin", value_parser = AuditKind::NAMES.to_vec())]
        kind: String,
        /// Maximum number of events
        #[arg(long)]
        limit: Option<u64>,
        /// Start at the node with this id
        #[arg(long, value_name = "ID")]
        first_node: Option<u64>,
    },
}

/// Manage roles.
#[derive(Debug, Subcommand)]
pub enum RoleCommand {
    /// List roles
    List,
    /// Create a role, or replace all of its permissions and limits
    Set {
        /// Name of the role
        name: String,
        /// Allow reading the keys with a prefix, e.g. kv:shop/, raw:, or kv@1: for keyspace 1 (no wildcards); may be repeated
        #[arg(long, value_name = "SPACE:PREFIX")]
        read: Vec<String>,
        /// Allow reading and writing the keys with a prefix; may be repeated
        #[arg(long, value_name = "SPACE:PREFIX")]
        write: Vec<String>,
        /// Like --write, and also allow managing locks and keep-together rules; may be repeated
        #[arg(long, value_name = "SPACE:PREFIX")]
        admin: Vec<String>,
        /// Grant cluster-wide access: monitor reads metrics, admin may do everything
        #[arg(long, value_name = "LEVEL", value_parser = ["monitor", "admin"])]
        cluster: Option<String>,
        /// Limits that all holders of the role share.
        #[command(flatten)]
        limits: LimitArgs,
    },
    /// Delete a role that no user has
    Delete {
        /// Name of the role
        name: String,
    },
}

/// Manage users.
#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// List users
    List,
    /// Create a user, or replace all of its roles and limits
    Set {
        /// Name of the user
        name: String,
        /// Give the user this role; may be repeated
        #[arg(long)]
        role: Vec<String>,
        /// The user's own limits.
        #[command(flatten)]
        limits: LimitArgs,
    },
    /// Delete a user and its tokens
    Delete {
        /// Name of the user
        name: String,
    },
}

/// Limits on each node.
#[derive(Debug, Args)]
pub struct LimitArgs {
    /// Limit the requests to each node
    #[arg(long, value_name = "COUNT")]
    pub requests_per_second: Option<u64>,
    /// Limit the bytes to and from each node, e.g. 10MiB
    #[arg(long, value_name = "SIZE")]
    pub bytes_per_second: Option<ByteSize>,
    /// Limit the open connections to each node
    #[arg(long, value_name = "COUNT")]
    pub connections: Option<u64>,
}

/// Manage tokens.
#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// List the ids of all tokens
    List,
    /// Create a token and print it; it cannot be shown again
    Create {
        /// Name of the user
        user: String,
        /// Time to live, e.g. 8h; by default, the token never expires
        #[arg(long)]
        ttl: Option<String>,
    },
    /// Revoke a token
    Revoke {
        /// Id of the token, from `troupe auth token list`
        id: String,
    },
}

/// Create a token that admits one node.
#[derive(Debug, Args)]
pub struct JoinTokenArgs {
    /// Time to live, at most 7d
    #[arg(long, default_value = "1h")]
    pub ttl: String,
    /// Revoke all join tokens instead
    #[arg(long, conflicts_with = "ttl")]
    pub revoke_all: bool,
}
