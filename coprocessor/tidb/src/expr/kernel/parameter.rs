//! The Rust types that a kernel can take.
//!
//! An integer arrives as `i128` with its true value, as `i64` or `u64` with its bits, or as `bool`.
//! [`Value`] takes any kind, but copies strings.
use crate::error::{Error, Result};
use crate::types::{Column, Decimal, Duration, Json, Kind, Time, Value, Values, Vector};
use std::marker::PhantomData;

/// A value that is not NULL.
pub(crate) trait Argument<'a>: Sized {
    const KIND: Option<Kind>;

    /// Returns `None` for NULL, and for a column of another kind.
    fn read(column: &'a Column, row: usize) -> Option<Self>;
}

macro_rules! arguments {
    ($($ty:ty: $kind:ident, |$list:ident, $row:ident| $read:expr;)*) => {$(
        impl<'a> Argument<'a> for $ty {
            const KIND: Option<Kind> = Some(Kind::$kind);

            #[inline]
            fn read(column: &'a Column, row: usize) -> Option<Self> {
                let (Values::$kind($list, ..), $row) = column.locate(row) else { return None };
                $read
            }
        }
    )*};
}

arguments! {
    i64: Int, |list, row| list[row];
    u64: Int, |list, row| list[row].map(i64::cast_unsigned);
    bool: Int, |list, row| list[row].map(|it| it != 0);
    f64: Real, |list, row| list[row];
    &'a Decimal: Decimal, |list, row| list[row].as_ref();
    &'a [u8]: String, |list, row| list.get(row);
    Time: Time, |list, row| list[row];
    Duration: Duration, |list, row| list[row];
    &'a Json: Json, |list, row| list[row].as_deref();
    &'a Vector: Vector, |list, row| list[row].as_ref();
}

impl Argument<'_> for i128 {
    const KIND: Option<Kind> = Some(Kind::Int);

    #[inline]
    fn read(column: &Column, row: usize) -> Option<Self> {
        column.int(row)
    }
}

impl Argument<'_> for Value {
    const KIND: Option<Kind> = None;

    fn read(column: &Column, row: usize) -> Option<Self> {
        Some(column.value(row)).filter(|it| !it.is_null())
    }
}

/// A value of any kind whose content does not matter.
pub(crate) struct Present;

impl Argument<'_> for Present {
    const KIND: Option<Kind> = None;

    fn read(column: &Column, row: usize) -> Option<Self> {
        (!column.is_null(row)).then_some(Self)
    }
}

/// All remaining arguments, of which there may be none.
pub(crate) struct Rest<'a, T> {
    columns: &'a [Column],
    row: usize,
    item: PhantomData<T>,
}

impl<T> Clone for Rest<'_, T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Rest<'_, T> {}

impl<'a, T: Argument<'a>> Rest<'a, T> {
    pub(crate) fn len(self) -> usize {
        self.columns.len()
    }

    /// Returns `None` if the argument is NULL or absent.
    pub(crate) fn get(self, position: usize) -> Option<T> {
        T::read(self.columns.get(position)?, self.row)
    }

    /// Like [`Self::get`], for arguments of mixed kinds. Fails if this one is not a `U`.
    pub(crate) fn get_as<U: Argument<'a>>(self, position: usize) -> Result<Option<U>> {
        let column = self.columns.get(position).filter(|it| !it.is_null(self.row));
        column.map(|it| U::read(it, self.row).ok_or_else(Error::wrong_types)).transpose()
    }

    pub(crate) fn iter(self) -> impl Iterator<Item = Option<T>> + Clone {
        self.columns.iter().map(move |column| T::read(column, self.row))
    }
}

/// An [`Argument`], an `Option` of one, or the [`Rest`].
pub(crate) trait Parameter<'a>: Sized {
    const ACCEPTS: Option<Kind>;
    const IS_VARIADIC: bool = false;

    /// Returns `None` if the function's result for `row` is NULL.
    fn bind(arguments: &'a [Column], position: usize, row: usize) -> Option<Self>;
}

impl<'a, T: Argument<'a>> Parameter<'a> for T {
    const ACCEPTS: Option<Kind> = T::KIND;

    #[inline]
    fn bind(arguments: &'a [Column], position: usize, row: usize) -> Option<Self> {
        T::read(&arguments[position], row)
    }
}

impl<'a, T: Argument<'a>> Parameter<'a> for Option<T> {
    const ACCEPTS: Option<Kind> = T::KIND;

    #[inline]
    fn bind(arguments: &'a [Column], position: usize, row: usize) -> Option<Self> {
        Some(T::read(&arguments[position], row))
    }
}

impl<'a, T: Argument<'a>> Parameter<'a> for Rest<'a, T> {
    const ACCEPTS: Option<Kind> = T::KIND;
    const IS_VARIADIC: bool = true;

    fn bind(arguments: &'a [Column], position: usize, row: usize) -> Option<Self> {
        Some(Self { columns: &arguments[position..], row, item: PhantomData })
    }
}
