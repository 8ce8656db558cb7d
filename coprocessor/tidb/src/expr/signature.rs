//! The scalar functions. TiDB has one *signature* for each type that a function takes, such as `LTInt` and `LTReal`.
//! `data/signatures.txt` has the number and name of each in the protocol's enum `ScalarFuncSig`.
use super::arithmetic::Arithmetic;
use crate::error::{Error, Result};
use crate::types::Kind;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::LazyLock;

#[derive(Clone, Copy)]
pub(super) enum Function {
    Compare(fn(Ordering) -> bool),
    NullSafeEqual,
    In,
    Like,
    And,
    Or,
    Xor,
    Not,
    IsNull,
    /// `IS TRUE` or `IS FALSE`.
    Is {
        truth: bool,
        keeps_null: bool,
    },
    Arithmetic(Arithmetic),
    Negate,
    Bitwise(fn(u64, u64) -> u64),
    Invert,
    If,
    Case,
    Coalesce,
    Cast,
    JsonExtract,
    JsonUnquote,
    JsonType,
    /// `CONCAT_WS`.
    Join,
    Md5,
    Crc32,
}

#[derive(Clone, Copy)]
pub(super) struct Signature {
    pub(super) name: &'static str,
    pub(super) function: Function,
    /// The kind of its arguments, with the exceptions in [`Signature::parameter`].
    kind: Kind,
}

const KINDS: [(&str, Kind); 8] = [
    ("Int", Kind::Int),
    ("Real", Kind::Real),
    ("Decimal", Kind::Decimal),
    ("String", Kind::String),
    ("Time", Kind::Time),
    ("Duration", Kind::Duration),
    ("Json", Kind::Json),
    ("JSON", Kind::Json),
];

fn shift(count: u64, shifted: impl Fn(u32) -> Option<u64>) -> u64 {
    count.try_into().ok().and_then(shifted).unwrap_or(0)
}

/// Finds a function that exists for one kind of value only.
fn by_whole_name(name: &str) -> Option<(Function, Kind)> {
    let function = match name {
        "LikeSig" => return Some((Function::Like, Kind::String)),
        "JsonExtractSig" => return Some((Function::JsonExtract, Kind::Json)),
        "JsonTypeSig" => return Some((Function::JsonType, Kind::Json)),
        "JsonUnquoteSig" => return Some((Function::JsonUnquote, Kind::String)),
        // `ADMIN CHECK TABLE` uses these three.
        "ConcatWS" => return Some((Function::Join, Kind::String)),
        "MD5" => return Some((Function::Md5, Kind::String)),
        "CRC32" => return Some((Function::Crc32, Kind::String)),
        "LogicalAnd" => Function::And,
        "LogicalOr" => Function::Or,
        "LogicalXor" => Function::Xor,
        "BitAndSig" => Function::Bitwise(|a, b| a & b),
        "BitOrSig" => Function::Bitwise(|a, b| a | b),
        "BitXorSig" => Function::Bitwise(|a, b| a ^ b),
        "LeftShift" => Function::Bitwise(|a, b| shift(b, |count| a.checked_shl(count))),
        "RightShift" => Function::Bitwise(|a, b| shift(b, |count| a.checked_shr(count))),
        "BitNegSig" => Function::Invert,
        "MultiplyIntUnsigned" => Function::Arithmetic(Arithmetic::MultiplyUnsigned),
        _ => return None,
    };
    Some((function, Kind::Int))
}

