//! CPU and heap profiles as text. The binary takes the samples, because it owns the process.
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The number of functions that the summary lists.
const TOP: usize = 30;
/// Stacks beyond this total size are counted together.
const MAX_BYTES: usize = 16 << 20;

/// Samples the process for the given time, and blocks meanwhile.
pub type Profiler = fn(ProfileKind, Duration) -> Result<Profile, ProfileError>;

/// What a profile counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProfileKind {
    /// Milliseconds of CPU time.
    Cpu,
    /// Bytes allocated and not freed.
    Heap,
}

/// Why there is no profile.
#[derive(Debug)]
pub enum ProfileError {
    /// Another one is being taken.
    Busy,
    Failed(String),
}

/// Amounts by stack.
#[derive(Debug, Default)]
pub struct Profile {
    /// Functions are separated by `;`, outermost first.
    stacks: BTreeMap<String, u64>,
    bytes: usize,
}

impl Profile {
    /// Adds `amount` to a stack of `functions`, innermost first.
    pub fn add(&mut self, functions: impl IntoIterator<Item = String>, amount: u64) {
        let mut functions: Vec<String> =
            functions.into_iter().map(|it| it.replace(';', ",")).collect();
        functions.reverse();
        let mut stack = functions.join(";");
        if !self.stacks.contains_key(&stack) {
            self.bytes += stack.len();
            if stack.is_empty() || self.bytes > MAX_BYTES {
                "(other)".clone_into(&mut stack);
            }
        }
        *self.stacks.entry(stack).or_default() += amount;
    }

    /// Returns one line per stack, as flame graph tools expect.
    pub(crate) fn folded(&self) -> String {
        self.stacks.iter().map(|(stack, amount)| format!("{stack} {amount}\n")).collect()
    }

    /// Lists the functions with the largest amounts.
    pub(crate) fn summary(&self, kind: ProfileKind, seconds: u64) -> String {
        let mut functions: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
        for (stack, amount) in &self.stacks {
            functions.entry(stack.rsplit(';').next().unwrap_or_default()).or_default().0 += amount;
            for function in stack.split(';').collect::<BTreeSet<_>>() {
                functions.entry(function).or_default().1 += amount;
            }
        }
        let total: u64 = self.stacks.values().sum();
        let mut text = match kind {
            ProfileKind::Cpu => format!("{total} ms of CPU time in {seconds} s\n"),
            ProfileKind::Heap => {
                format!("{} KiB allocated in {seconds} s and not freed\n", total >> 10)
            }
        };
        let mut functions: Vec<_> =
            functions.into_iter().filter(|(_, (own, _))| *own > 0).collect();
        functions.sort_by_key(|(_, amounts)| Reverse(*amounts));
        text += "\n OWN %  TOTAL %  FUNCTION\n";
        let percent = |amount: u64| amount as f64 * 100.0 / total as f64;
        for (name, (own, all)) in functions.into_iter().take(TOP) {
            text += &format!("{:>6.1}  {:>7.1}  {name}\n", percent(own), percent(all));
        }
        text
    }
}
