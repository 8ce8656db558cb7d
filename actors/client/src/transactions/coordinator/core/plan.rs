//! Plans a commit: its mutations, primary and protocol.
use troupe_types::pd::indexes::is_entry;
use troupe_types::txn::Mutation;
use troupe_types::txn::session::CommitProtocol;
use troupe_types::{Key, Timestamp};

/// Maximum number of keys in an async commit, whose primary lock lists all the other keys.
pub const ASYNC_KEYS: usize = 256;
/// Maximum total key size in an async commit.
pub const ASYNC_KEY_BYTES: usize = 4 << 10;
/// Minimum time that a lock lives without a heartbeat.
pub const MIN_LOCK_TTL_MS: u64 = 3_000;
/// Maximum time that a lock lives without a heartbeat.
pub const MAX_LOCK_TTL_MS: u64 = 20_000;
/// Maximum size of one prewrite, well below the limit for a Raft entry.
const BATCH_BYTES: usize = 1 << 20;
/// Maximum number of keys per command.
pub const BATCH_KEYS: usize = 1024;

/// The mutations of a commit and their primary.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The key that decides the outcome.
    pub primary: Key,
    /// In key order.
    pub mutations: Vec<Mutation>,
    /// Total size of keys and values.
    pub bytes: usize,
}

/// The fast commit protocols that a transaction may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Protocol {
    /// Applies only if all mutations fit in one command.
    pub one_phase: bool,
    pub asynchronous: bool,
}

impl Protocol {
    /// Plain two-phase commit.
    pub const TWO_PHASE: Self = Self { one_phase: false, asynchronous: false };
}

impl Plan {
    /// Plans the commit of `mutations`, which must be in key order and must each leave a lock.
    /// Chooses a primary unless one is given. Returns `None` if there is nothing to commit.
    #[must_use]
    pub fn new(mutations: Vec<Mutation>, primary: Option<Key>) -> Option<Self> {
        let cheapest = mutations
            .iter()
            .filter(|m| m.op.is_change())
            .min_by_key(|m| (is_entry(&m.key), primary_cost(&m.key)));
        let chosen = cheapest.or(mutations.first())?;
        let primary = primary.unwrap_or_else(|| chosen.key.clone());
        assert!(
            mutations.iter().any(|mutation| mutation.key == primary),
            "the primary must be one of the locked keys"
        );
        let bytes = mutations.iter().map(|m| m.key.len() + m.op.value_bytes()).sum();
        Some(Self { primary, mutations, bytes })
    }

    /// Returns the keys that the prewrite locks.
    #[must_use]
    pub fn locked_keys(&self) -> Vec<Key> {
        self.mutations.iter().map(|mutation| mutation.key.clone()).collect()
    }

    /// Returns all locked keys except the primary.
    #[must_use]
    pub fn secondaries(&self) -> Vec<Key> {
        let mut keys = self.locked_keys();
        keys.retain(|key| *key != self.primary);
        keys
    }

    /// Returns the protocols available if the mutations need `batches` commands.
    #[must_use]
    pub fn protocol(&self, wanted: CommitProtocol, batches: usize) -> Protocol {
        let key_bytes: usize = self.mutations.iter().map(|mutation| mutation.key.len()).sum();
        let asynchronous = self.mutations.len() <= ASYNC_KEYS && key_bytes <= ASYNC_KEY_BYTES;
        match wanted {
            CommitProtocol::Auto => Protocol { one_phase: batches == 1, asynchronous },
            CommitProtocol::Async => Protocol { one_phase: false, asynchronous },
            CommitProtocol::TwoPhase => Protocol::TWO_PHASE,
        }
    }

    /// Returns the lock TTL, counted from the prewrite: six seconds times the square root of the
    /// size in MiB, clamped.
    #[must_use]
    pub fn ttl_ms(&self) -> u64 {
        ttl_ms(self.bytes)
    }
}

/// Returns the bytes that `key` would add to each lock as the primary, beyond what any key of an
/// ordinary length adds.
#[must_use]
pub fn primary_cost(key: &Key) -> usize {
    const ORDINARY_KEY_BYTES: usize = 128;
    key.len().saturating_sub(ORDINARY_KEY_BYTES)
}

/// See [`Plan::ttl_ms`].
#[must_use]
pub fn ttl_ms(bytes: usize) -> u64 {
    const MS_FOR_ONE_MIB: u128 = 6_000;
    let square = MS_FOR_ONE_MIB * MS_FOR_ONE_MIB * bytes as u128 / (1 << 20);
    u64::try_from(square.isqrt()).unwrap_or(u64::MAX).clamp(MIN_LOCK_TTL_MS, MAX_LOCK_TTL_MS)
}

/// Splits one Region's mutations into batches of bounded size.
#[must_use]
pub fn split_batches(mutations: Vec<Mutation>, primary: &Key) -> Vec<Vec<Mutation>> {
    let mut batches: Vec<Vec<Mutation>> = Vec::new();
    let mut bytes = 0;
    for mutation in mutations {
        let size = mutation.key.len() + mutation.op.value_bytes() + primary_cost(primary);
        match batches.last_mut() {
            Some(batch) if bytes + size <= BATCH_BYTES && batch.len() < BATCH_KEYS => {
                batch.push(mutation);
                bytes += size;
            }
            Some(_) | None => {
                batches.push(vec![mutation]);
                bytes = size;
            }
        }
    }
    batches
}

/// If there are several batches, moves the primary out of any batch with index entries. Entries are
/// locked last, but until the primary is locked, heartbeats have no effect and readers must wait.
pub fn separate_primary(batches: &mut Vec<Vec<Mutation>>, primary: &Key) {
    if batches.len() == 1 || is_entry(primary) {
        return;
    }
    let mut with_entries =
        batches.iter_mut().filter(|batch| batch.iter().any(|it| is_entry(&it.key)));
    let found = with_entries.find_map(|batch| batch.extract_if(.., |it| it.key == *primary).next());
    batches.extend(found.map(|primary| vec![primary]));
}

/// Returns how many milliseconds the transaction that started at `start_ts` waits for the locks of the
/// one that started at `holder_start_ts`.
///
/// Two transactions that hold each other's keys would both time out. If the younger one holds locks,
/// it therefore yields early so that the older one can proceed.
#[must_use]
pub fn wait_limit_ms(
    start_ts: Timestamp,
    holder_start_ts: Timestamp,
    wanted_ms: u64,
    holds_locks: bool,
) -> u64 {
    const YOUNGER_WAITS_MS: u64 = 60;
    if holds_locks && start_ts > holder_start_ts {
        wanted_ms.min(YOUNGER_WAITS_MS)
    } else {
        wanted_ms
    }
}
