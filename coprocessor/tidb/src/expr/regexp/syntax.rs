//! Rewrites a pattern from Go's dialect, which TiDB uses, to Rust's.
//!
//! A query's result must not depend on where the pattern runs, and the dialects differ:
//!
//! | pattern | Go | Rust |
//! |---|---|---|
//! | `\d`, `\s`, `\w`, `\b` | ASCII | Unicode |
//! | `{"a`, `[[]`, `[\w-.]`, `\Q.\E`, `\101` | plain characters | errors |
//! | `[a&&b]`, `\<` | plain characters | operators |
//! | `a**`, `a{1001}`, `(?x)` | errors | accepted |
use super::failure;
use crate::error::{Error, Result};
use crate::session::Session;

const MAX_REPEAT: u32 = 1000;
/// A replacement can refer to this many groups. Further ones would only slow the search down.
const MAX_GROUPS: usize = 9;
/// The work of compiling a byte of a pattern, a class with many characters, and such a class if
/// case is ignored.
const BYTE_WORK: usize = 500;
const WIDE_CLASS_WORK: usize = 20_000;
const FOLDED_CLASS_WORK: usize = 1 << 20;

fn invalid(reason: &str, part: &str) -> Error {
    failure(&format!("error parsing regexp: {reason}: `{part:.64}`"))
}

/// Also charges for parsing the result.
pub(super) fn translate(pattern: &str, session: &mut Session) -> Result<String> {
    session.spend(BYTE_WORK * pattern.len())?;
    let mut translator = Translator { rest: pattern, ..Default::default() };
    translator.pattern()?;
    let class_work = if translator.may_ignore_case { FOLDED_CLASS_WORK } else { WIDE_CLASS_WORK };
    session.spend(class_work * translator.wide_classes)?;
    Ok(translator.output)
}

fn is_flag(letter: char) -> bool {
    "imsU".contains(letter)
}

/// Splits `text` after the characters that `accepts` holds for.
fn span(text: &str, accepts: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|it| !accepts(it)).unwrap_or(text.len()))
}

/// Reads `{m}`, `{m,}` or `{m,n}`. Returns whether the counts are valid, and the rest.
fn counts(text: &str) -> Option<(bool, &str)> {
    let count = |digits: &str| {
        let is_number = digits == "0" || digits.starts_with(|it| it != '0');
        is_number.then(|| digits.parse().unwrap_or(u32::MAX))
    };
    let (min, rest) = span(text.strip_prefix('{')?, |it| it.is_ascii_digit());
    let (max, rest) = span(rest.strip_prefix(',').unwrap_or(rest), |it| it.is_ascii_digit());
    let (min, max) = (count(min)?, count(if max.is_empty() { min } else { max })?);
    Some((min <= max && max <= MAX_REPEAT, rest.strip_prefix('}')?))
}

#[derive(Default)]
struct Translator<'a> {
    rest: &'a str,
    output: String,
    open_groups: usize,
    groups: usize,
    wide_classes: usize,
    may_ignore_case: bool,
}

impl<'a> Translator<'a> {
    fn take(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    fn take_character(&mut self) -> Option<char> {
        self.rest.chars().next().inspect(|it| self.rest = &self.rest[it.len_utf8()..])
    }

    fn take_while(&mut self, accepts: impl Fn(char) -> bool) -> &'a str {
        let taken;
        (taken, self.rest) = span(self.rest, accepts);
        taken
    }

