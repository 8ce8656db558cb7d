//! MySQL's `DECIMAL`. MySQL stores up to nine words of nine digits, and no word spans the point.
//! That decides where results are cut off, and what the encodings look like.
use super::digits::Digits::{self, Small};
use std::cmp::Ordering;
use std::fmt;

const WORD_DIGITS: usize = 9;
const MAX_WORDS: usize = 9;
const MAX_DIGITS: usize = MAX_WORDS * WORD_DIGITS;
/// Maximum number of digits after the point that a column can declare.
pub(crate) const MAX_SCALE: usize = 30;
/// The bytes that 0 to 9 digits take in the stored form.
const GROUP_BYTES: [usize; 10] = [0, 1, 1, 2, 2, 3, 3, 4, 4, 4];

#[derive(Clone, Debug, Default)]
pub(crate) struct Decimal {
    /// The number without its point.
    digits: Digits,
    scale: u8,
    /// The scale that TiDB shows. A quotient has more digits than that.
    shown: u8,
}

/// What a result has lost to fit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Loss {
    Nothing,
    Fraction,
    Overflow,
}

fn words(digits: usize) -> usize {
    digits.div_ceil(WORD_DIGITS)
}

/// Returns the number of digits in each group of the stored form.
fn groups(whole: usize, scale: usize) -> impl DoubleEndedIterator<Item = usize> {
    let full = std::iter::repeat_n(WORD_DIGITS, whole / WORD_DIGITS + scale / WORD_DIGITS);
    [whole % WORD_DIGITS].into_iter().chain(full).chain([scale % WORD_DIGITS]).filter(|it| *it > 0)
}

fn group_bytes(digits: usize) -> usize {
    digits / WORD_DIGITS * 4 + GROUP_BYTES[digits % WORD_DIGITS]
}

fn word_of(digits: &[u8]) -> u32 {
    digits.iter().fold(0, |word, digit| word * 10 + u32::from(digit - b'0'))
}

fn split_digits(text: &[u8]) -> (&[u8], &[u8]) {
    text.split_at(text.iter().take_while(|it| it.is_ascii_digit()).count())
}

fn split_sign(text: &[u8]) -> (bool, &[u8]) {
    match text {
        [sign @ (b'-' | b'+'), rest @ ..] => (*sign == b'-', rest),
        _ => (false, text),
    }
}

impl From<i128> for Decimal {
    fn from(number: i128) -> Self {
        Self { digits: Small(number), scale: 0, shown: 0 }
    }
}

impl Decimal {
    /// Returns `digits` with the point before the last `scale` of them.
    pub(crate) fn new(digits: i128, scale: usize) -> Self {
        Self::of(Small(digits), scale)
    }

    fn of(digits: Digits, scale: usize) -> Self {
        Self { digits, scale: scale as u8, shown: scale as u8 }
    }

    /// Returns the number of the largest magnitude for `DECIMAL(precision, scale)`.
    pub(crate) fn limit(is_negative: bool, precision: usize, scale: usize) -> Self {
        Self::of(Digits::ten_to(precision).plus(&Small(-1)).negated_if(is_negative), scale)
    }

    #[inline]
    fn fit(digits: Digits, scale: usize, shown: u8) -> (Self, Loss) {
        let number = Self { digits, scale: scale as u8, shown };
        if matches!(number.digits, Small(_)) && scale <= MAX_DIGITS {
            return (number, Loss::Nothing);
        }
        Self::fit_long(number)
    }

    #[cold]
    fn fit_long(mut number: Self) -> (Self, Loss) {
        let Some(spare_words) = MAX_WORDS.checked_sub(words(number.whole_digits())) else {
            return (Self::limit(number.is_negative(), MAX_DIGITS, 0), Loss::Overflow);
        };
        if words(number.scale()) <= spare_words {
            return (number, Loss::Nothing);
        }
        number.cut(spare_words * WORD_DIGITS);
        (number, Loss::Fraction)
    }

    fn cut(&mut self, scale: usize) {
        if let Some(excess) = self.scale().checked_sub(scale) {
            self.digits = self.digits.quotient(&Digits::ten_to(excess));
            self.scale = scale as u8;
        }
    }

