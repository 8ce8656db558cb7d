//! The type of a column or an expression.
use super::{Collation, TimeType, Value};
use crate::error::{Error, Result};
use crate::tipb;
use bytes::Bytes;
use std::sync::Arc;

/// MySQL's numbers for the types that need special treatment.
pub(crate) mod code {
    pub(crate) const FLOAT: u8 = 4;
    pub(crate) const DOUBLE: u8 = 5;
    pub(crate) const NULL: u8 = 6;
    pub(crate) const TIMESTAMP: u8 = 7;
    pub(crate) const BIGINT: u8 = 8;
    pub(crate) const DATE: u8 = 10;
    pub(crate) const DURATION: u8 = 11;
    pub(crate) const DATETIME: u8 = 12;
    pub(crate) const YEAR: u8 = 13;
    pub(crate) const VARCHAR: u8 = 15;
    pub(crate) const BIT: u8 = 16;
    pub(crate) const VECTOR: u8 = 225;
    pub(crate) const JSON: u8 = 245;
    pub(crate) const DECIMAL: u8 = 246;
    pub(crate) const ENUM: u8 = 247;
    pub(crate) const SET: u8 = 248;
    pub(crate) const VAR_STRING: u8 = 253;
    pub(crate) const CHAR: u8 = 254;
}

pub(crate) mod flag {
    pub(crate) const NOT_NULL: u32 = 1;
    pub(crate) const UNSIGNED: u32 = 1 << 5;
    pub(crate) const PARSE_TO_JSON: u32 = 1 << 18;
    pub(crate) const BOOLEAN: u32 = 1 << 19;
    /// An enum or a set stands for its number, and not for its name.
    pub(crate) const MEMBERS_AS_INT: u32 = 1 << 21;
}

/// How the values of a type are represented. `Enum` and `Set` are integers with names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Int,
    Real,
    Decimal,
    String,
    Time,
    Duration,
    Json,
    Vector,
    Enum,
    Set,
}

impl Kind {
    /// Returns the kind of the values in a column of this kind.
    pub(crate) fn stored(self) -> Self {
        if matches!(self, Self::Enum | Self::Set) { Self::Int } else { self }
    }
}

const CHARSETS: [&str; 7] = ["binary", "ascii", "latin1", "utf8", "utf8mb4", "gbk", "gb18030"];

#[derive(Clone, Debug)]
pub(crate) struct FieldType {
    pub(crate) code: u8,
    pub(crate) kind: Kind,
    flags: u32,
    /// The declared number of characters or digits.
    pub(crate) length: Option<u32>,
    /// The declared number of digits after the point.
    pub(crate) scale: Option<u32>,
    /// Negative if TiDB's collations are in force. Otherwise all strings compare as bytes.
    pub(crate) collation_id: i32,
    /// Empty if the request does not name a known one.
    pub(crate) charset: &'static str,
    members: Option<Arc<[Bytes]>>,
}

fn kind_of(code: i32) -> Result<Kind> {
    Ok(match code {
        1 | 2 | 3 | 8 | 9 | 13 | 16 => Kind::Int,
        4 | 5 => Kind::Real,
        246 => Kind::Decimal,
        0 | 6 | 15 | 249..=255 => Kind::String,
        7 | 10 | 12 => Kind::Time,
        11 => Kind::Duration,
        245 => Kind::Json,
        247 => Kind::Enum,
        248 => Kind::Set,
        225 => Kind::Vector,
        _ => return Err(Error::unsupported(format!("the type {code}"))),
    })
}

impl FieldType {
    pub(crate) fn new(from: tipb::FieldType) -> Result<Self> {
        let kind = kind_of(from.tp)?;
        let is_unsigned = matches!(kind, Kind::Enum | Kind::Set) || from.tp == i32::from(code::BIT);
        Ok(Self {
            code: from.tp as u8,
            kind,
            flags: from.flag | if is_unsigned { flag::UNSIGNED } else { 0 },
            length: from.flen.try_into().ok(),
            scale: from.decimal.try_into().ok(),
            collation_id: from.collate,
            charset: CHARSETS.into_iter().find(|it| *it == from.charset).unwrap_or_default(),
            members: matches!(kind, Kind::Enum | Kind::Set).then(|| from.elems.into()),
        })
    }

    pub(crate) fn of_column(column: tipb::ColumnInfo) -> Result<Self> {
        Self::new(tipb::FieldType {
            tp: column.tp,
            flag: column.flag.cast_unsigned(),
            flen: column.column_len,
            decimal: column.decimal,
            collate: column.collation,
            charset: String::new(),
            elems: column.elems,
        })
    }

