//! Regular expressions whose cost is bounded.
//!
//! The `regex` crate falls back on an engine that takes time proportional to the text times the
//! pattern, and cannot be interrupted. This uses only its lazy DFA, and gives up instead.
use super::Fuel;
use crate::error::Fault;
use regex_automata::Input;
use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::nfa::thompson::{self, WhichCaptures};
use regex_automata::util::syntax;
use std::cell::RefCell;
use std::error::Error;
use std::rc::Rc;

/// Maximum size of a compiled pattern.
const MAX_PATTERN_BYTES: usize = 256 << 10;
/// Maximum size of the DFA states of one pattern.
const CACHE_BYTES: usize = 1 << 20;
/// The fuel that it costs to fill the cache.
const REFILL_FUEL: u64 = 8 << 20;
/// Limits for the patterns of a plan, which every task compiles.
const MAX_PATTERNS: usize = 16;
const MAX_TEXT_BYTES: usize = 1024;
const MAX_FOLDED_CLASSES: usize = 8;

/// The patterns of a plan.
#[derive(Default)]
pub(crate) struct Patterns {
    all: Vec<Rc<Pattern>>,
    text_bytes: usize,
    folded_classes: usize,
}

impl Patterns {
    pub(super) fn add(&mut self, text: &str) -> Result<Rc<Pattern>, String> {
        self.text_bytes += text.len();
        self.folded_classes += folded_classes(text);
        if self.all.len() == MAX_PATTERNS || self.text_bytes > MAX_TEXT_BYTES {
            return Err(format!(
                "a query may have at most {MAX_PATTERNS} regular expressions, of {MAX_TEXT_BYTES} bytes in total"
            ));
        }
        if self.folded_classes > MAX_FOLDED_CLASSES {
            return Err(format!(
                "patterns with `(?i)` may have at most {MAX_FOLDED_CLASSES} character classes; use `lowerAscii` instead"
            ));
        }
        let pattern = Rc::new(Pattern::new(text)?);
        self.all.push(pattern.clone());
        Ok(pattern)
    }

    /// Empties the caches, so that the fuel for the next row does not depend on earlier ones.
    pub(crate) fn reset(&self) {
        self.all.iter().for_each(|pattern| pattern.cache.borrow_mut().reset(&pattern.dfa));
    }
}

pub(crate) struct Pattern {
    dfa: DFA,
    cache: RefCell<Cache>,
}

impl Pattern {
    fn new(pattern: &str) -> Result<Self, String> {
        let nfa = thompson::Config::new()
            .nfa_size_limit(Some(MAX_PATTERN_BYTES))
            .which_captures(WhichCaptures::None)
            .utf8(false);
        let dfa = DFA::builder()
            .configure(DFA::config().cache_capacity(CACHE_BYTES).minimum_cache_clear_count(Some(0)))
            .syntax(syntax::Config::new().utf8(false).nest_limit(32))
            .thompson(nfa)
            .build(&with_ascii_classes(pattern))
            .map_err(|error| format!("invalid regular expression: {}", cause(&error)))?;
        Ok(Self { cache: RefCell::new(dfa.create_cache()), dfa })
    }

    pub(super) fn is_match(&self, text: &[u8], fuel: &Fuel) -> Result<bool, Fault> {
        let (cache, input) = (&mut self.cache.borrow_mut(), Input::new(text).earliest(true));
        // Earlier rows may have filled the cache, so a text gets a second try with an empty one.
        for _ in 0..2 {
            if let Ok(found) = self.dfa.try_search_fwd(cache, &input) {
                return Ok(found.is_some());
            }
            cache.reset(&self.dfa);
            fuel.burn(REFILL_FUEL)?;
        }
        Err(Fault::OutOfFuel)
    }
}

/// Returns an upper bound on the number of case-insensitive classes. Compiling a large one takes milliseconds.
fn folded_classes(pattern: &str) -> usize {
    let sets_flag = |after: &str| {
        let rest = after.trim_start_matches(|c: char| c.is_ascii_alphabetic() || c == '-');
        rest.starts_with([':', ')']) && after[..after.len() - rest.len()].contains('i')
    };
    let classes = ["[", r"\p", r"\P", r"\D", r"\S", r"\W", "&&", "--", "~~"]
        .map(|start| pattern.matches(start).count());
    if pattern.split('?').skip(1).any(sets_flag) { classes.iter().sum() } else { 0 }
}

/// Limits Perl's classes to ASCII, as in RE2, which CEL specifies. A DFA cannot find Unicode word
/// boundaries, and `\w{20}` would be too large.
fn with_ascii_classes(pattern: &str) -> String {
    const ASCII: [(&str, &str); 8] = [
        (r"\b", r"(?-u:\b)"),
        (r"\B", r"(?-u:\B)"),
        (r"\d", "[[:digit:]]"),
        (r"\D", "[[:^digit:]]"),
        (r"\s", "[[:space:]]"),
        (r"\S", "[[:^space:]]"),
        (r"\w", "[[:word:]]"),
        (r"\W", "[[:^word:]]"),
    ];
    let replace =
        |part: &str| ASCII.iter().fold(part.to_owned(), |part, (from, to)| part.replace(from, to));
    pattern.split(r"\\").map(replace).collect::<Vec<_>>().join(r"\\")
}

/// Returns the last line of the innermost error. The lines before it repeat the pattern.
fn cause(error: &dyn Error) -> String {
    if let Some(source) = error.source() {
        return cause(source);
    }
    let text = error.to_string();
    text.lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned()
}
