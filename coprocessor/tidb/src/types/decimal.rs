//! MySQL's `DECIMAL`. MySQL stores up to nine words of nine digits, and no word spans the point.
//! That decides where results are cut off, and what the encodings look like.
use num_bigint::{BigInt, Sign};
use std::borrow::Cow;
use std::cmp::Ordering;
use std::fmt;
use std::sync::LazyLock;

const WORD_DIGITS: usize = 9;
const MAX_WORDS: usize = 9;
const MAX_DIGITS: usize = MAX_WORDS * WORD_DIGITS;
/// Maximum number of digits after the point that a column can declare.
pub(crate) const MAX_SCALE: usize = 30;
/// A number of this size fits in the words with any scale.
const SAFE_BITS: u64 = 200;
/// The bytes that 0 to 9 digits take in the stored form.
const GROUP_BYTES: [usize; 10] = [0, 1, 1, 2, 2, 3, 3, 4, 4, 4];

#[derive(Clone, Debug, Default)]
pub(crate) struct Decimal {
    /// The number without its point.
    digits: BigInt,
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

fn ten_to(exponent: usize) -> &'static BigInt {
    static POWERS: LazyLock<Vec<BigInt>> =
        LazyLock::new(|| (0..=256).map(|it| BigInt::from(10).pow(it)).collect());
    &POWERS[exponent]
}

fn words(digits: usize) -> usize {
    digits.div_ceil(WORD_DIGITS)
}

/// Returns the number of digits in each group of the stored form.
fn groups(whole: usize, scale: usize) -> impl Iterator<Item = usize> + Clone {
    let full = std::iter::repeat_n(WORD_DIGITS, whole / WORD_DIGITS + scale / WORD_DIGITS);
    [whole % WORD_DIGITS].into_iter().chain(full).chain([scale % WORD_DIGITS]).filter(|it| *it > 0)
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
        Self { digits: number.into(), scale: 0, shown: 0 }
    }
}

impl Decimal {
    pub(crate) fn new(digits: BigInt, scale: usize) -> Self {
        Self { digits, scale: scale as u8, shown: scale as u8 }
    }

    /// Returns the number of the largest magnitude for `DECIMAL(precision, scale)`.
    pub(crate) fn limit(is_negative: bool, precision: usize, scale: usize) -> Self {
        let digits: BigInt = ten_to(precision) - 1;
        Self::new(if is_negative { -digits } else { digits }, scale)
    }

    fn fit(digits: BigInt, scale: usize, shown: u8) -> (Self, Loss) {
        let mut number = Self { digits, scale: scale as u8, shown };
        if number.digits.bits() <= SAFE_BITS && scale <= MAX_DIGITS {
            return (number, Loss::Nothing);
        }
        let Some(spare_words) = MAX_WORDS.checked_sub(words(number.whole_digits())) else {
            return (Self::limit(number.is_negative(), MAX_DIGITS, 0), Loss::Overflow);
        };
        if words(scale) <= spare_words {
            return (number, Loss::Nothing);
        }
        number.cut(spare_words * WORD_DIGITS);
        (number, Loss::Fraction)
    }

    fn cut(&mut self, scale: usize) {
        if let Some(excess) = self.scale().checked_sub(scale) {
            self.digits /= ten_to(excess);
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
        let magnitude = BigInt::parse_bytes(kept, 10).unwrap_or_default();
        let magnitude = magnitude * ten_to((-scale).max(0) as usize);
        let scale = (scale - excess).max(0) as usize;
        let (mut number, loss) =
            Self::fit(if is_negative { -magnitude } else { magnitude }, scale, 0);
        number.shown = number.scale;
        Some((number, if has_garbage || excess > 0 { Loss::Fraction } else { loss }))
    }

    pub(crate) fn scale(&self) -> usize {
        self.scale.into()
    }

    /// Returns the number of digits before the point, which is 0 for a fraction.
    pub(crate) fn whole_digits(&self) -> usize {
        self.parts().0.len()
    }

    pub(crate) fn is_zero(&self) -> bool {
        self.digits.sign() == Sign::NoSign
    }

    pub(crate) fn is_negative(&self) -> bool {
        self.digits.sign() == Sign::Minus
    }

    fn digits_at(&self, scale: usize) -> Cow<'_, BigInt> {
        match scale - self.scale() {
            0 => Cow::Borrowed(&self.digits),
            more => Cow::Owned(&self.digits * ten_to(more)),
        }
    }

    pub(crate) fn compare(&self, other: &Self) -> Ordering {
        let scale = self.scale().max(other.scale());
        self.digits_at(scale).cmp(&other.digits_at(scale))
    }

    pub(crate) fn negated(&self) -> Self {
        Self { digits: -&self.digits, ..*self }
    }

    pub(crate) fn add(&self, other: &Self) -> (Self, Loss) {
        let scale = self.scale().max(other.scale());
        let sum = &*self.digits_at(scale) + &*other.digits_at(scale);
        // In TiKV, two numbers that cancel out leave no digits after the point.
        let cancels = sum.sign() == Sign::NoSign && !self.is_zero();
        Self::fit(sum, if cancels { 0 } else { scale }, self.shown.max(other.shown))
    }

    pub(crate) fn subtract(&self, other: &Self) -> (Self, Loss) {
        if self.is_zero() && other.is_zero() {
            return Self::fit(BigInt::ZERO, 0, self.shown.max(other.shown));
        }
        self.add(&other.negated())
    }

