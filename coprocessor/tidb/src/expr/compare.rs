//! Comparisons and `IN`. TiDB has already converted all arguments to one kind.
use super::kernel::{Argument, Call, Kernel, Rest, kernels};
use crate::error::Result;
use crate::types::{Collation, Decimal, Duration, Json, Time, Value, Vector};
use std::cmp::Ordering;

// The outcomes for which a comparison is true.
const LESS: u8 = 1;
const EQUAL: u8 = 2;
const GREATER: u8 = 4;

pub(super) const KERNELS: &[Kernel] = kernels! {
    LTInt => is::<i128, LESS>,
    LEInt => is::<i128, { LESS | EQUAL }>,
    GTInt => is::<i128, GREATER>,
    GEInt => is::<i128, { GREATER | EQUAL }>,
    EQInt => is::<i128, EQUAL>,
    NEInt => is::<i128, { LESS | GREATER }>,
    NullEQInt => is_same::<i128>,

    LTReal => is::<f64, LESS>,
    LEReal => is::<f64, { LESS | EQUAL }>,
    GTReal => is::<f64, GREATER>,
    GEReal => is::<f64, { GREATER | EQUAL }>,
    EQReal => is::<f64, EQUAL>,
    NEReal => is::<f64, { LESS | GREATER }>,
    NullEQReal => is_same::<f64>,

    LTDecimal => is::<&Decimal, LESS>,
    LEDecimal => is::<&Decimal, { LESS | EQUAL }>,
    GTDecimal => is::<&Decimal, GREATER>,
    GEDecimal => is::<&Decimal, { GREATER | EQUAL }>,
    EQDecimal => is::<&Decimal, EQUAL>,
    NEDecimal => is::<&Decimal, { LESS | GREATER }>,
    NullEQDecimal => is_same::<&Decimal>,

    LTString => is::<&[u8], LESS>,
    LEString => is::<&[u8], { LESS | EQUAL }>,
    GTString => is::<&[u8], GREATER>,
    GEString => is::<&[u8], { GREATER | EQUAL }>,
    EQString => is::<&[u8], EQUAL>,
    NEString => is::<&[u8], { LESS | GREATER }>,
    NullEQString => is_same::<&[u8]>,

    LTTime => is::<Time, LESS>,
    LETime => is::<Time, { LESS | EQUAL }>,
    GTTime => is::<Time, GREATER>,
    GETime => is::<Time, { GREATER | EQUAL }>,
    EQTime => is::<Time, EQUAL>,
    NETime => is::<Time, { LESS | GREATER }>,
    NullEQTime => is_same::<Time>,

    LTDuration => is::<Duration, LESS>,
    LEDuration => is::<Duration, { LESS | EQUAL }>,
    GTDuration => is::<Duration, GREATER>,
    GEDuration => is::<Duration, { GREATER | EQUAL }>,
    EQDuration => is::<Duration, EQUAL>,
    NEDuration => is::<Duration, { LESS | GREATER }>,
    NullEQDuration => is_same::<Duration>,

    LTJson => is::<&Json, LESS>,
    LEJson => is::<&Json, { LESS | EQUAL }>,
    GTJson => is::<&Json, GREATER>,
    GEJson => is::<&Json, { GREATER | EQUAL }>,
    EQJson => is::<&Json, EQUAL>,
    NEJson => is::<&Json, { LESS | GREATER }>,
    NullEQJson => is_same::<&Json>,

    LTVectorFloat32 => is::<&Vector, LESS>,
    LEVectorFloat32 => is::<&Vector, { LESS | EQUAL }>,
    GTVectorFloat32 => is::<&Vector, GREATER>,
    GEVectorFloat32 => is::<&Vector, { GREATER | EQUAL }>,
    EQVectorFloat32 => is::<&Vector, EQUAL>,
    NEVectorFloat32 => is::<&Vector, { LESS | GREATER }>,
    NullEQVectorFloat32 => is_same::<&Vector>,
};

