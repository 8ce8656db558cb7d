//! The table of scalar functions. TiDB has one *signature* for each type that a function takes, such as `LTInt`
//! and `LTReal`. `data/signatures.txt` has the number and name of each in the protocol's enum `ScalarFuncSig`.
use super::kernel::Kernel;
use super::{
    arithmetic, cast, compare, control, date_add, json, json_edit, like, logic, math, misc, regexp,
    string, time, vector,
};
use crate::error::{Error, Result};
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// Each family of functions contributes its rows.
const FAMILIES: &[(&[Kernel], Form)] = &[
    (arithmetic::KERNELS, Form::Plain),
    (cast::KERNELS, Form::Cast),
    (compare::IN, Form::In),
    (compare::KERNELS, Form::Plain),
    (control::AND, Form::And),
    (control::CASE, Form::Case),
    (control::COALESCE, Form::Coalesce),
    (control::OR, Form::Or),
    (date_add::KERNELS, Form::Plain),
    (json::KERNELS, Form::Plain),
    (json_edit::KERNELS, Form::Plain),
    (like::KERNELS, Form::Plain),
    (logic::KERNELS, Form::Plain),
    (math::KERNELS, Form::Plain),
    (misc::KERNELS, Form::Plain),
    (regexp::KERNELS, Form::Plain),
    (string::KERNELS, Form::Plain),
    (time::KERNELS, Form::Plain),
    (vector::KERNELS, Form::Plain),
];

/// How the compiler treats the arguments of a function.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    Plain,
    /// Takes an enum or a set unconverted.
    Cast,
    /// Has its constants sorted in advance.
    In,
    // These evaluate an argument only for the rows that the earlier ones leave undecided.
    And,
    Or,
    Case,
    Coalesce,
}

#[derive(Clone, Copy)]
pub(super) struct Signature {
    pub(super) name: &'static str,
    pub(super) kernel: &'static Kernel,
    pub(super) form: Form,
}

/// Returns each signature by its number, or just its name if it has no kernel.
fn table() -> BTreeMap<i32, std::result::Result<Signature, &'static str>> {
    let mut by_name = BTreeMap::new();
    for &(kernels, form) in FAMILIES {
        for kernel in kernels {
            for &name in kernel.signatures {
                let previous = by_name.insert(name, Signature { name, kernel, form });
                assert!(previous.is_none(), "invariant: {name} has one kernel");
            }
        }
    }
    let entries = include_str!("../../data/signatures.txt").split_whitespace();
    let table = BTreeMap::from_iter(entries.filter_map(|entry| {
        let (number, name) = entry.split_once('=')?;
        Some((number.parse().ok()?, by_name.remove(name).ok_or(name)))
    }));
    assert!(by_name.is_empty(), "invariant: {:?} are signatures", by_name.keys());
    table
}

impl Signature {
    /// For the conversions that the compiler adds.
    pub(super) const CAST: Self =
        Self { name: "Cast", kernel: &cast::KERNELS[0], form: Form::Cast };

    pub(super) fn with_number(number: i32) -> Result<Self> {
        static TABLE: LazyLock<BTreeMap<i32, std::result::Result<Signature, &str>>> =
            LazyLock::new(table);
        match TABLE.get(&number) {
            Some(Ok(signature)) => Ok(*signature),
            Some(Err(name)) => Err(Error::unsupported(format!("the function {name}"))),
            None => Err(Error::unsupported(format!("the function {number}"))),
        }
    }
}
