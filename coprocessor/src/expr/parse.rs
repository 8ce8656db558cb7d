//! Parses CEL, and explains syntax errors.
use crate::error::shortened;
use crate::number::Number;
use cel::common::ast::IdedExpr;
use cel::parser::ParseErrors;
use cel::parser::pratt_parser::{Lexer, PrattParser, TokenKind};

/// Maximum nesting of an expression. Parsing and evaluation are recursive.
pub(super) const MAX_DEPTH: u16 = 48;
/// Maximum number of operators, dots and brackets in an expression. The parser does not limit chains
/// such as `1 + 1 + …`, and dropping a deep enough tree would overflow the stack.
const MAX_SYMBOLS: usize = 256;

/// Words from SQL, and what to write instead.
const SQL_HINTS: [(&str, &str); 10] = [
    ("=", "`==`"),
    ("<>", "`!=`"),
    ("and", "`&&`"),
    ("or", "`||`"),
    ("not", "`!`"),
    ("is", "`== null` or `!= null`"),
    ("like", "`startsWith`, `contains` or `matches`"),
    ("between", "`>=` and `<=`"),
    ("in (", "`in ['a', 'b']`"),
    ("desc", "`{\"desc\":COLUMN}`"),
];

pub(crate) fn parse(text: &str) -> Result<IdedExpr, String> {
    check_tokens(text)?;
    let parser = PrattParser::new().max_recursion_depth(MAX_DEPTH).error_recovery_limit(1);
    parser.parse(text).map_err(|failure| explain(text, &failure))
}

/// Returns each `NAME` in `wasm.NAME`.
pub(crate) fn module_names(text: &str) -> Vec<&str> {
    if !text.contains("wasm") {
        return Vec::new();
    }
    let mut lexer = Lexer::new(text);
    let tokens = std::iter::repeat_with(|| lexer.lex()).take(text.len());
    let words = tokens.filter_map(|token| text.get(token.start..token.end));
    let words: Vec<_> =
        std::iter::once("").chain(words.filter(|it| !it.trim().is_empty())).collect();
    words
        .windows(4)
        .filter(|it| it[0] != "." && it[1..3] == ["wasm", "."])
        .map(|it| it[3])
        .collect()
}

fn explain(text: &str, failure: &ParseErrors) -> String {
    // An error without a position only says that the parser gave up.
    let Some(first) = failure.errors.iter().min_by_key(|error| (error.pos.0 == 0, error.pos))
    else {
        return "syntax error".to_owned();
    };
    let message = first.msg.trim_start_matches("Syntax error: ");
    let message = match message
        .strip_prefix("mismatched input ")
        .and_then(|it| it.rsplit_once(" expecting "))
    {
        Some(("'<EOF>'", _)) => "the expression is incomplete".to_owned(),
        Some((token, _)) => format!("unexpected {}", shortened(token)),
        None => shortened(message),
    };
    let hint = sql_hint(text).map(|instead| format!("; use {instead}")).unwrap_or_default();
    format!("syntax error at column {}: {message}{hint}", first.pos.1)
}

fn sql_hint(text: &str) -> Option<&'static str> {
    let spaced = format!(" {} ", text.to_lowercase());
    let has = |word: &str| {
        spaced.contains(&format!(" {word}{}", if word.ends_with('(') { "" } else { " " }))
    };
    SQL_HINTS.into_iter().find(|(word, _)| has(word)).map(|(_, instead)| instead)
}

/// Rejects what the parser would not handle safely or exactly.
fn check_tokens(text: &str) -> Result<(), String> {
    use TokenKind::*;
    let (mut lexer, mut symbols) = (Lexer::new(text), 0);
    while symbols <= MAX_SYMBOLS {
        let token = lexer.lex();
        match token.kind {
            TokEnd => return Ok(()),
            TokFloat => check_decimal(&text[token.start..token.end])?,
            TokWhitespace | TokComma | TokIdent | TokInt | TokUint | TokString | TokBytes => {}
            _ => symbols += 1,
        }
    }
    Err(format!("the expression has more than {MAX_SYMBOLS} operators, dots and brackets"))
}

/// The parser reads a decimal literal as a float, which must not change it.
fn check_decimal(literal: &str) -> Result<(), String> {
    if Number::parse(literal) == literal.parse().ok().and_then(decimal) {
        return Ok(());
    }
    let literal = shortened(literal);
    Err(format!("{literal} has too many digits for a literal; write decimal('{literal}')"))
}

/// Returns the shortest decimal that rounds to `float`.
pub(super) fn decimal(float: f64) -> Option<Number> {
    Number::parse(&float.to_string())
}