    /// Returns a type without limits on its length.
    pub(crate) fn plain(code: u8, flag: u32) -> Self {
        let from =
            tipb::FieldType { tp: code.into(), flag, flen: -1, decimal: -1, ..Default::default() };
        Self::new(from).expect("invariant: the type is known")
    }

    /// Returns the widest type of `kind`, with this type's sign and collation.
    pub(crate) fn with_kind(&self, kind: Kind) -> Self {
        let code = match kind {
            Kind::Int => code::BIGINT,
            Kind::Real => code::DOUBLE,
            Kind::Decimal => code::DECIMAL,
            Kind::String => code::VAR_STRING,
            Kind::Time => code::DATETIME,
            Kind::Duration => code::DURATION,
            Kind::Json => code::JSON,
            Kind::Vector => code::VECTOR,
            Kind::Enum => code::ENUM,
            Kind::Set => code::SET,
        };
        let scale = matches!(kind, Kind::Time | Kind::Duration).then_some(6);
        Self { code, kind, length: None, scale, members: None, ..*self }
    }

    pub(crate) fn with_sign(self, is_unsigned: bool) -> Self {
        let sign = if is_unsigned { flag::UNSIGNED } else { 0 };
        Self { flags: self.flags & !flag::UNSIGNED | sign, ..self }
    }

    /// Returns a type to which a cast cuts nothing off. The length of a `BIT` is part of its encoding.
    pub(crate) fn without_limits(&self) -> Self {
        Self { length: self.length.filter(|_| self.code == code::BIT), ..self.clone() }
    }

    /// Adds what only a `reference` to a column says about its type.
    pub(crate) fn referred_to_as(&self, reference: &Self) -> Self {
        let Self { charset, flags, .. } = *reference;
        Self { charset, flags: self.flags | flags & flag::MEMBERS_AS_INT, ..self.clone() }
    }

    pub(crate) fn has_members(&self) -> bool {
        self.members.is_some()
    }

    /// Returns whether TiDB uses the type as both a number and a string, without a cast.
    pub(crate) fn is_hybrid(&self) -> bool {
        self.has_members() || matches!(self.code, code::BIT | code::NULL)
    }

    pub(crate) fn has(&self, flag: u32) -> bool {
        self.flags & flag != 0
    }

    pub(crate) fn is_unsigned(&self) -> bool {
        self.has(flag::UNSIGNED)
    }

    /// Interprets the low 64 bits of `number` with this type's sign.
    pub(crate) fn int(&self, number: i128) -> Value {
        Value::Int(if self.is_unsigned() { (number as u64).into() } else { (number as i64).into() })
    }

    /// Returns the number of digits for fractions of a second.
    pub(crate) fn precision(&self) -> u8 {
        self.scale.unwrap_or(0).min(6) as u8
    }

    pub(crate) fn time_type(&self) -> TimeType {
        match self.code {
            code::DATE => TimeType::Date,
            code::TIMESTAMP => TimeType::Timestamp,
            _ => TimeType::DateTime,
        }
    }

    pub(crate) fn is_binary_string(&self) -> bool {
        self.kind == Kind::String && matches!(self.collation_id, -63 | 63 | 47)
    }

    /// Returns how the values of this type compare if they are strings.
    pub(crate) fn collation(&self) -> Result<Collation> {
        if self.kind == Kind::String {
            Collation::with_id(self.collation_id)
        } else {
            Ok(Collation::Binary)
        }
    }

    /// Returns the collation of a function with this result, of whatever kind.
    pub(crate) fn function_collation(&self) -> Result<Collation> {
        if self.collation_id >= 0 {
            Ok(Collation::Characters)
        } else {
            Collation::with_id(self.collation_id)
        }
    }

    /// Returns the name of an enum's member, or the names in a set. It is empty for 0.
    pub(crate) fn member(&self, number: i128) -> Bytes {
        let members = self.members.as_deref().unwrap_or_default();
        if self.kind == Kind::Set {
            let chosen = members.iter().zip(0..64).filter(|(_, bit)| number >> bit & 1 == 1);
            return Vec::from_iter(chosen.map(|(name, _)| &name[..])).join(&b',').into();
        }
        let position = usize::try_from(number - 1).ok();
        position.and_then(|it| members.get(it).cloned()).unwrap_or_default()
    }

    /// Returns the memory of the list of members. Their names stay in the request.
    pub(crate) fn member_bytes(&self) -> usize {
        self.members.as_deref().map_or(0, size_of_val)
    }
}