    /// Returns what has been read since `start` was the rest.
    fn since(&self, start: &'a str) -> &'a str {
        &start[..start.len() - self.rest.len()]
    }

    fn write_literal(&mut self, character: char) {
        self.output.extend(character.escape_unicode());
    }

    fn pattern(&mut self) -> Result<()> {
        let (whole, mut has_operand) = (self.rest, false);
        // A repetition after `(?i)` applies to what came before, so flags wait for the next operand.
        let mut flags = String::new();
        while let Some(first) = self.rest.chars().next() {
            let start = self.rest;
            if self.take_repetition()? {
                if !has_operand {
                    return Err(invalid(
                        "missing argument to repetition operator",
                        self.since(start),
                    ));
                }
                if self.take_repetition()? {
                    return Err(invalid("invalid nested repetition operator", self.since(start)));
                }
                self.output += self.since(start);
                continue;
            }
            if let Some(changes) = self.take_flags(')') {
                flags += &changes;
                continue;
            }
            self.output += &std::mem::take(&mut flags);
            has_operand = !matches!(first, '(' | '|');
            match first {
                '(' => self.open_group()?,
                '[' => self.class()?,
                ')' if self.open_groups == 0 => return Err(invalid("unexpected )", whole)),
                ')' | '|' | '.' | '^' | '$' => {
                    self.open_groups -= usize::from(first == ')');
                    self.rest = &start[1..];
                    self.output.push(first);
                }
                _ => self.atom()?,
            }
        }
        if self.open_groups == 0 { Ok(()) } else { Err(invalid("missing closing )", whole)) }
    }

    fn take_repetition(&mut self) -> Result<bool> {
        let start = self.rest;
        let plain = start.strip_prefix(['*', '+', '?']).map(|rest| (true, rest));
        let Some((is_valid, rest)) = plain.or_else(|| counts(start)) else { return Ok(false) };
        self.rest = rest;
        if !is_valid {
            return Err(invalid("invalid repeat count", self.since(start)));
        }
        self.take("?");
        Ok(true)
    }

    /// Reads flags such as `(?i-s` up to `end`, and returns `(?i)(?-s)`. In Go, a flag may repeat.
    fn take_flags(&mut self, end: char) -> Option<String> {
        let (on, rest) = span(self.rest.strip_prefix("(?")?, is_flag);
        let negated = rest.strip_prefix('-').filter(|it| it.starts_with(is_flag));
        let (off, rest) = span(negated.unwrap_or(rest), is_flag);
        self.rest = rest.strip_prefix(end)?;
        self.may_ignore_case |= on.contains('i');
        let on = on.chars().map(|it| format!("(?{it})"));
        Some(on.chain(off.chars().map(|it| format!("(?-{it})"))).collect())
    }

    fn open_group(&mut self) -> Result<()> {
        let start = self.rest;
        if self.take("(?P<") || self.take("(?<") {
            let name = self.take_while(|it| it != '>');
            let is_word = name.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'_');
            if !self.take(">") || name.is_empty() || !is_word {
                return Err(invalid("invalid named capture", self.since(start)));
            }
        } else if let Some(flags) = self.take_flags(':') {
            self.open_groups += 1;
            self.output.extend(["(?:", &flags]);
            return Ok(());
        } else if self.take("(?") {
            self.take_while(|it| is_flag(it) || it == '-');
            self.take_character();
            return Err(invalid("invalid or unsupported Perl syntax", self.since(start)));
        } else {
            self.take("(");
        }
        self.open_groups += 1;
        self.groups += 1;
        self.output += if self.groups <= MAX_GROUPS { "(" } else { "(?:" };
        Ok(())
    }

    fn atom(&mut self) -> Result<()> {
        if let Some(assertion) = [r"\A", r"\z", r"\b", r"\B"].into_iter().find(|it| self.take(it)) {
            self.output.extend(["(?-u:", assertion, ")"]);
        } else if self.take(r"\Q") {
            let quoted;
            (quoted, self.rest) = self.rest.split_once(r"\E").unwrap_or((self.rest, ""));
            quoted.chars().for_each(|it| self.write_literal(it));
        } else if !self.escaped_class()? {
            self.literal()?;
        }
        Ok(())
    }

