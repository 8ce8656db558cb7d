//! Renders JSON as human-readable tables.
use comfy_table::{Table, presets};
use serde_json::Value;
use troupe_config::ByteSize;
use troupe_json::txn::when::WallTime;
use troupe_types::UnixMillis;

/// How a value is formatted in a cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cell {
    /// No special formatting.
    Plain,
    /// A number of bytes.
    Bytes,
    /// Microseconds, shown as milliseconds.
    Micros,
    /// Milliseconds since the Unix epoch, shown as an RFC 3339 time.
    Time,
    /// A Region's replicas as `peer@store`, with `?` marking learners.
    Peers,
    /// An object as `name=value` pairs, after its `kind`.
    Pairs,
    /// The replicas of a placement rule, as in `2 voters (zone=a), 1 learner`.
    Replicas,
    /// An object's `space` and `keyspace`, as in `kv` or `raw@7`.
    Space,
    /// The grants of a role, as in `write kv:shop/, read raw:`.
    Grants,
}

/// A column of a table.
#[derive(Clone, Copy, Debug)]
pub struct Column {
    title: &'static str,
    pointer: &'static str,
    cell: Cell,
}

/// Defines a column that shows each item's value at a JSON pointer.
#[must_use]
pub const fn column(title: &'static str, pointer: &'static str, cell: Cell) -> Column {
    Column { title, pointer, cell }
}

/// Renders `items` as a table, one per row.
#[must_use]
pub fn table(columns: &[Column], items: &[Value]) -> String {
    let row = |item: &Value| {
        let cell = |column: &Column| {
            item.pointer(column.pointer).map_or("-".to_owned(), |value| text(value, column.cell))
        };
        columns.iter().map(cell).collect()
    };
    grid(
        columns.iter().map(|column| column.title.to_owned()).collect(),
        items.iter().map(row).collect(),
    )
}

/// Aligns cells under their titles.
pub fn grid(titles: Vec<String>, rows: Vec<Vec<String>>) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header(titles).add_rows(rows);
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    table.trim_fmt() + "\n"
}

/// Renders an object as `name: value` lines, indenting nested lists and objects.
pub(super) fn fields(answer: &Value) -> String {
    let mut lines = String::new();
    push_fields(&mut lines, answer, 0);
    lines
}

fn push_fields(lines: &mut String, value: &Value, depth: usize) {
    let Value::Object(object) = value else {
        lines.push_str(&format!("{}\n", text(value, Cell::Plain)));
        return;
    };
    let indent = "  ".repeat(depth);
    for (name, value) in object {
        match value {
            Value::Object(inner) if !inner.is_empty() => {
                lines.push_str(&format!("{indent}{name}:\n"));
                push_fields(lines, value, depth + 1);
            }
            Value::Array(items) if items.iter().any(Value::is_object) => {
                lines.push_str(&format!("{indent}{name}:\n"));
                for item in items {
                    lines.push_str(&format!("{indent}  - {}\n", one_line(item)));
                }
            }
            Value::Null
            | Value::Bool(_)
            | Value::Number(_)
            | Value::String(_)
            | Value::Array(_)
            | Value::Object(_) => {
                lines.push_str(&format!("{indent}{name}: {}\n", text(value, Cell::Plain)));
            }
        }
    }
}

/// Formats a value as a plain table cell.
pub fn cell(value: &Value) -> String {
    text(value, Cell::Plain)
}

fn one_line(value: &Value) -> String {
    let Value::Object(object) = value else { return text(value, Cell::Plain) };
    let parts = object.iter().map(|(name, value)| format!("{name}={}", text(value, Cell::Plain)));
    parts.collect::<Vec<_>>().join("  ")
}

