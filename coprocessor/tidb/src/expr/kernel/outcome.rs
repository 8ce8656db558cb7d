//! The Rust types that a kernel can return, also within an `Option` for NULL and a `Result`.
use crate::error::{Error, Result};
use crate::types::{Decimal, Duration, Json, Kind, Time, Value, Values, Vector};
use std::borrow::Cow;

pub(crate) trait Outcome {
    const KIND: Option<Kind>;

    fn append_to(self, results: &mut Values) -> Result<()>;
}

macro_rules! outcomes {
    ($($ty:ty: $kind:ident, |$it:ident| $stored:expr;)*) => {$(
        impl Outcome for $ty {
            const KIND: Option<Kind> = Some(Kind::$kind);

            #[inline]
            fn append_to(self, results: &mut Values) -> Result<()> {
                let Values::$kind(list, ..) = results else { return Err(Error::wrong_types()) };
                let $it = self;
                list.push($stored);
                Ok(())
            }
        }
    )*};
}

outcomes! {
    bool: Int, |it| Some(it.into());
    i64: Int, |it| Some(it);
    u64: Int, |it| Some(it.cast_signed());
    i128: Int, |it| Some(it as i64);
    f64: Real, |it| (!it.is_nan()).then_some(it);
    Decimal: Decimal, |it| Some(it);
    &Decimal: Decimal, |it| Some(it.clone());
    &[u8]: String, |it| Some(it);
    Vec<u8>: String, |it| Some(&it);
    Cow<'_, [u8]>: String, |it| Some(&it);
    &str: String, |it| Some(it.as_bytes());
    String: String, |it| Some(it.as_bytes());
    Time: Time, |it| Some(it);
    Duration: Duration, |it| Some(it);
    Json: Json, |it| Some(it.into());
    Vector: Vector, |it| Some(it);
}

/// Must be NULL, or of the kind that the request declares.
impl Outcome for Value {
    const KIND: Option<Kind> = None;

    fn append_to(self, results: &mut Values) -> Result<()> {
        results.push(self)
    }
}

impl<T: Outcome> Outcome for Option<T> {
    const KIND: Option<Kind> = T::KIND;

    #[inline]
    fn append_to(self, results: &mut Values) -> Result<()> {
        match self {
            Some(value) => value.append_to(results),
            None => results.push(Value::Null),
        }
    }
}

impl<T: Outcome> Outcome for Result<T> {
    const KIND: Option<Kind> = T::KIND;

    #[inline]
    fn append_to(self, results: &mut Values) -> Result<()> {
        self?.append_to(results)
    }
}
