//! The panic hook and the thread-local context it relies on.
use super::abort_process;
use std::cell::Cell;
use std::marker::PhantomData;
use std::panic::PanicHookInfo;
use troupe_types::RegionId;

thread_local! {
    static REGION: Cell<Option<RegionId>> = const { Cell::new(None) };
    static STORAGE_CALLS: Cell<u32> = const { Cell::new(0) };
}

/// Path fragments of source files in which a panic may leave shared storage inconsistent.
const STORAGE_PATHS: [&str; 5] = [
    "/raft-engine-",
    "/rocksdb-",
    "/librocksdb-sys-",
    "storage/src/engine",
    "storage/src/raft_log",
];

/// Panic messages are truncated to this length when logged.
const MAX_MESSAGE_CHARS: usize = 400;

/// A guard that associates the current thread with a Region, so that panic reports can name it.
pub struct RegionScope {
    outer: Option<RegionId>,
    not_send: PhantomData<*const ()>,
}

impl RegionScope {
    /// Associates the current thread with `region` until the guard is dropped.
    #[must_use]
    pub fn enter(region: RegionId) -> Self {
        Self { outer: REGION.replace(Some(region)), not_send: PhantomData }
    }

    /// Returns the Region that the current thread is working on, if any.
    #[must_use]
    pub fn current() -> Option<RegionId> {
        REGION.get()
    }
}

impl Drop for RegionScope {
    fn drop(&mut self) {
        REGION.set(self.outer);
    }
}

/// A guard that marks the current thread as inside shared storage, where any panic is fatal.
pub struct StorageCall {
    not_send: PhantomData<*const ()>,
}

impl StorageCall {
    /// Marks the current thread until the guard is dropped.
    #[must_use]
    pub fn enter() -> Self {
        STORAGE_CALLS.set(STORAGE_CALLS.get() + 1);
        Self { not_send: PhantomData }
    }

    /// Returns whether the current thread is inside shared storage.
    #[must_use]
    pub fn is_active() -> bool {
        STORAGE_CALLS.get() > 0
    }
}

impl Drop for StorageCall {
    fn drop(&mut self) {
        STORAGE_CALLS.set(STORAGE_CALLS.get() - 1);
    }
}

/// A panic payload that aborts the process: `std::panic::panic_any(StoreFatal(reason))`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreFatal(pub String);

/// Installs the panic hook; call this first in `main`. A panic that may leave shared storage
/// inconsistent aborts the process before unwinding. Any other panic is logged, passed to `extra`
/// and allowed to unwind.
pub fn install_panic_hook(extra: fn(&PanicHookInfo<'_>)) {
    std::panic::set_hook(Box::new(move |info| {
        let report = describe(info);
        if is_fatal(info) {
            abort_process(&report);
        }
        tracing::error!("{report}");
        extra(info);
    }));
}

fn is_fatal(info: &PanicHookInfo<'_>) -> bool {
    StorageCall::is_active()
        || info.payload().is::<StoreFatal>()
        || info.location().is_some_and(|location| is_storage_path(location.file()))
}

pub(super) fn is_storage_path(file: &str) -> bool {
    STORAGE_PATHS.iter().any(|part| file.contains(part))
}

/// Describes a panic in one line, with user data redacted.
fn describe(info: &PanicHookInfo<'_>) -> String {
    let thread = std::thread::current();
    let location = info.location().map_or_else(|| "?".to_owned(), ToString::to_string);
    let region = RegionScope::current()
        .map_or_else(|| "no region".to_owned(), |region| format!("region {region}"));
    let message = match info.payload().downcast_ref::<StoreFatal>() {
        Some(StoreFatal(reason)) => reason.as_str(),
        None => payload_text(info).unwrap_or("non-string panic payload"),
    };
    let thread = thread.name().unwrap_or("unnamed").to_owned();
    format!("panic at {location} in thread {thread}, {region}: {}", redact(message))
}

fn payload_text<'a>(info: &'a PanicHookInfo<'_>) -> Option<&'a str> {
    let payload = info.payload();
    let literal = payload.downcast_ref::<&'static str>().copied();
    literal.or_else(|| payload.downcast_ref::<String>().map(String::as_str))
}

/// Removes potential user data from `text`: quoted strings and byte lists, the only forms in which
/// keys and values are printed.
#[must_use]
pub fn redact(text: &str) -> String {
    let mut kept = String::with_capacity(text.len().min(MAX_MESSAGE_CHARS));
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        if kept.chars().count() >= MAX_MESSAGE_CHARS {
            kept.push('…');
            break;
        }
        match c {
            '"' => {
                skip_quoted(&mut chars);
                kept.push_str("\"…\"");
            }
            '[' => {
                skip_list(&mut chars);
                kept.push_str("[…]");
            }
            '\n' | '\r' => kept.push(' '),
            other => kept.push(other),
        }
    }
    kept
}

fn skip_quoted(chars: &mut std::str::Chars<'_>) {
    while let Some(c) = chars.next() {
        match c {
            '\\' => drop(chars.next()),
            '"' => return,
            _ => {}
        }
    }
}

fn skip_list(chars: &mut std::str::Chars<'_>) {
    let mut depth = 1;
    while let Some(c) = chars.next() {
        match c {
            '"' => skip_quoted(chars),
            '[' => depth += 1,
            ']' => depth -= 1,
            _ => {}
        }
        if depth == 0 {
            return;
        }
    }
}
