//! Searches that are charged for the work they do.
//!
//! The `regex` crate cannot be interrupted, and finding all matches of `a*b|a` in `aaa…` takes it
//! quadratic time. So this module drives that crate's engines itself:
//!
//! 1. A lazy DFA reads forward to the end of a match, and reports how many bytes it has read.
//! 2. A second one reads back to the start.
//! 3. The PikeVM finds the groups inside a match. It also takes over if a text needs more DFA states
//!    than the cache holds. It may take the text times the pattern, so a dry run charges it first.
use super::failure;
use crate::error::Result;
use crate::session::Session;
use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::nfa::thompson::pikevm::PikeVM;
use regex_automata::nfa::thompson::{NFA, State, WhichCaptures};
use regex_automata::util::captures::Captures;
use regex_automata::{Anchored, Input, MatchKind, Span};
use std::error::Error;
use std::sync::{Mutex, PoisonError};

const MAX_NFA_BYTES: usize = 16 << 20;
const MIN_CACHE_BYTES: usize = 64 << 10;
const MAX_CACHE_BYTES: usize = 4 << 20;
/// The work of starting a search, of reading a byte, and of building a byte of an automaton.
const SEARCH_WORK: usize = 16;
const READ_WORK: usize = 2;
const BUILD_WORK: usize = 4;
/// The work of the PikeVM for each state that it is in at each byte.
const ACTIVE_STATE_WORK: usize = 4;

/// Uses the last line of the innermost error. The lines before it repeat the pattern.
fn invalid(error: &dyn Error) -> crate::Error {
    if let Some(source) = error.source() {
        return invalid(source);
    }
    let text = error.to_string();
    let reason = text.lines().last().unwrap_or_default().trim_start_matches("error: ");
    failure(&format!("error parsing regexp: {reason}"))
}

enum Scan {
    Found(usize),
    Absent,
    CacheFull,
}

/// A lazy DFA for one direction.
struct Scanner {
    dfa: DFA,
    cache: Mutex<Cache>,
}

impl Scanner {
    fn new(pattern: &str, is_reverse: bool, session: &mut Session) -> Result<Self> {
        let config = NFA::config()
            .nfa_size_limit(Some(MAX_NFA_BYTES))
            .reverse(is_reverse)
            .which_captures(if is_reverse { WhichCaptures::None } else { WhichCaptures::All });
        let nfa = NFA::compiler().configure(config).build(pattern).map_err(|it| invalid(&it))?;
        session.spend(BUILD_WORK * nfa.memory_usage())?;
        let config = DFA::config()
            .match_kind(if is_reverse { MatchKind::All } else { MatchKind::LeftmostFirst })
            .minimum_cache_clear_count(Some(0));
        let minimum = config.get_minimum_cache_capacity(&nfa).map_err(|it| invalid(&it))?;
        let room = (32 * nfa.memory_usage()).clamp(MIN_CACHE_BYTES, MAX_CACHE_BYTES);
        let config = config.cache_capacity(minimum + room);
        let dfa =
            DFA::builder().configure(config).build_from_nfa(nfa).map_err(|it| invalid(&it))?;
        Ok(Self { cache: dfa.create_cache().into(), dfa })
    }

    fn max_bytes(&self) -> usize {
        self.dfa.get_nfa().memory_usage() + self.dfa.get_config().get_cache_capacity()
    }

    fn scan(&self, input: &Input<'_>, session: &mut Session) -> Result<Scan> {
        let cache = &mut *self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        let work = |it: &Cache| READ_WORK * it.search_total_len() + BUILD_WORK * it.memory_usage();
        // Earlier rows may have filled the cache, so a text gets a second try with an empty one.
        for _ in 0..2 {
            let before = work(cache);
            let outcome = if self.dfa.get_nfa().is_reverse() {
                self.dfa.try_search_rev(cache, input)
            } else {
                self.dfa.try_search_fwd(cache, input)
            };
            session.spend(SEARCH_WORK + work(cache).saturating_sub(before))?;
            match outcome {
                Ok(found) => return Ok(found.map_or(Scan::Absent, |it| Scan::Found(it.offset()))),
                Err(_) => cache.reset(&self.dfa),
            }
        }
        Ok(Scan::CacheFull)
    }
}