    pub(crate) fn multiply(&self, other: &Self) -> (Self, Loss) {
        let shown = (self.shown + other.shown).min(MAX_SCALE as u8);
        let mut product = Self::new(&self.digits * &other.digits, self.scale() + other.scale());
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
            return (!other.is_zero()).then(|| Self::fit(BigInt::ZERO, shown.into(), shown));
        }
        let fraction_words = (words(self.scale()) + words(other.scale()))
            .max(words(self.scale() + other.scale() + usize::from(extra)));
        let scale = fraction_words.min(MAX_WORDS + 1) * WORD_DIGITS;
        let dividend = &self.digits * ten_to(scale + other.scale() - self.scale());
        Some(Self::fit(dividend / &other.digits, scale, shown))
    }

    /// Returns `None` for a zero divisor.
    pub(crate) fn remainder(&self, other: &Self) -> Option<(Self, Loss)> {
        let (scale, shown) = (self.scale().max(other.scale()), self.shown.max(other.shown));
        (!other.is_zero()).then(|| {
            let rest = &*self.digits_at(scale) % &*other.digits_at(scale);
            Self::fit(rest, if self.is_zero() { shown.into() } else { scale }, shown)
        })
    }

    /// Rounds halves away from zero.
    pub(crate) fn round(&self, scale: usize) -> (Self, Loss) {
        let digits = match self.scale().checked_sub(scale) {
            None | Some(0) => self.digits_at(scale).into_owned(),
            Some(excess) => {
                let half = ten_to(excess - 1) * if self.is_negative() { -5 } else { 5 };
                (&self.digits + half) / ten_to(excess)
            }
        };
        Self::fit(digits, scale, scale as u8)
    }

    /// Returns the number as TiDB shows it.
    pub(crate) fn shown(&self) -> Self {
        self.round(usize::from(self.shown).min(MAX_SCALE)).0
    }

    /// Returns the same number without trailing zeros.
    pub(crate) fn trimmed(&self) -> Self {
        let mut number = self.clone();
        number.cut(self.parts().1.trim_end_matches('0').len());
        number
    }

    /// Drops the fraction, and saturates.
    pub(crate) fn to_int(&self) -> i128 {
        let limit = if self.is_negative() { i128::MIN } else { i128::MAX };
        (&self.digits / ten_to(self.scale())).try_into().unwrap_or(limit)
    }

    pub(crate) fn to_real(&self) -> f64 {
        self.to_string().parse().expect("invariant: a decimal is a valid float")
    }

    /// Returns the digits before the point, without leading zeros, and those after it.
    fn parts(&self) -> (String, String) {
        let digits = self.digits.magnitude().to_string();
        let mut whole = format!("{:0>1$}", digits.trim_start_matches('0'), self.scale());
        let fraction = whole.split_off(whole.len() - self.scale());
        (whole, fraction)
    }

    /// Like [`Self::parts`], but never without any digit.
    fn encoded_parts(&self) -> (String, String) {
        match self.parts() {
            (whole, fraction) if whole.is_empty() && fraction.is_empty() => ("0".into(), fraction),
            parts => parts,
        }
    }

    /// Returns the size of the stored form at the start of `input`.
    pub(crate) fn stored_bytes(input: &[u8]) -> Option<usize> {
        let [precision, scale] = input.first_chunk()?.map(usize::from);
        let whole = precision.checked_sub(scale)?;
        (precision > 0 && words(whole) + words(scale) <= MAX_WORDS)
            .then(|| 2 + groups(whole, scale).map(|it| GROUP_BYTES[it]).sum::<usize>())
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
        let mut digits = BigInt::ZERO;
        for group in groups(usize::from(precision - scale), usize::from(*scale)) {
            let word =
                bytes.by_ref().take(GROUP_BYTES[group]).fold(0, |w, it| w << 8 | u32::from(it));
            let base = 10_u32.pow(group as u32);
            digits = digits * base + Some(word).filter(|it| *it < base)?;
        }
        Some(Self::new(if is_negative { -digits } else { digits }, usize::from(*scale)))
    }

    pub(crate) fn encode(&self, output: &mut Vec<u8>) {
        let (whole, fraction) = self.encoded_parts();
        output.extend([(whole.len() + fraction.len()) as u8, self.scale]);
        let (start, mask) = (output.len(), if self.is_negative() { u32::MAX } else { 0 });
        let mut digits = whole.bytes().chain(fraction.bytes());
        for group in groups(whole.len(), fraction.len()) {
            let word = word_of(&Vec::from_iter(digits.by_ref().take(group))) ^ mask;
            output.extend(&word.to_be_bytes()[4 - GROUP_BYTES[group]..]);
        }
        output[start] ^= 0x80;
    }

    /// Appends the 40 bytes that TiDB keeps in memory.
    pub(crate) fn encode_for_chunk(&self, output: &mut Vec<u8>) {
        let (whole, fraction) = self.encoded_parts();
        output.extend([whole.len() as u8, self.scale, self.shown, self.is_negative().into()]);
        let width = words(whole.len()) * WORD_DIGITS;
        let digits = format!("{whole:0>width$}{fraction:0<0$}", MAX_DIGITS - width);
        output
            .extend(digits.as_bytes().chunks(WORD_DIGITS).flat_map(|it| word_of(it).to_le_bytes()));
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
        let (whole, fraction) = self.parts();
        let sign = if self.is_negative() { "-" } else { "" };
        write!(f, "{sign}{whole:0>1}{}{fraction}", if fraction.is_empty() { "" } else { "." })
    }
}