    /// Reads the number at the start of `text`. Other text after it counts as a lost fraction.
    pub(crate) fn parse(text: &[u8]) -> Option<(Self, Loss)> {
        let (is_negative, text) = split_sign(text.trim_ascii());
        let (whole, rest) = split_digits(text);
        let (fraction, rest) = rest.strip_prefix(b".").map_or((&[][..], rest), split_digits);
        if whole.is_empty() && fraction.is_empty() {
            return None;
        }
        let (exponent, has_garbage) = match rest {
            [b'e' | b'E', rest @ ..] => (parse_exponent(rest), false),
            _ => (0, !rest.is_empty()),
        };
        let all = [whole, fraction].concat();
        let mut digits = &all[all.iter().take_while(|it| **it == b'0').count()..];
        let mut scale = fraction.len() as i64 - exponent;
        if exponent != 0 {
            let zeros = digits.iter().rev().take_while(|it| **it == b'0').count();
            digits = &digits[..digits.len() - zeros];
            scale = if digits.is_empty() { 0 } else { scale - zeros as i64 };
        }
        if digits.len() as i64 - scale > MAX_DIGITS as i64 {
            return Some((Self::limit(is_negative, MAX_DIGITS, 0), Loss::Overflow));
        }
        let excess = (scale - MAX_DIGITS as i64).max(0);
        let kept = &digits[..digits.len().saturating_sub(excess as usize)];
        let magnitude =
            kept.chunks(WORD_DIGITS).fold(Small(0), |all, it| all.append(it.len(), word_of(it)));
        let magnitude = magnitude.shifted((-scale).max(0) as usize);
        let scale = (scale - excess).max(0) as usize;
        let (mut number, loss) = Self::fit(magnitude.negated_if(is_negative), scale, 0);
        number.shown = number.scale;
        Some((number, if has_garbage || excess > 0 { Loss::Fraction } else { loss }))
    }

    pub(crate) fn scale(&self) -> usize {
        self.scale.into()
    }

    /// Returns the number of digits before the point, which is 0 for a fraction.
    pub(crate) fn whole_digits(&self) -> usize {
        self.digits.count().saturating_sub(self.scale())
    }

    pub(crate) fn is_zero(&self) -> bool {
        matches!(self.digits, Small(0))
    }

    pub(crate) fn is_negative(&self) -> bool {
        self.digits.saturated() < 0
    }

    #[inline]
    fn digits_at(&self, scale: usize) -> Digits {
        self.digits.shifted(scale - self.scale())
    }

    pub(crate) fn compare(&self, other: &Self) -> Ordering {
        let scale = self.scale().max(other.scale());
        self.digits_at(scale).compare(&other.digits_at(scale))
    }

    pub(crate) fn negated(&self) -> Self {
        Self { digits: self.digits.clone().negated_if(true), ..*self }
    }

    pub(crate) fn abs(&self) -> Self {
        if self.is_negative() { self.negated() } else { self.clone() }
    }

    pub(crate) fn add(&self, other: &Self) -> (Self, Loss) {
        let scale = self.scale().max(other.scale());
        let sum = self.digits_at(scale).plus(&other.digits_at(scale));
        // In TiKV, two numbers that cancel out leave no digits after the point.
        let cancels = matches!(sum, Small(0)) && !self.is_zero();
        Self::fit(sum, if cancels { 0 } else { scale }, self.shown.max(other.shown))
    }

    pub(crate) fn subtract(&self, other: &Self) -> (Self, Loss) {
        if self.is_zero() && other.is_zero() {
            return Self::fit(Small(0), 0, self.shown.max(other.shown));
        }
        self.add(&other.negated())
    }

    pub(crate) fn multiply(&self, other: &Self) -> (Self, Loss) {
        let shown = (self.shown + other.shown).min(MAX_SCALE as u8);
        let mut product = Self::of(self.digits.times(&other.digits), self.scale() + other.scale());
        product.cut(MAX_SCALE + 1);
        if product.is_zero() && self.is_negative() != other.is_negative() {
            return (Self::default(), Loss::Nothing);
        }
        Self::fit(product.digits, product.scale.into(), shown)
    }

    /// Computes at least `extra` more digits than the dividend has, in whole words. Returns `None` for a zero divisor.
    pub(crate) fn divide(&self, other: &Self, extra: u8) -> Option<(Self, Loss)> {
        let shown = (self.shown + extra).min(MAX_SCALE as u8);
        if other.is_zero() || self.is_zero() {
            return (!other.is_zero()).then(|| Self::fit(Small(0), shown.into(), shown));
        }
        let fraction_words = (words(self.scale()) + words(other.scale()))
            .max(words(self.scale() + other.scale() + usize::from(extra)));
        let scale = fraction_words.min(MAX_WORDS + 1) * WORD_DIGITS;
        let dividend = self.digits.shifted(scale + other.scale() - self.scale());
        Some(Self::fit(dividend.quotient(&other.digits), scale, shown))
    }

    /// Returns `None` for a zero divisor.
    pub(crate) fn remainder(&self, other: &Self) -> Option<(Self, Loss)> {
        let (scale, shown) = (self.scale().max(other.scale()), self.shown.max(other.shown));
        (!other.is_zero()).then(|| {
            let rest = self.digits_at(scale).remainder(&other.digits_at(scale));
            Self::fit(rest, if self.is_zero() { shown.into() } else { scale }, shown)
        })
    }

    /// Rounds halves away from zero.
    pub(crate) fn round(&self, scale: usize) -> (Self, Loss) {
        let digits = match self.scale().checked_sub(scale) {
            None | Some(0) => self.digits_at(scale),
            Some(excess) => {
                let half = Small(if self.is_negative() { -5 } else { 5 }).shifted(excess - 1);
                self.digits.plus(&half).quotient(&Digits::ten_to(excess))
            }
        };
        Self::fit(digits, scale, scale as u8)
    }

