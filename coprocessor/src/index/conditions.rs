//! Finds the parts of a filter that compare a field with constants. Ignoring a part is always safe.
use super::entry::{MAX_SORT_KEY_BYTES, sort_key};
use crate::expr::{constant, parse, string};
use crate::value::Value;
use cel::common::ast::{Expr as Syntax, IdedExpr, operators};
use std::collections::{BTreeMap, BTreeSet};
use troupe_types::key::successor;
use troupe_types::pd::indexes::FieldPath;
use troupe_types::{Key, KeyRange};

/// Parses a field such as `json.user.age` or `json['a-b']`.
#[must_use]
pub fn parse_field(text: &str) -> Option<FieldPath> {
    path(&parse(text).ok()?).filter(|path| !path.is_empty())
}

fn path(tree: &IdedExpr) -> Option<FieldPath> {
    let (object, name) = match &tree.expr {
        Syntax::Ident(root) if root == "json" => return Some(Vec::new()),
        Syntax::Select(select) if !select.test => (&*select.operand, select.field.as_str()),
        Syntax::Call(call) if call.func_name == operators::INDEX => {
            (call.args.first()?, string(call.args.get(1)?)?)
        }
        _ => return None,
    };
    let mut path = path(object)?;
    path.push(name.to_owned());
    Some(path)
}

/// The sort keys that fields have in all documents that match a filter.
#[derive(Default)]
pub(super) struct Conditions {
    pub(super) points: BTreeMap<FieldPath, BTreeSet<Vec<u8>>>,
    /// Never unbounded, but possibly empty.
    pub(super) ranges: BTreeMap<FieldPath, KeyRange>,
}

impl Conditions {
    pub(super) fn of(filter: Option<&str>) -> Self {
        let mut conditions = Self::default();
        if let Some(Ok(tree)) = filter.map(parse) {
            conditions.add(&tree);
        }
        conditions
    }

    /// Records what follows from `tree` being true.
    fn add(&mut self, tree: &IdedExpr) -> Option<()> {
        if let Some(field) = path(tree) {
            return self.compare(field, operators::EQUALS, &Value::Bool(true));
        }
        let Syntax::Call(call) = &tree.expr else { return None };
        let mut operands = call.target.as_deref().into_iter().chain(&call.args);
        let (left, right) = (operands.next()?, operands.next()?);
        match (call.func_name.as_str(), &right.expr) {
            (operators::LOGICAL_AND, _) => {
                self.add(left);
                self.add(right)
            }
            (operators::IN, Syntax::List(list)) => {
                let points = list.elements.iter().map(|it| Some(sort_key(&literal(it)?)));
                self.points.entry(path(left)?).or_insert(points.collect::<Option<_>>()?);
                Some(())
            }
            (operator, Syntax::Literal(_)) => self.compare(path(left)?, operator, &literal(right)?),
            (operator, _) => self.compare(path(right)?, mirrored(operator)?, &literal(left)?),
        }
    }

    fn compare(&mut self, field: FieldPath, operator: &str, value: &Value) -> Option<()> {
        let key = Key::from(sort_key(value));
        // Values of other types compare as null.
        let KeyRange { start, end } = KeyRange::prefix(&key[..1]);
        let is_exact = key.len() < MAX_SORT_KEY_BYTES;
        let range = match operator {
            operators::EQUALS => {
                self.points.insert(field, BTreeSet::from([key.into()]));
                return Some(());
            }
            operators::LESS if is_exact => KeyRange::new(start, key),
            operators::LESS | operators::LESS_EQUALS => KeyRange::new(start, successor(&key)),
            operators::GREATER if is_exact => KeyRange::new(successor(&key), end),
            operators::GREATER | operators::GREATER_EQUALS => KeyRange::new(key, end),
            "startsWith" => KeyRange::prefix(&key),
            _ => return None,
        };
        let known = self.ranges.entry(field).or_insert_with(|| range.clone());
        *known =
            KeyRange::new(range.start.max(known.start.clone()), range.end.min(known.end.clone()));
        Some(())
    }
}

fn literal(tree: &IdedExpr) -> Option<Value> {
    if let Syntax::Literal(literal) = &tree.expr { Some(constant(literal)) } else { None }
}

/// Returns the operator that gives the same result with its operands swapped.
fn mirrored(operator: &str) -> Option<&'static str> {
    Some(match operator {
        operators::EQUALS => operators::EQUALS,
        operators::LESS => operators::GREATER,
        operators::LESS_EQUALS => operators::GREATER_EQUALS,
        operators::GREATER => operators::LESS,
        operators::GREATER_EQUALS => operators::LESS_EQUALS,
        _ => return None,
    })
}