/// Finds a function by what is left of its name without the kind.
fn by_stem(stem: &str) -> Option<Function> {
    Some(match stem {
        "LT" => Function::Compare(Ordering::is_lt),
        "LE" => Function::Compare(Ordering::is_le),
        "GT" => Function::Compare(Ordering::is_gt),
        "GE" => Function::Compare(Ordering::is_ge),
        "EQ" => Function::Compare(Ordering::is_eq),
        "NE" => Function::Compare(Ordering::is_ne),
        "NullEQ" => Function::NullSafeEqual,
        "In" => Function::In,
        "UnaryNot" => Function::Not,
        "IsNull" => Function::IsNull,
        "IsTrue" | "IsFalse" | "IsTrueWithNull" | "IsFalseWithNull" => Function::Is {
            truth: stem.starts_with("IsTrue"),
            keeps_null: stem.ends_with("WithNull"),
        },
        "Plus" => Function::Arithmetic(Arithmetic::Add),
        "Minus" => Function::Arithmetic(Arithmetic::Subtract),
        "Multiply" => Function::Arithmetic(Arithmetic::Multiply),
        "Divide" => Function::Arithmetic(Arithmetic::Divide),
        "IntDivide" => Function::Arithmetic(Arithmetic::DivideToInt),
        "Mod" => Function::Arithmetic(Arithmetic::Remainder),
        "UnaryMinus" => Function::Negate,
        "If" => Function::If,
        "CaseWhen" => Function::Case,
        "IfNull" | "Coalesce" => Function::Coalesce,
        _ if stem.starts_with("Cast") && !stem.contains("Vector") => Function::Cast,
        _ => return None,
    })
}

fn by_name(name: &str) -> Option<(Function, Kind)> {
    by_whole_name(name).or_else(|| {
        // The types of the arguments say the same as an ending such as `SignedUnsigned`.
        let name =
            name.trim_end_matches("Signed").trim_end_matches("Unsigned").trim_end_matches("Signed");
        KINDS.iter().find_map(|(word, kind)| {
            Some((by_stem(name.strip_suffix(word).or(name.strip_prefix(word))?)?, *kind))
        })
    })
}

impl Signature {
    pub(super) fn with_number(number: i32) -> Result<Self> {
        static NAMES: LazyLock<BTreeMap<i32, &str>> = LazyLock::new(|| {
            let entries = include_str!("../../data/signatures.txt").split_whitespace();
            entries
                .filter_map(|it| {
                    it.split_once('=').and_then(|(n, name)| Some((n.parse().ok()?, name)))
                })
                .collect()
        });
        let name = *NAMES
            .get(&number)
            .ok_or_else(|| Error::unsupported(format!("the function {number}")))?;
        let (function, kind) =
            by_name(name).ok_or_else(|| Error::unsupported(format!("the function {name}")))?;
        Ok(Self { name, function, kind })
    }

    pub(super) fn arity(self) -> RangeInclusive<usize> {
        use Function::*;
        match self.function {
            Not
            | IsNull
            | Is { .. }
            | Negate
            | Invert
            | Cast
            | JsonUnquote
            | JsonType
            | Md5
            | Crc32 => 1..=1,
            Compare(_) | NullSafeEqual | And | Or | Xor | Arithmetic(_) | Bitwise(_) => 2..=2,
            Like | If => 3..=3,
            In | Case | Coalesce => 1..=usize::MAX,
            JsonExtract | Join => 2..=usize::MAX,
        }
    }

    /// Returns the kind of the argument at `position` out of `count`, or `None` if any will do.
    pub(super) fn parameter(self, position: usize, count: usize) -> Option<Kind> {
        match self.function {
            Function::Cast | Function::IsNull => None,
            Function::If if position == 0 => Some(Kind::Int),
            Function::Case if position.is_multiple_of(2) && position + 1 < count => Some(Kind::Int),
            Function::Like if position == 2 => Some(Kind::Int),
            Function::JsonExtract if position > 0 => Some(Kind::String),
            _ => Some(self.kind),
        }
    }

    pub(super) fn result(self) -> Kind {
        use Function::*;
        match self.function {
            Arithmetic(super::arithmetic::Arithmetic::DivideToInt) => Kind::Int,
            Arithmetic(_) | Negate | If | Case | Coalesce | Cast | JsonExtract => self.kind,
            JsonUnquote | JsonType | Join | Md5 => Kind::String,
            Compare(_)
            | NullSafeEqual
            | In
            | Like
            | And
            | Or
            | Xor
            | Not
            | IsNull
            | Is { .. }
            | Bitwise(_)
            | Invert
            | Crc32 => Kind::Int,
        }
    }

    pub(super) fn compares_strings(self) -> bool {
        use Function::*;
        self.kind == Kind::String && matches!(self.function, Compare(_) | NullSafeEqual | In | Like)
    }
}
