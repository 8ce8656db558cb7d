//! How fields are written in expressions.
use super::string;
use cel::common::ast::{Expr as Syntax, IdedExpr, LiteralValue, operators};
use troupe_types::plain_json::{is_identifier, member_access};

/// Returns the text of `tree` if it only names something, as in `json.items[0].price`.
pub(super) fn name_of(tree: &IdedExpr) -> Option<String> {
    match &tree.expr {
        Syntax::Ident(name) => Some(name.clone()),
        Syntax::Select(select) if !select.test => {
            Some(name_of(&select.operand)? + &member_access(&select.field))
        }
        Syntax::Call(call) if call.func_name == operators::INDEX => {
            let [object, at] = &call.args[..] else { return None };
            let access = match &at.expr {
                Syntax::Literal(LiteralValue::Int(position)) => format!("[{}]", **position),
                _ => member_access(string(at)?),
            };
            Some(name_of(object)? + &access)
        }
        _ => None,
    }
}

/// Rewrites fields such as `json.first-name` with quotes. Returns the new text and the fields that changed.
pub(super) fn quote_fields(text: &str) -> (String, Vec<String>) {
    let is_in_path = |c: char| c.is_alphanumeric() || "._-$@".contains(c);
    let (mut quoted, mut fields, mut rest) = (String::new(), Vec::new(), text);
    while let Some(start) = rest.find("json.") {
        let (before, from) = rest.split_at(start);
        let mut path = &from[..from.find(|c| !is_in_path(c)).unwrap_or(from.len())];
        // Neither a subtraction of another field nor a call belongs to the name.
        if let Some((first, _)) = path.split_once("-json.") {
            path = first;
        } else if from[path.len()..].starts_with('(') {
            path = path.rsplit_once('.').map_or(path, |(object, _)| object);
        }
        let access = |name: &str| {
            if is_identifier(name) { format!(".{name}") } else { format!("['{name}']") }
        };
        let field = format!("json{}", path.split('.').skip(1).map(access).collect::<String>());
        quoted.extend([before, field.as_str()]);
        if field != path && !field.contains("['']") {
            fields.push(field);
        }
        rest = &from[path.len()..];
    }
    (quoted + rest, fields)
}
