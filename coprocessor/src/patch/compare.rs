//! Compares JSON values and adds numbers, both exactly.
use super::merge::fields;
use super::text::{Kind, Pointer, entries, operand, shortened, unquoted};
use super::{Budget, PatchError, check_depth};
use bigdecimal::BigDecimal;
use troupe_types::txn::patch::FieldTest;
use troupe_types::txn::session::Comparison;

/// Bounds the text and the exponent of a number. Every 64-bit float fits.
const MAX_DIGITS: usize = 1000;

/// Unlike a query's numbers, the result keeps its decimal places: 1.10 is not 1.1.
fn decimal(text: &str) -> Option<BigDecimal> {
    let number: BigDecimal = (text.len() <= MAX_DIGITS).then(|| text.parse().ok())??;
    (number.fractional_digit_count().unsigned_abs() <= MAX_DIGITS as u64).then_some(number)
}

fn too_long(what: impl std::fmt::Display) -> String {
    format!("{what} has more than {MAX_DIGITS} digits")
}

fn number_at(text: &str, path: &Pointer) -> Result<BigDecimal, PatchError> {
    match Kind::of(text) {
        Kind::Number => decimal(text).ok_or_else(|| PatchError::Unfit(too_long(path))),
        other => Err(other.instead_of("a number", path)),
    }
}

fn number_operand(text: &str) -> Result<BigDecimal, PatchError> {
    decimal(text.trim()).ok_or_else(|| {
        PatchError::Invalid(match Kind::of(text) {
            Kind::Number => too_long(shortened(text)),
            other => format!("{} is {}, not a number", shortened(text), other.name()),
        })
    })
}

pub(super) fn check_number(text: &str) -> Result<(), PatchError> {
    number_operand(text).map(drop)
}

/// Checks that the operand of an ordering has an order.
pub(super) fn check(test: &FieldTest) -> Result<(), PatchError> {
    match test {
        FieldTest::Exists(_) | FieldTest::Compare(Comparison::Eq | Comparison::Ne, _) => Ok(()),
        FieldTest::Compare(_, bound) => match Kind::of(bound) {
            Kind::String => Ok(()),
            Kind::Number => check_number(bound),
            other => Err(PatchError::Invalid(format!(
                "only numbers and strings have an order, and the bound is {}",
                other.name()
            ))),
        },
    }
}

/// Returns `number + by`, with as many decimal places as the longer of them, and no exponent.
pub(super) fn sum(number: &str, by: &str, path: &Pointer) -> Result<String, PatchError> {
    let (number, by) = (number_at(number, path)?, number_operand(by)?);
    let places = number.fractional_digit_count().max(by.fractional_digit_count()).max(0);
    let sum = (number + by).with_scale(places).to_plain_string();
    if sum.len() > MAX_DIGITS {
        return Err(PatchError::Unfit(too_long(format_args!("the sum for {path}"))));
    }
    Ok(sum)
}

/// Returns whether the value `found` at `path` passes `test`.
pub(super) fn holds(
    found: Option<&str>,
    path: &Pointer,
    test: &FieldTest,
    budget: &mut Budget,
) -> Result<bool, PatchError> {
    let (comparison, wanted) = match test {
        FieldTest::Exists(wanted) => return Ok(found.is_some() == *wanted),
        FieldTest::Compare(comparison, wanted) => (*comparison, operand(wanted, budget)?),
    };
    let Some(found) = found else { return Ok(comparison == Comparison::Ne) };
    let order = || match (Kind::of(found), Kind::of(wanted)) {
        (Kind::String, Kind::String) => Ok(unquoted(found).cmp(&unquoted(wanted))),
        (other, Kind::String) => Err(other.instead_of("a string", path)),
        _ => Ok(number_at(found, path)?.cmp(&number_operand(wanted)?)),
    };
    Ok(match comparison {
        Comparison::Eq => equal(found, wanted, 0, budget)?,
        Comparison::Ne => !equal(found, wanted, 0, budget)?,
        Comparison::Lt => order()?.is_lt(),
        Comparison::Le => order()?.is_le(),
        Comparison::Gt => order()?.is_gt(),
        Comparison::Ge => order()?.is_ge(),
    })
}

/// Completes the sentence "the field must …".
pub(super) fn wish(test: &FieldTest) -> String {
    let (comparison, wanted) = match test {
        FieldTest::Exists(true) => return "exist".to_owned(),
        FieldTest::Exists(false) => return "be missing".to_owned(),
        FieldTest::Compare(comparison, wanted) => (comparison, shortened(wanted)),
    };
    let relation = match comparison {
        Comparison::Eq => "be",
        Comparison::Ne => "not be",
        Comparison::Lt => "be less than",
        Comparison::Le => "be at most",
        Comparison::Gt => "be greater than",
        Comparison::Ge => "be at least",
    };
    format!("{relation} {wanted}")
}

/// Ignores spelling and the order of fields (RFC 6902, section 4.6).
fn equal(found: &str, wanted: &str, depth: usize, budget: &mut Budget) -> Result<bool, PatchError> {
    if found == wanted {
        return Ok(true);
    }
    check_depth(depth)?;
    budget.spend(found.len() + wanted.len())?;
    match (Kind::of(found), Kind::of(wanted)) {
        (Kind::Number, Kind::Number) => {
            Ok(decimal(found).zip(decimal(wanted)).is_some_and(|(a, b)| a == b))
        }
        (Kind::String, Kind::String) => Ok(unquoted(found) == unquoted(wanted)),
        (Kind::Array, Kind::Array) => {
            let mut rest = entries(wanted, 0);
            for entry in entries(found, 0) {
                let Some(other) = rest.next() else { return Ok(false) };
                if !equal(&found[entry.value], &wanted[other.value], depth + 1, budget)? {
                    return Ok(false);
                }
            }
            Ok(rest.next().is_none())
        }
        (Kind::Object, Kind::Object) => {
            let mut rest = fields(wanted)?;
            for entry in entries(found, 0) {
                let Some(other) = rest.swap_remove(&*entry.name(found)) else { return Ok(false) };
                if !equal(&found[entry.value], &wanted[other.value], depth + 1, budget)? {
                    return Ok(false);
                }
            }
            Ok(rest.is_empty())
        }
        _ => Ok(false),
    }
}