fn text(value: &Value, cell: Cell) -> String {
    match (cell, value) {
        (Cell::Bytes, Value::Number(number)) => match number.as_u64() {
            Some(bytes) => size(bytes),
            None => number.to_string(),
        },
        (Cell::Micros, Value::Number(us)) => format!("{:.2}", us.as_f64().unwrap_or(0.0) / 1000.0),
        (Cell::Time, Value::Number(ms)) => {
            WallTime(UnixMillis(ms.as_u64().unwrap_or(0))).to_string()
        }
        (Cell::Peers, Value::Array(peers)) => peers.iter().map(peer).collect::<Vec<_>>().join(" "),
        (Cell::Peers, Value::Object(_)) => peer(value),
        (Cell::Pairs, Value::Object(object)) if !object.is_empty() => {
            let others = object.iter().filter(|(name, _)| *name != "kind");
            let pairs =
                others.map(|(name, value)| format!("{}={}", visible(name), self::cell(value)));
            object
                .get("kind")
                .map(self::cell)
                .into_iter()
                .chain(pairs)
                .collect::<Vec<_>>()
                .join(" ")
        }
        (Cell::Replicas, Value::Array(sets)) => {
            sets.iter().map(replicas).collect::<Vec<_>>().join(", ")
        }
        (Cell::Space, Value::Object(object)) => {
            let keyspace = object.get("keyspace").map(|id| format!("@{id}"));
            self::cell(&value["space"]) + &keyspace.unwrap_or_default()
        }
        (Cell::Grants, Value::Array(grants)) if !grants.is_empty() => {
            let one = |it: &Value| {
                let (allow, prefix) = (self::cell(&it["allow"]), self::cell(&it["prefix"]));
                format!("{allow} {}:{prefix}", text(it, Cell::Space))
            };
            grants.iter().map(one).collect::<Vec<_>>().join(", ")
        }
        (_, Value::Null) => "-".to_owned(),
        (_, Value::String(text)) => visible(text),
        (_, Value::Array(items)) if items.is_empty() => "-".to_owned(),
        (_, Value::Array(items)) => items.iter().map(text_of_part).collect::<Vec<_>>().join(" "),
        (_, Value::Object(object)) if object.is_empty() => "-".to_owned(),
        (_, Value::Object(_)) => text_of_part(value),
        (_, Value::Bool(_) | Value::Number(_)) => value.to_string(),
    }
}

/// Formats binary data as `hex:…` or `b64:…`, and other objects as JSON.
fn text_of_part(value: &Value) -> String {
    let single = value.as_object().filter(|object| object.len() == 1);
    match (single.and_then(|object| object.iter().next()), value) {
        (Some((tag, Value::String(text))), _) if ["hex", "b64"].contains(&tag.as_str()) => {
            format!("{tag}:{text}")
        }
        (_, Value::String(text)) => visible(text),
        _ => value.to_string(),
    }
}

/// Escapes control characters, so that a stored value cannot move the cursor or ring the bell.
fn visible(text: &str) -> String {
    let plain = text.chars().all(|c| !c.is_control());
    if plain { text.to_owned() } else { text.escape_debug().to_string() }
}

fn peer(peer: &Value) -> String {
    let number = |name| peer.get(name).and_then(Value::as_u64).unwrap_or_default();
    let learner = peer.get("role").and_then(Value::as_str).is_some_and(|role| role == "learner");
    format!("{}@{}{}", number("id"), number("store"), if learner { "?" } else { "" })
}

fn replicas(set: &Value) -> String {
    let plural = if set["count"] == 1 { "" } else { "s" };
    let is_free = set["constraints"].as_array().is_none_or(Vec::is_empty);
    let constraints =
        if is_free { String::new() } else { format!(" ({})", cell(&set["constraints"])) };
    format!("{} {}{plural}{constraints}", set["count"], cell(&set["role"]))
}

/// Formats a size with at most one decimal, which is enough to compare sizes at a glance.
pub fn size(bytes: u64) -> String {
    let (unit, name) = match bytes {
        0..1024 => return ByteSize(bytes).to_string(),
        1024..0x10_0000 => (1_u64 << 10, "KiB"),
        0x10_0000..0x4000_0000 => (1 << 20, "MiB"),
        0x4000_0000.. => (1 << 30, "GiB"),
    };
    format!("{}.{}{name}", bytes / unit, bytes % unit * 10 / unit)
}
