//! Random documents and queries, with nulls, wrong types and extreme values.
use super::model::{Datum, Document, Expr, Query};
use troupe_actors::runtime::env::Rng;
use troupe_coprocessor::Function;

/// Fields that are usually numbers, strings, booleans and arrays.
const FIELDS: [&str; 4] = ["n", "s", "b", "a"];
const NUMBERS: [&str; 10] = ["1", "2", "3", "-4", "7", "0", "2.5", "2.50", "1.0", "-0.125"];
const EXTREMES: [&str; 7] = [
    "9223372036854775807",
    "-9223372036854775808",
    "9223372036854775808",
    "3037000500",
    "1e20",
    "-1E-20",
    "0.1234567890123456789012",
];
const TEXTS: [&str; 7] = ["", "a", "ab", "aéb", "b", "é", "a \"b\""];

#[derive(Clone, Copy, PartialEq)]
enum Type {
    Number,
    Text,
    Bool,
    Array,
}

const TYPES: [Type; 4] = [Type::Number, Type::Text, Type::Bool, Type::Array];

/// Each form of expression, with its type and those of its operands.
const FORMS: &[(Type, &str, &[Type])] = {
    use Type::{Array, Bool, Number, Text};
    &[
        (Number, "$ + $", &[Number, Number]),
        (Number, "$ - $", &[Number, Number]),
        (Number, "$ * $", &[Number, Number]),
        (Number, "$ / $", &[Number, Number]),
        (Number, "$ % $", &[Number, Number]),
        (Number, "-$", &[Number]),
        (Number, "int($ * 1)", &[Number]),
        (Number, "size($)", &[Text]),
        (Number, "$[1]", &[Array]),
        (Number, "$ ? $ : $", &[Bool, Number, Number]),
        (Text, "$ + $", &[Text, Text]),
        (Text, "$.substring(1, 2)", &[Text]),
        (Array, "$ ? $ : $", &[Bool, Array, Text]),
        (Bool, "$ == $", &[Number, Number]),
        (Bool, "$ != $", &[Text, Text]),
        (Bool, "$ < $", &[Number, Number]),
        (Bool, "$ >= $", &[Text, Text]),
        (Bool, "$ && $", &[Bool, Bool]),
        (Bool, "$ || $", &[Bool, Bool]),
        (Bool, "!$", &[Bool]),
        (Bool, "$ == null", &[Number]),
        (Bool, "$ in [1, 2.5, 'ab']", &[Number]),
        (Bool, "$.contains($)", &[Text, Text]),
        (Bool, "$.matches(r'^a.*b\\z')", &[Text]),
        (Bool, "$.exists(x, x > 1)", &[Array]),
    ]
};

pub struct Random(pub Box<dyn Rng>);

impl Random {
    pub fn below(&mut self, end: usize) -> usize {
        self.0.between(0, end as u64) as usize
    }

    pub fn one_in(&mut self, odds: usize) -> bool {
        self.below(odds) == 0
    }

    pub fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }

    fn list<T>(&mut self, min: usize, max: usize, make: impl Fn(&mut Self) -> T) -> Vec<T> {
        (0..min + self.below(max - min + 1)).map(|_| make(self)).collect()
    }

    /// Returns a value and one way to write it as JSON.
    fn value(&mut self, of: Type) -> (Datum, String) {
        let value = match of {
            Type::Number => {
                let text = if self.one_in(8) { self.pick(&EXTREMES) } else { self.pick(&NUMBERS) };
                return (Datum::Number(text.parse().unwrap()), text.to_owned());
            }
            Type::Text => Datum::Text(self.pick(&TEXTS).to_owned()),
            Type::Bool => Datum::Bool(self.one_in(2)),
            Type::Array => Datum::Pair(self.below(3) as u8, self.below(3) as u8),
        };
        let text = value.to_string();
        (
            value,
            if self.one_in(2) { text.replace(',', " , ").replace('é', "\\u00e9") } else { text },
        )
    }

    fn usually(&mut self, expected: Type) -> Type {
        if self.one_in(8) { self.pick(&TYPES) } else { expected }
    }

    pub fn document(&mut self) -> Document {
        // Long values are stored apart from their commit records.
        let mut members = vec![format!("\"filler\":\"{}\"", "x".repeat(self.pick(&[0, 0, 300])))];
        let mut fields = std::collections::BTreeMap::new();
        for (name, expected) in FIELDS.into_iter().zip(TYPES) {
            let of = self.usually(expected);
            let (value, text) = match self.below(12) {
                0 => continue,
                1 => (Datum::Null, "null".to_owned()),
                _ => self.value(of),
            };
            members.push(format!("\"{name}\": {text}"));
            fields.insert(name, value);
        }
        let mut text = format!("{{{}}}", members.join(","));
        if self.one_in(20) {
            text.pop();
            fields.clear();
        }
        Document { text, fields }
    }

    fn expr(&mut self, expected: Type, depth: usize) -> Expr {
        let of = self.usually(expected);
        if depth > 0 && !self.one_in(3) {
            let forms: Vec<_> = FORMS.iter().filter(|form| form.0 == of).collect();
            let (_, form, operands) = self.pick(&forms);
            return Expr::Call(form, operands.iter().map(|of| self.expr(*of, depth - 1)).collect());
        }
        match self.below(6) {
            0 | 1 if of != Type::Array => Expr::Constant(self.value(of).0),
            2 if of == Type::Text => Expr::Key,
            _ => Expr::Field(FIELDS[of as usize]),
        }
    }

    fn any_expr(&mut self) -> Expr {
        let (of, depth) = (
            self.pick(&[Type::Number, Type::Number, Type::Text, Type::Bool, Type::Array]),
            self.below(3),
        );
        match self.expr(of, depth) {
            // A query cannot sort or group by a constant.
            Expr::Constant(_) => self.any_expr(),
            expr => expr,
        }
    }

    fn aggregate(&mut self) -> (Function, Expr) {
        match self.pick(&Function::ALL) {
            Function::Checksum => (Function::Checksum, Expr::Key),
            function if self.one_in(2) => (function, self.expr(Type::Number, 1)),
            function => (function, self.any_expr()),
        }
    }

    /// Often compares a field with a constant, which an index can look up.
    fn filter(&mut self) -> Expr {
        let of = self.pick(&[Type::Number, Type::Text, Type::Bool]);
        match self.below(6) {
            0 => Expr::Call("$ && $", vec![self.filter(), self.filter()]),
            1 | 2 => {
                let mut operands =
                    vec![Expr::Field(FIELDS[of as usize]), Expr::Constant(self.value(of).0)];
                operands.rotate_left(self.below(2));
                Expr::Call(self.pick(&["$ == $", "$ < $", "$ >= $"]), operands)
            }
            _ => self.expr(Type::Bool, 3),
        }
    }

    pub fn query(&mut self) -> Query {
        let is_grouped = self.one_in(2);
        let columns = self.list(usize::from(!is_grouped), 2, Self::any_expr);
        let aggregates =
            is_grouped.then(|| self.list(usize::from(columns.is_empty()), 3, Self::aggregate));
        let width = columns.len() + aggregates.as_ref().map_or(0, Vec::len);
        Query {
            filter: (!self.one_in(3)).then(|| self.filter()),
            order: self.list(0, 2, |random| (random.below(width), random.one_in(2))),
            limit: self.one_in(2).then(|| 1 + self.below(20)),
            columns,
            aggregates,
        }
    }
}