    /// Translates a class such as `\d` or `\p{Han}`, if one is next.
    fn escaped_class(&mut self) -> Result<bool> {
        let start = self.rest;
        let [b'\\', letter, ..] = start.as_bytes() else { return Ok(false) };
        let mut is_negated = letter.is_ascii_uppercase();
        let members = match letter.to_ascii_lowercase() {
            b'd' => "0-9",
            b's' => r"\t\n\f\r ",
            b'w' => "0-9A-Za-z_",
            b'p' => r"\p",
            _ => return Ok(false),
        };
        self.rest = &start[2..];
        let mut name = String::new();
        if members == r"\p" {
            let is_complete = if self.take("{") {
                is_negated ^= self.take("^");
                let word = self.take_while(|it| it.is_ascii_alphabetic() || "_- ".contains(it));
                name.extend(["{", word, "}"]);
                self.take("}")
            } else {
                name.extend(self.take_character().filter(char::is_ascii_alphabetic));
                !name.is_empty()
            };
            if !is_complete {
                return Err(invalid("invalid character class range", self.since(start)));
            }
        }
        self.wide_classes += usize::from(is_negated || !name.is_empty());
        self.output.extend([if is_negated { "[^" } else { "[" }, members, &name, "]"]);
        Ok(true)
    }

    /// Translates a class such as `[:alpha:]`, if one is next.
    fn posix_class(&mut self) -> Result<bool> {
        const NAMES: &str =
            "alnum alpha ascii blank cntrl digit graph lower print punct space upper word xdigit";
        let start = self.rest;
        let Some(inner) = start.strip_prefix("[:") else { return Ok(false) };
        let (name, rest) = span(inner.strip_prefix('^').unwrap_or(inner), |it| it != ':');
        let Some(rest) = rest.strip_prefix(":]") else { return Ok(false) };
        self.rest = rest;
        if !NAMES.split(' ').any(|it| it == name) {
            return Err(invalid("invalid character class range", self.since(start)));
        }
        self.wide_classes += usize::from(inner.starts_with('^'));
        self.output += self.since(start);
        Ok(true)
    }

    fn class(&mut self) -> Result<()> {
        let start = self.rest;
        self.take("[");
        self.take("^");
        self.output += self.since(start);
        // The first member may be `]`.
        while !self.rest.is_empty() {
            if !(self.posix_class()? || self.escaped_class()?) {
                self.range()?;
            }
            if self.take("]") {
                self.output.push(']');
                return Ok(());
            }
        }
        Err(invalid("missing closing ]", start))
    }

    fn range(&mut self) -> Result<()> {
        let start = self.rest;
        let low = self.literal()?;
        if self.rest != "-" && !self.rest.starts_with("-]") && self.take("-") {
            self.output.push('-');
            let width = u32::from(self.literal()?).checked_sub(low.into());
            let width =
                width.ok_or_else(|| invalid("invalid character class range", self.since(start)))?;
            self.wide_classes += usize::from(width > 0xff);
        }
        Ok(())
    }

    /// Translates one character, which may be escaped.
    fn literal(&mut self) -> Result<char> {
        let start = self.rest;
        if start == r"\" {
            return Err(invalid("trailing backslash at end of expression", ""));
        }
        let character = if self.take(r"\") { self.take_escaped() } else { self.take_character() };
        let character =
            character.ok_or_else(|| invalid("invalid escape sequence", self.since(start)))?;
        self.write_literal(character);
        Ok(character)
    }

    fn take_escaped(&mut self) -> Option<char> {
        let start = self.rest;
        let parse = |digits, radix| char::from_u32(u32::from_str_radix(digits, radix).ok()?);
        match self.take_character()? {
            first @ '0'..='7' => {
                let length = start.chars().take(3).take_while(|it| it.is_digit(8)).count();
                self.rest = &start[length..];
                // `\1` alone would refer back to a group, which neither dialect can do.
                parse(self.since(start), 8).filter(|_| first == '0' || length > 1)
            }
            'x' if self.take("{") => {
                let digits = self.take_while(|it| it.is_ascii_hexdigit());
                self.take_character().filter(|it| *it == '}').and(parse(digits, 16))
            }
            'x' => {
                let (high, low) = (self.take_character()?, self.take_character()?);
                char::from_u32(16 * high.to_digit(16)? + low.to_digit(16)?)
            }
            'a' => Some('\x07'),
            'f' => Some('\x0c'),
            'n' => Some('\n'),
            'r' => Some('\r'),
            't' => Some('\t'),
            'v' => Some('\x0b'),
            other => Some(other).filter(|it| it.is_ascii() && !it.is_ascii_alphanumeric()),
        }
    }
}
