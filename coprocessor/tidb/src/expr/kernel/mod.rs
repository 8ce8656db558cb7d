//! Turns a plain function for one row into a *kernel*, which computes a whole column.
//!
//! ```text
//! pub(super) const KERNELS: &[Kernel] = kernels! {
//!     Length => |text: &[u8]| text.len() as i64,
//!     DivideReal => divide,
//! };
//! fn divide(a: f64, b: f64, call: &mut Call<'_>) -> Result<Option<f64>>
//! ```
//! The function's Rust types are its SQL signature, against which a request is checked. It has up to
//! four [parameters](parameter), may take the [`Call`] after them, and returns an [outcome].
//! A NULL argument gives NULL without a call, unless the parameter is an `Option`.
//!
//! The size of the arguments and of the result is charged as work. A function that needs more than
//! linear time or memory must call [`Session::spend`] first. It may see a row twice, because a batch
//! that fails is repeated in smaller ones.
mod outcome;
mod parameter;

pub(super) use parameter::{Argument, Present, Rest};

use crate::error::{Error, Result};
use crate::session::Session;
use crate::types::{Collation, Column, FieldType, Kind, Value, Values};
use outcome::Outcome;
use parameter::Parameter;
use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A row in the table of functions.
pub(crate) struct Kernel {
    pub(super) signatures: &'static [&'static str],
    pub(super) shape: fn() -> Shape,
    /// Appends the result for each row.
    pub(super) run: fn(&mut Call<'_>, &mut Values) -> Result<()>,
}

/// What a kernel takes and returns. `None` stands for any kind.
#[derive(Clone, Copy)]
pub(super) struct Shape {
    pub(super) parameters: &'static [Option<Kind>],
    /// Whether the last parameter takes any number of arguments.
    pub(super) is_variadic: bool,
    pub(super) result: Option<Kind>,
}

macro_rules! kernels {
    ($($($signature:ident)|+ => $function:expr),* $(,)?) => {
        &[$($crate::expr::kernel::Kernel {
            signatures: &[$(stringify!($signature)),+],
            shape: || $crate::expr::kernel::RowFunction::shape(&$function),
            run: |call, results| $crate::expr::kernel::for_each_row($function, call, results),
        }),*]
    };
}
pub(super) use kernels;

/// State that a call keeps between batches, by the position of the argument that it comes from.
pub(super) type Prepared = BTreeMap<usize, Arc<dyn Any + Send + Sync>>;

/// One use of a function in a request, while it works on a batch.
pub(crate) struct Call<'a> {
    pub(super) session: &'a mut Session,
    /// The signature, such as `LTInt`.
    pub(super) name: &'static str,
    /// The type of the result.
    pub(super) ty: &'a FieldType,
    pub(super) argument_types: &'a [FieldType],
    pub(super) metadata: &'a [u8],
    /// The sort keys of the constants in an `IN` list, in order. They are not among the arguments.
    pub(super) list: &'a [Value],
    pub(super) arguments: &'a [Column],
    /// For each row, whether its result is needed.
    pub(super) wanted: &'a [bool],
    pub(super) state: &'a mut Prepared,
}

impl Call<'_> {
    /// Returns the function's collation. TiDB puts it in the result's type, even if that is an integer.
    pub(super) fn collation(&self) -> Result<Collation> {
        self.ty.function_collation()
    }

    /// An absent argument counts as constant.
    pub(super) fn is_constant(&self, position: usize) -> bool {
        self.arguments.get(position).is_none_or(|it| it.is_constant)
    }

    /// Returns what `prepare` makes of the arguments at `positions`, such as a compiled pattern. If they
    /// are constants, it runs only once. `prepare` also returns the memory that its result takes.
    pub(super) fn prepared<T: Any + Send + Sync>(
        &mut self,
        positions: &[usize],
        prepare: impl FnOnce(&mut Self) -> Result<(T, usize)>,
    ) -> Result<Arc<T>> {
        let slot = positions.first().copied().unwrap_or_default();
        if let Some(state) = self.state.get(&slot) {
            return Arc::clone(state).downcast().map_err(|_| Error::wrong_types());
        }
        let (state, bytes) = prepare(self)?;
        let state = Arc::new(state);
        if positions.iter().all(|it| self.is_constant(*it)) {
            self.session.count_plan_bytes(bytes)?;
            self.state.insert(slot, state.clone());
        }
        Ok(state)
    }
}

/// A function that can be a kernel. `Marker` only keeps the implementations apart, and is inferred.
pub(super) trait RowFunction<'a, Marker> {
    type Outcome: Outcome;

    fn shape(&self) -> Shape;

    /// Returns `None` if an argument is NULL, and the function does not take that.
    fn apply(&self, row: usize, call: &mut Call<'a>) -> Option<Self::Outcome>;
}

/// Implements [`RowFunction`] for one number of parameters, with and without the call.
macro_rules! row_functions {
    ($($P:ident $position:literal),*) => {
        row_functions!(@one _call [$($P $position),*] [] [] fn($($P),*));
        row_functions!(@one call [$($P $position),*] [&mut Call<'a>] [call] (fn($($P),*),));
    };
    (@one $call:ident [$($P:ident $position:literal),*] [$($Last:ty)?] [$($last:ident)?] $Marker:ty) => {
        impl<'a, F, R: Outcome, $($P: Parameter<'a>),*> RowFunction<'a, $Marker> for F
        where
            F: Fn($($P,)* $($Last)?) -> R,
        {
            type Outcome = R;

            fn shape(&self) -> Shape {
                Shape {
                    parameters: const { &[$($P::ACCEPTS),*] },
                    is_variadic: [$($P::IS_VARIADIC),*].contains(&true),
                    result: R::KIND,
                }
            }

            #[inline]
            fn apply(&self, _row: usize, $call: &mut Call<'a>) -> Option<R> {
                Some(self($($P::bind($call.arguments, $position, _row)?,)* $($last)?))
            }
        }
    };
}

row_functions!();
row_functions!(A 0);
row_functions!(A 0, B 1);
row_functions!(A 0, B 1, C 2);
row_functions!(A 0, B 1, C 2, D 3);

pub(super) fn for_each_row<'a, Marker>(
    function: impl RowFunction<'a, Marker>,
    call: &mut Call<'a>,
    results: &mut Values,
) -> Result<()> {
    for (row, is_wanted) in call.wanted.iter().enumerate() {
        if *is_wanted && let Some(outcome) = function.apply(row, call) {
            outcome.append_to(results)?;
        } else {
            results.push_null();
        }
    }
    Ok(())
}
