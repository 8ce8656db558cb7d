//! Decides the types of columns from their first cells, and converts cells to JSON.
//!
//! The type belongs to the column, so that the postcode `75001` is text if `01234` is.
use super::number::{self, Decimal};
use crate::error::{Cause, Error, quoted};
use crate::json::syntax::string;
use crate::notes::Notes;
use core::net::Ipv4Addr;

#[derive(Clone)]
pub(super) struct Column {
    pub(super) name: String,
    /// Starts at 1.
    pub(super) position: usize,
    pub(super) is_text: bool,
    /// Whether `""` is an empty text, rather than a gap.
    pub(super) keeps_empty: bool,
    pub(super) decimal: Option<Decimal>,
}

impl Column {
    /// Creates a column that suits `cells`, given with their lines.
    pub(super) fn infer<'a>(
        (name, position): (String, usize),
        cells: impl Iterator<Item = (u64, &'a str)> + Clone,
    ) -> Self {
        let values = cells.map(|(_, cell)| cell).filter(|cell| !number::is_missing(cell));
        let is_typed = |cell: &&str| number::is_number(cell) || number::boolean(cell).is_some();
        let (all, typed) = (values.clone().count(), values.clone().filter(is_typed).count());
        // With decimal commas, `192.168.100.200` is also a number.
        let addresses = values.clone().filter(|cell| cell.parse::<Ipv4Addr>().is_ok()).count();
        let is_text = values.clone().any(number::is_code)
            || (all > 0 && typed * 2 <= all)
            || addresses * 2 > all;
        let decimal = values.filter(|_| !is_text).find_map(number::proven_mark);
        Self { name, position, is_text, keeps_empty: is_text || all == 0, decimal }
    }

    /// Explains why a column is text, where a user might expect otherwise.
    pub(super) fn note_text<'a>(
        &self,
        cells: impl Iterator<Item = (u64, &'a str)> + Clone,
        notes: &mut Notes,
    ) {
        let values = cells.filter(|(_, cell)| !number::is_missing(cell));
        let count = |test: fn(&str) -> bool| values.clone().filter(|it| test(it.1)).count();
        let is_amount = |cell: &str| number::is_number(cell) || number::is_decorated(cell);
        let why = if count(number::is_code) > 0 {
            return;
        } else if count(is_amount) * 2 >= count(|_| true) {
            "is not a plain number"
        } else if count(number::is_local_date) > 0 {
            "is a date that will not sort as 2024-01-31 does"
        } else {
            return;
        };
        if let Some((line, cell)) = values.clone().find(|(_, cell)| !number::is_number(cell)) {
            let text = || format!("column {} is text; {} {why}", quoted(&self.name), quoted(cell));
            notes.add_for_column(("text", self.position), line, text);
        }
    }

    /// Converts a cell that is not a gap.
    pub(super) fn json(
        &mut self,
        cell: &str,
        (line, delimiter): (u64, u8),
        notes: &mut Notes,
    ) -> Result<String, Error> {
        if self.is_text || cell.is_empty() {
            return Ok(string(cell));
        }
        if let Some(boolean) = number::boolean(cell) {
            return Ok(boolean.to_owned());
        }
        let number = match self.decimal {
            Some(decimal) => number::parse(cell, decimal),
            None => self.number_without_mark(cell, line, delimiter)?,
        };
        Ok(number.unwrap_or_else(|| {
            let text = || {
                format!(
                    "{} in column {} was stored as text, like any other cell there that is not a \
                     number; --text makes the whole column text",
                    quoted(cell),
                    quoted(&self.name)
                )
            };
            notes.add_for_column(("mixed", self.position), line, text);
            string(cell)
        }))
    }

    fn number_without_mark(
        &mut self,
        cell: &str,
        line: u64,
        delimiter: u8,
    ) -> Result<Option<String>, Error> {
        let [point, comma] = [Decimal::Point, Decimal::Comma].map(|it| number::parse(cell, it));
        if point == comma {
            return Ok(point);
        }
        let decimal = match (number::proven_mark(cell), &point, &comma) {
            (Some(Decimal::Point), ..) => Decimal::Point,
            (Some(Decimal::Comma), ..) if delimiter != b',' => Decimal::Comma,
            // Semicolons are a sign of a country in which `1.234` is a whole number.
            (None, Some(_), _) if delimiter != b';' && cell.contains('.') => Decimal::Point,
            (None, None, _) if delimiter != b';' => return Ok(None),
            _ => {
                let [point, comma] =
                    [point, comma].map(|it| it.unwrap_or_else(|| "text".to_owned()));
                let message = format!(
                    "{} in column {} is ambiguous: it is {} with --decimal point, and {} with \
                     --decimal comma",
                    quoted(cell),
                    quoted(&self.name),
                    quoted(&point).trim_matches('`'),
                    quoted(&comma).trim_matches('`'),
                );
                return Err(Error::new(line, Cause::Option("decimal"), message));
            }
        };
        self.decimal = Some(decimal);
        Ok(if decimal == Decimal::Point { point } else { comma })
    }
}