    /// Drops all but `scale` digits after the point.
    pub(crate) fn truncate(&self, scale: usize) -> Self {
        let mut number = self.clone();
        number.cut(scale);
        Self { shown: number.scale, ..number }
    }

    pub(crate) fn ceil(&self) -> (Self, Loss) {
        let whole = self.truncate(0);
        whole.add(&i128::from(self.compare(&whole).is_gt()).into())
    }

    pub(crate) fn floor(&self) -> (Self, Loss) {
        let (number, loss) = self.negated().ceil();
        (number.negated(), loss)
    }

    /// Returns the number as TiDB shows it.
    pub(crate) fn shown(&self) -> Self {
        self.round(usize::from(self.shown).min(MAX_SCALE)).0
    }

    /// Returns the same number without trailing zeros.
    pub(crate) fn trimmed(&self) -> Self {
        let mut number = self.clone();
        while number.scale > 0 && matches!(number.digits.remainder(&Small(10)), Small(0)) {
            number.cut(number.scale() - 1);
        }
        number
    }

    /// Drops the fraction, and saturates.
    pub(crate) fn to_int(&self) -> i128 {
        self.truncate(0).digits.saturated()
    }

    pub(crate) fn to_real(&self) -> f64 {
        match self.digits {
            // Both numbers are exact as floats, so their quotient is rounded correctly.
            Small(digits) if digits.unsigned_abs() < 1 << 53 && self.scale < 19 => {
                digits as i64 as f64 / 10_u64.pow(self.scale.into()) as f64
            }
            _ => self.to_string().parse().expect("invariant: a decimal is a valid float"),
        }
    }

    /// An encoded number has at least one digit.
    fn encoded_whole_digits(&self) -> usize {
        self.whole_digits().max((self.scale == 0).into())
    }

    /// Returns the size of the stored form at the start of `input`.
    pub(crate) fn stored_bytes(input: &[u8]) -> Option<usize> {
        let [precision, scale] = input.first_chunk()?.map(usize::from);
        let whole = precision.checked_sub(scale)?;
        (precision > 0 && words(whole) + words(scale) <= MAX_WORDS)
            .then(|| 2 + group_bytes(whole) + group_bytes(scale))
    }

    /// Reads the stored form: precision, scale, and groups of digits that sort as bytes. A negative
    /// number has all bits inverted, and the first bit is inverted once more.
    pub(crate) fn decode(input: &[u8]) -> Option<Self> {
        let [precision, scale, stored @ ..] = input.get(..Self::stored_bytes(input)?)? else {
            return None;
        };
        let is_negative = stored.first()? & 0x80 == 0;
        let mask = if is_negative { 0xff } else { 0 };
        let mut bytes =
            stored.iter().enumerate().map(|(i, it)| it ^ mask ^ (u8::from(i == 0) << 7));
        let mut digits = Small(0);
        groups(usize::from(precision - scale), usize::from(*scale)).try_for_each(|group| {
            let word =
                bytes.by_ref().take(GROUP_BYTES[group]).fold(0, |w, it| w << 8 | u32::from(it));
            digits = digits.append(group, word);
            (word < 10_u32.pow(group as u32)).then_some(())
        })?;
        Some(Self::of(digits.negated_if(is_negative), usize::from(*scale)))
    }

    pub(crate) fn encode(&self, output: &mut Vec<u8>) {
        let (whole, mut digits) = (self.encoded_whole_digits(), self.digits.clone());
        output.extend([whole as u8 + self.scale, self.scale]);
        let (start, mask) = (output.len(), if self.is_negative() { u32::MAX } else { 0 });
        // Division yields the last digits first.
        for group in groups(whole, self.scale()).rev() {
            output.extend(&(digits.pop(group) ^ mask).to_le_bytes()[..GROUP_BYTES[group]]);
        }
        output[start..].reverse();
        output[start] ^= 0x80;
    }

    /// Appends the 40 bytes that TiDB keeps in memory.
    pub(crate) fn encode_for_chunk(&self, output: &mut Vec<u8>) {
        let (whole, fraction_words) = (self.encoded_whole_digits(), words(self.scale()));
        output.extend([whole as u8, self.scale, self.shown, self.is_negative().into()]);
        let (mut digits, mut all) =
            (self.digits_at(fraction_words * WORD_DIGITS), [[0; 4]; MAX_WORDS]);
        for word in all.iter_mut().take(words(whole) + fraction_words).rev() {
            *word = digits.pop(WORD_DIGITS).to_le_bytes();
        }
        output.extend(all.as_flattened());
    }
}

fn parse_exponent(text: &[u8]) -> i64 {
    let (is_negative, text) = split_sign(text);
    let digits = split_digits(text).0.iter();
    let size = digits.fold(0, |size, it| (size * 10 + i64::from(it - b'0')).min(1 << 40));
    if is_negative { -size } else { size }
}

impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digits = format!("{:01$}", self.digits, self.scale() + 1);
        let (whole, fraction) = digits.split_at(digits.len() - self.scale());
        let sign = if self.is_negative() { "-" } else { "" };
        write!(f, "{sign}{whole}{}{fraction}", if fraction.is_empty() { "" } else { "." })
    }
}
