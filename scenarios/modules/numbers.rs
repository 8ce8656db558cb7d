//! An example module with a filter, a map and an aggregate. See `docs/using/modules.md`. Build it with:
//!
//! ```text
//! rustc --edition 2024 --target wasm32-unknown-unknown --crate-type cdylib -O -C lto -C strip=symbols numbers.rs
//! ```
use std::sync::Mutex;

/// Holds the input of a call, and then its output.
static BUFFER: Mutex<Vec<u8>> = Mutex::new(Vec::new());

/// Returns the address to which the node writes the next input.
#[unsafe(no_mangle)]
pub extern "C" fn alloc(length: usize) -> *mut u8 {
    let mut buffer = BUFFER.lock().expect("modules have one thread");
    buffer.resize(length, 0);
    buffer.as_mut_ptr()
}

/// Applies `function` to the input. The output is null unless the input is an array of unsigned
/// integers. For other types, use a JSON library such as `serde_json`.
fn respond<T: ToString>(function: impl FnOnce(&[u64]) -> Option<T>) -> u64 {
    let mut buffer = BUFFER.lock().expect("modules have one thread");
    let result = parse(&buffer).and_then(|numbers| function(&numbers));
    *buffer = result.map_or("null".to_owned(), |it| it.to_string()).into_bytes();
    (buffer.as_ptr() as u64) << 32 | buffer.len() as u64
}

fn parse(input: &[u8]) -> Option<Vec<u64>> {
    let items = str::from_utf8(input).ok()?.strip_prefix('[')?.strip_suffix(']')?;
    items.split_terminator(',').map(|item| item.parse().ok()).collect()
}

/// A filter: `wasm.numbers.is_prime(json.n)`.
#[unsafe(no_mangle)]
pub extern "C" fn is_prime(_input: *const u8, _length: usize) -> u64 {
    respond(|arguments| arguments.first().map(|&n| n > 1 && (2..=n.isqrt()).all(|d| n % d != 0)))
}

/// A map: `wasm.numbers.hex(json.n)`.
#[unsafe(no_mangle)]
pub extern "C" fn hex(_input: *const u8, _length: usize) -> u64 {
    respond(|arguments| arguments.first().map(|n| format!("\"{n:x}\"")))
}

/// The aggregate `wasm.numbers.gcd`. Its state is the greatest common divisor so far, or null
/// once it has seen anything but an unsigned integer.
#[unsafe(no_mangle)]
pub extern "C" fn gcd_fold(_input: *const u8, _length: usize) -> u64 {
    respond(|values| Some(values.iter().copied().fold(0, gcd)))
}

#[unsafe(no_mangle)]
pub extern "C" fn gcd_merge(_input: *const u8, _length: usize) -> u64 {
    respond(|states| states.iter().copied().reduce(gcd))
}

#[unsafe(no_mangle)]
pub extern "C" fn gcd_finish(_input: *const u8, _length: usize) -> u64 {
    respond(|state| state.first().copied().filter(|&divisor| divisor != 0))
}

fn gcd(a: u64, b: u64) -> u64 {
    if b == 0 { a } else { gcd(b, a % b) }
}