/// Visits every state that the PikeVM can reach at each byte. Most patterns reach very few.
fn charge_active_states(nfa: &NFA, input: &Input<'_>, session: &mut Session) -> Result<()> {
    let is_anchored = input.get_anchored().is_anchored();
    let mut active = vec![if is_anchored { nfa.start_anchored() } else { nfa.start_unanchored() }];
    let (mut following, mut visited_at) = (Vec::new(), vec![usize::MAX; nfa.states().len()]);
    for (at, &byte) in input.haystack()[input.get_span()].iter().enumerate() {
        while let Some(id) = active.pop() {
            session.spend(ACTIVE_STATE_WORK)?;
            if std::mem::replace(&mut visited_at[id], at) == at {
                continue;
            }
            match nfa.state(id) {
                State::ByteRange { trans } => {
                    following.extend(trans.matches_byte(byte).then_some(trans.next))
                }
                State::Sparse(ranges) => following.extend(ranges.matches_byte(byte)),
                State::Dense(table) => following.extend(table.matches_byte(byte)),
                State::Look { next, .. } | State::Capture { next, .. } => active.push(*next),
                State::Union { alternates } => active.extend(alternates),
                State::BinaryUnion { alt1, alt2 } => active.extend([alt1, alt2]),
                State::Fail | State::Match { .. } => {}
            }
        }
        std::mem::swap(&mut active, &mut following);
    }
    Ok(())
}

pub(super) struct Regex {
    forward: Scanner,
    reverse: Option<Scanner>,
    machine: PikeVM,
}

impl Regex {
    /// Also returns the most memory that it will hold. Only `is_match` does not need starts.
    pub(super) fn new(
        pattern: &str,
        needs_starts: bool,
        session: &mut Session,
    ) -> Result<(Self, usize)> {
        let forward = Scanner::new(pattern, false, session)?;
        let reverse = needs_starts.then(|| Scanner::new(pattern, true, session)).transpose()?;
        let machine =
            PikeVM::new_from_nfa(forward.dfa.get_nfa().clone()).map_err(|it| invalid(&it))?;
        let bytes = forward.max_bytes() + reverse.as_ref().map_or(0, Scanner::max_bytes);
        Ok((Self { forward, reverse, machine }, bytes))
    }

    fn simulate(&self, input: &Input<'_>, session: &mut Session) -> Result<Captures> {
        let nfa = self.machine.get_nfa();
        let cache_bytes = 2 * size_of::<usize>() * (nfa.group_info().slot_len() + 1);
        session.spend(cache_bytes * nfa.states().len())?;
        charge_active_states(nfa, input, session)?;
        let mut captures = self.machine.create_captures();
        self.machine.search(&mut self.machine.create_cache(), input, &mut captures);
        Ok(captures)
    }

    pub(super) fn is_match(&self, text: &str, session: &mut Session) -> Result<bool> {
        let input = Input::new(text).earliest(true);
        Ok(match self.forward.scan(&input, session)? {
            Scan::Found(_) => true,
            Scan::Absent => false,
            Scan::CacheFull => self.simulate(&input, session)?.is_match(),
        })
    }

    fn find(&self, text: &str, from: usize, session: &mut Session) -> Result<Option<Span>> {
        let mut input = Input::new(text).range(from..);
        match (self.forward.scan(&input, session)?, &self.reverse) {
            (Scan::Absent, _) => return Ok(None),
            (Scan::Found(end), Some(reverse)) => {
                input.set_end(end);
                let from_end = input.clone().anchored(Anchored::Yes);
                if let Scan::Found(start) = reverse.scan(&from_end, session)? {
                    return Ok(Some(Span { start, end }));
                }
            }
            _ => {}
        }
        Ok(self.simulate(&input, session)?.get_group(0))
    }

    /// Returns the next match. An empty one does not count if it touches `previous`.
    pub(super) fn after(
        &self,
        text: &str,
        previous: Span,
        session: &mut Session,
    ) -> Result<Option<Span>> {
        match self.find(text, previous.end, session)? {
            Some(found) if found.end == previous.end => match text[found.end..].chars().next() {
                Some(skipped) => self.find(text, found.end + skipped.len_utf8(), session),
                None => Ok(None),
            },
            found => Ok(found),
        }
    }

    /// Any `occurrence` up to 1 means the first match.
    pub(super) fn nth(
        &self,
        text: &str,
        occurrence: i64,
        session: &mut Session,
    ) -> Result<Option<Span>> {
        let mut found = self.find(text, 0, session)?;
        for _ in 1..occurrence {
            let Some(previous) = found else { break };
            found = self.after(text, previous, session)?;
        }
        Ok(found)
    }

    /// Returns a match and its groups. A group that took no part in the match is empty.
    pub(super) fn groups(
        &self,
        text: &str,
        found: Span,
        session: &mut Session,
    ) -> Result<Vec<Span>> {
        let input = Input::new(text).span(found).anchored(Anchored::Yes);
        Ok(self.simulate(&input, session)?.iter().map(|it| it.unwrap_or((0..0).into())).collect())
    }
}
