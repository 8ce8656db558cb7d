//! How strings compare. `data/weights.py` describes the tables of weights.
use crate::error::{Error, Result};
use std::cmp::Ordering;
use std::sync::LazyLock;

static GENERAL_CI: LazyLock<Weights> =
    LazyLock::new(|| Weights::parse(include_str!("../../data/utf8mb4_general_ci.txt")));
static UNICODE_9: LazyLock<Weights> =
    LazyLock::new(|| Weights::parse(include_str!("../../data/utf8mb4_0900_ai_ci.txt")));

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Collation {
    Binary,
    /// `utf8mb4_0900_bin`. Like `Binary`, but `LIKE` sees characters.
    Characters,
    /// `utf8mb4_bin`, which ignores trailing spaces.
    Padded,
    /// `utf8mb4_general_ci`, which also ignores case and most accents.
    General,
    /// `utf8mb4_0900_ai_ci`, which ignores case and accents, but not trailing spaces.
    Unicode9,
}

/// Consecutive code points with similar weights.
struct Run {
    start: u32,
    weights: Box<[u16]>,
    /// Whether the last weight rises by one with each code point.
    rises: bool,
}

struct Weights {
    runs: Vec<Run>,
    /// The position of the run of each ASCII character, which saves the search.
    ascii: Vec<usize>,
}

impl Weights {
    fn parse(table: &str) -> Self {
        let run = |line: &str| {
            let mut numbers = line.split(' ').filter_map(|it| u32::from_str_radix(it, 16).ok());
            let start = numbers.next().expect("invariant: a line starts with a code point");
            Run {
                start,
                weights: numbers.map(|it| it as u16).collect(),
                rises: line.ends_with('+'),
            }
        };
        let mut weights = Self { runs: table.lines().map(run).collect(), ascii: Vec::new() };
        weights.ascii = (0..128).map(|point| weights.search(point)).collect();
        weights
    }

    fn search(&self, point: u32) -> usize {
        self.runs.partition_point(|run| run.start <= point) - 1
    }

    fn of(&self, point: u32) -> impl Iterator<Item = u16> {
        let position = self.ascii.get(point as usize).copied();
        let run = &self.runs[position.unwrap_or_else(|| self.search(point))];
        let rise = if run.rises { (point - run.start) as u16 } else { 0 };
        let numbered = run.weights.iter().zip(1..);
        numbered
            .map(move |(weight, i)| if i == run.weights.len() { weight + rise } else { *weight })
    }

    /// Ignores everything from the first byte that is not UTF-8.
    fn of_text(&self, text: &[u8]) -> impl Iterator<Item = u16> {
        let valid = text.utf8_chunks().next().map_or("", |chunk| chunk.valid());
        valid.chars().flat_map(|it| self.of(it.into()))
    }
}

impl Collation {
    pub(crate) fn with_id(id: i32) -> Result<Self> {
        let name = match id {
            -63 | 63 | 47 => return Ok(Self::Binary),
            0.. | -309 => return Ok(Self::Characters),
            -46 | -47 | -65 | -83 => return Ok(Self::Padded),
            -33 | -45 => return Ok(Self::General),
            -255 => return Ok(Self::Unicode9),
            -192 | -224 => "utf8mb4_unicode_ci",
            -28 => "gbk_chinese_ci",
            -87 => "gbk_bin",
            -248 => "gb18030_chinese_ci",
            -249 => "gb18030_bin",
            _ => &id.unsigned_abs().to_string(),
        };
        Err(Error::unsupported(format!("the collation {name}")))
    }

    fn weights(self) -> Option<&'static Weights> {
        match self {
            Self::General => Some(&GENERAL_CI),
            Self::Unicode9 => Some(&UNICODE_9),
            Self::Binary | Self::Characters | Self::Padded => None,
        }
    }

    pub(crate) fn work_per_byte(self) -> usize {
        if self.weights().is_some() { 8 } else { 1 }
    }

    fn trim(self, text: &[u8]) -> &[u8] {
        let is_padded = matches!(self, Self::Padded | Self::General);
        &text[..text.len() - text.iter().rev().take_while(|it| is_padded && **it == b' ').count()]
    }

    pub(crate) fn compare(self, a: &[u8], b: &[u8]) -> Ordering {
        let (a, b) = (self.trim(a), self.trim(b));
        self.weights().map_or_else(|| a.cmp(b), |it| it.of_text(a).cmp(it.of_text(b)))
    }

    /// Appends bytes that sort as `text` does. TiDB stores the same in its indexes.
    pub(crate) fn append_key(self, text: &[u8], key: &mut Vec<u8>) {
        match self.weights() {
            Some(weights) => {
                key.extend(weights.of_text(self.trim(text)).flat_map(u16::to_be_bytes))
            }
            None => key.extend(self.trim(text)),
        }
    }

    pub(crate) fn is_same_character(self, a: u32, b: u32) -> bool {
        a == b || self.weights().is_some_and(|it| it.of(a).eq(it.of(b)))
    }
}
