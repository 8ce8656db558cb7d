//! Expressions: CEL's syntax, with SQL's treatment of nulls.
//!
//! | file | subject |
//! |---|---|
//! | `parse`, `compile` | from text to [`Expr`] |
//! | `names` | how fields are written |
//! | `inputs` | the columns that expressions read from rows |
//! | `eval` | evaluates an expression for many rows at once |
//! | `functions`, `pattern` | operators and functions; regular expressions |
mod compile;
mod eval;
mod functions;
mod inputs;
mod names;
mod parse;
mod pattern;

pub(crate) use compile::{Compiler, constant, string};
pub(crate) use eval::{Column, Fuel, Scope};
pub(crate) use inputs::{Columns, Input, Inputs};
pub(crate) use parse::{module_names, parse};
pub(crate) use pattern::Patterns;

use crate::user_code::UserFunction;
use crate::value::Value;
use functions::{Binary, Unary};
use pattern::Pattern;
use std::collections::BTreeSet;
use std::rc::Rc;

pub(crate) enum Expr {
    Constant(Value),
    /// Level 0 has the inputs. Each enclosing quantifier adds a level, whose only column is its variable.
    Column {
        level: usize,
        index: usize,
    },
    Unary(Unary, Box<Expr>),
    Binary(Binary, Box<[Expr; 2]>),
    /// A function that needs operands of one type, and the position of its watch.
    Compare(Binary, Box<[Expr; 2]>, usize),
    /// A member of an object other than the document, and the position of its watch if it has one.
    Member(Box<Expr>, String, Option<usize>),
    Wasm(UserFunction, Vec<Expr>),
    Matches(Rc<Pattern>, Box<Expr>),
    /// `in` with a list of constants, and the position of its watch.
    InList(BTreeSet<Value>, Box<Expr>, usize),
    /// `in` with an array or object.
    In(Box<[Expr; 2]>),
    /// `||` if `decisive` is true, otherwise `&&`. An operand with that value decides the result.
    Logic {
        decisive: bool,
        operands: Box<[Expr; 2]>,
    },
    /// `exists` if `decisive` is true, otherwise `all`.
    Quantifier {
        decisive: bool,
        array: Box<Expr>,
        test: Box<Expr>,
    },
    /// `condition ? then : otherwise`.
    Conditional(Box<[Expr; 3]>),
}