pub(super) const IN: &[Kernel] = kernels! {
    InInt => is_in::<i128>,
    InReal => is_in::<f64>,
    InDecimal => is_in::<&Decimal>,
    InString => is_in::<&[u8]>,
    InTime => is_in::<Time>,
    InDuration => is_in::<Duration>,
    InJson => is_in::<&Json>,
};

fn is<T: Ordered, const OUTCOMES: u8>(a: T, b: T, call: &mut Call<'_>) -> Result<bool> {
    let outcome = match a.order(b, call)? {
        Ordering::Less => LESS,
        Ordering::Equal => EQUAL,
        Ordering::Greater => GREATER,
    };
    Ok(OUTCOMES & outcome != 0)
}

/// `<=>`, for which NULL equals NULL.
fn is_same<T: Ordered>(a: Option<T>, b: Option<T>, call: &mut Call<'_>) -> Result<bool> {
    match (a, b) {
        (Some(a), Some(b)) => is::<T, EQUAL>(a, b, call),
        _ => Ok(a.is_none() && b.is_none()),
    }
}

fn is_in<'a, T: Ordered + Argument<'a>>(
    value: T,
    others: Rest<'a, T>,
    call: &mut Call<'_>,
) -> Result<Option<bool>> {
    let key = value.sort_key(call)?;
    call.session
        .spend(key.bytes() + size_of::<Value>() * call.list.len().max(1).ilog2() as usize)?;
    if call.list.binary_search_by(|it| it.compare(&key, Collation::Binary)).is_ok() {
        return Ok(Some(true));
    }
    let mut has_null = call.list.first().is_some_and(Value::is_null);
    for other in others.iter() {
        match other {
            Some(other) if value.order(other, call)?.is_eq() => return Ok(Some(true)),
            _ => has_null |= other.is_none(),
        }
    }
    Ok((!has_null).then_some(false))
}

trait Ordered: Copy {
    fn order(self, other: Self, call: &mut Call<'_>) -> Result<Ordering>;

    /// Returns the same as [`Value::into_sort_key`].
    fn sort_key(self, call: &mut Call<'_>) -> Result<Value>;
}

/// Implements [`Ordered`] for the kinds that are their own sort keys.
macro_rules! ordered {
    ($($ty:ty: $kind:ident, |$a:ident, $b:ident| $order:expr;)*) => {$(
        impl Ordered for $ty {
            #[inline]
            fn order(self, $b: Self, _: &mut Call<'_>) -> Result<Ordering> {
                let $a = self;
                Ok($order)
            }

            fn sort_key(self, _: &mut Call<'_>) -> Result<Value> {
                Ok(Value::$kind(self.to_owned()))
            }
        }
    )*};
}

ordered! {
    i128: Int, |a, b| a.cmp(&b);
    // Adding zero turns -0 into 0.
    f64: Real, |a, b| (a + 0.0).total_cmp(&(b + 0.0));
    &Decimal: Decimal, |a, b| a.compare(b);
    Time: Time, |a, b| a.packed.cmp(&b.packed);
    Duration: Duration, |a, b| a.nanos.cmp(&b.nanos);
    &Vector: Vector, |a, b| a.compare(b);
}

impl Ordered for &[u8] {
    fn order(self, other: Self, call: &mut Call<'_>) -> Result<Ordering> {
        let collation = call.collation()?;
        call.session.spend((self.len() + other.len()) * collation.work_per_byte())?;
        Ok(collation.compare(self, other))
    }

    fn sort_key(self, call: &mut Call<'_>) -> Result<Value> {
        let (collation, mut key) = (call.collation()?, Vec::with_capacity(self.len()));
        call.session.spend(self.len() * collation.work_per_byte())?;
        collation.append_key(self, &mut key);
        Ok(Value::String(key.into()))
    }
}

impl Ordered for &Json {
    fn order(self, other: Self, call: &mut Call<'_>) -> Result<Ordering> {
        call.session.spend(self.bytes())?;
        Ok(self.compare(other))
    }

    fn sort_key(self, call: &mut Call<'_>) -> Result<Value> {
        let mut key = Vec::new();
        self.append_key(&mut key);
        call.session.spend(key.len())?;
        Ok(Value::String(key.into()))
    }
}
