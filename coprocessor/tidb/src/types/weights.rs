//! Tables that give each character a list of 16-bit weights. `data/weights.py` describes the files.
use std::cmp::Ordering;

/// Declares a table that is parsed on first use.
macro_rules! weights {
    ($name:literal) => {
        std::sync::LazyLock::new(|| {
            let table = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/data/", $name, ".txt"));
            Weights::parse(table)
        })
    };
}
pub(super) use weights;

/// Consecutive code points with similar weights.
struct Run {
    start: u32,
    /// All weights but the last.
    leading: Box<[u16]>,
    /// The last weight of each code point, or of the first only. Empty if they are ignored.
    last: Box<[u16]>,
    /// Whether the last weight rises by one with each code point.
    rises: bool,
}

impl Run {
    fn parse(line: &str) -> Self {
        let number = |it| u32::from_str_radix(it, 16).expect("invariant: a table is hexadecimal");
        let mut words = line.trim_end_matches(" +").split(' ');
        let start = number(words.next().unwrap_or_default());
        let last = words.next_back().unwrap_or_default().split_terminator(',');
        Self {
            start,
            leading: words.map(|it| number(it) as u16).collect(),
            last: last.map(|it| number(it) as u16).collect(),
            rises: line.ends_with('+'),
        }
    }
}

pub(super) struct Weights {
    runs: Vec<Run>,
    /// The position of the run of each code point up to U+FFFF, which saves the search.
    positions: Vec<u16>,
    /// An ASCII character has one weight, or none if it is ignored.
    ascii: [Option<u16>; 128],
}

impl Weights {
    pub(super) fn parse(table: &str) -> Self {
        let runs = Vec::from_iter(table.lines().map(Run::parse));
        let mut positions = Vec::new();
        for (next, position) in runs[1..].iter().zip(0..=u16::MAX) {
            positions.resize(next.start.min(1 << 16) as usize, position);
        }
        let mut weights = Self { runs, positions, ascii: [None; 128] };
        weights.ascii = std::array::from_fn(|it| weights.of((it as u8).into()).next());
        weights
    }

    pub(super) fn of(&self, character: char) -> impl Iterator<Item = u16> {
        let point = u32::from(character);
        let run = &self.runs[match self.positions.get(point as usize) {
            Some(position) => usize::from(*position),
            None => self.runs.partition_point(|run| run.start <= point) - 1,
        }];
        let offset = point - run.start;
        let last = match &*run.last {
            [first] if run.rises => Some(first + offset as u16),
            [only] => Some(*only),
            listed => listed.get(offset as usize).copied(),
        };
        run.leading.iter().copied().chain(last)
    }

    #[inline]
    pub(super) fn are_equal(&self, a: char, b: char) -> bool {
        match (self.ascii.get(a as usize), self.ascii.get(b as usize)) {
            (Some(a), Some(b)) => a == b,
            _ => self.of(a).eq(self.of(b)),
        }
    }

    /// Ignores everything from the first byte that is not UTF-8.
    pub(super) fn of_text(&self, text: &[u8]) -> impl Iterator<Item = u16> {
        let (ascii, rest) = text.split_at(encoding_rs::Encoding::ascii_valid_up_to(text));
        let rest = rest.utf8_chunks().next().map_or("", |chunk| chunk.valid());
        let ascii = ascii.iter().filter_map(|it| self.ascii[usize::from(*it)]);
        ascii.chain(rest.chars().flat_map(|it| self.of(it)))
    }

    pub(super) fn compare(&self, mut a: &[u8], mut b: &[u8]) -> Ordering {
        let plain = |text: &[u8]| *self.ascii.get(usize::from(*text.first()?))?;
        while let (Some(left), Some(right)) = (plain(a), plain(b)) {
            if left != right {
                return left.cmp(&right);
            }
            (a, b) = (&a[1..], &b[1..]);
        }
        self.of_text(a).cmp(self.of_text(b))
    }
}
