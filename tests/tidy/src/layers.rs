//! The order of the modules inside a crate or a folder. A module may use only those after it.
use super::Finding;
use super::source::Source;

/// The modules of one folder, from top to bottom.
pub struct Layers {
    /// A crate's `src`, or a folder below it. The folder's own `lib.rs`, `main.rs` or `mod.rs` may use all.
    pub folder: &'static str,
    pub modules: &'static [&'static str],
}

/// The folders whose order is checked.
pub const LAYERS: &[Layers] = &[
    Layers {
        folder: "http_api/src",
        modules: &[
            "compat",
            "server",
            "openapi",
            "routes",
            "services",
            "gate",
            "state",
            "limits",
            "metrics",
            "profile",
            "operation",
            "json",
            "error",
        ],
    },
    Layers {
        folder: "http_api/src/services",
        modules: &[
            "import",
            "export",
            "scan",
            "folders",
            "txn",
            "rows",
            "range",
            "precondition",
            "space",
            "pd",
            "scrapes",
            "problems",
            "traces",
            "trace_view",
        ],
    },
    Layers {
        folder: "server/node/src",
        modules: &[
            "doctor", "start", "boot", "node", "certs", "keys", "logs", "profile", "files", "sys",
            "cli",
        ],
    },
];

impl Layers {
    /// Reports unlisted modules, and paths that lead upward. A path through a name that is not listed
    /// is reported too, because a re-export can lead anywhere. Tests may use any module.
    #[must_use]
    pub fn violations(&self, sources: &[Source]) -> Vec<Finding> {
        let prefix = format!("{}/", self.folder);
        let inside: Vec<_> =
            sources.iter().filter(|it| it.is_product() && it.path.starts_with(&prefix)).collect();
        if inside.is_empty() {
            let problem = "this folder has layers but no code: was it moved?".to_owned();
            return vec![Finding { path: self.folder.to_owned(), line: 0, problem }];
        }
        let base = module_of(&prefix);
        inside.into_iter().flat_map(|source| self.check(source, &base)).collect()
    }

    fn check(&self, source: &Source, base: &[&str]) -> Vec<Finding> {
        let finding = |line, problem| Finding { path: source.path.clone(), line, problem };
        let rank = |name: &str| self.modules.iter().position(|it| *it == name);
        let module = module_of(&source.path);
        let Some(own) = module.get(base.len()) else { return Vec::new() };
        let Some(own_rank) = rank(own) else {
            return vec![finding(0, format!("add `{own}` to the layers of {}", self.folder))];
        };
        let lines = source.code_lines();
        let problem_of = |(line, path): Reference| {
            let used = path.strip_prefix(base)?.first()?;
            let problem = match rank(used) {
                Some(rank) if rank >= own_rank => return None,
                Some(_) => format!("`{own}` lies below `{used}`: move what it needs down"),
                None => format!("`{used}` is not a layer: name the module that defines it"),
            };
            Some(finding(line, problem))
        };
        references(&tokens(&lines), &module).into_iter().filter_map(problem_of).collect()
    }
}

/// Returns the path from the crate's root to the module in a file, or in a folder that ends in `/`.
fn module_of(path: &str) -> Vec<&str> {
    let inside = path.rsplit_once("/src/").map_or(path, |(_, inside)| inside);
    let parts = inside.split('/').filter(|it| !["", "lib.rs", "main.rs", "mod.rs"].contains(it));
    parts.map(|it| it.trim_end_matches(".rs")).collect()
}

/// A line number, and a word, `::` or another single character.
type Token<'a> = (usize, &'a str);
/// A line number, and a path from the crate's root.
type Reference<'a> = (usize, Vec<&'a str>);

fn is_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

fn tokens(lines: &[(usize, String)]) -> Vec<Token<'_>> {
    let mut tokens = Vec::new();
    for (line, code) in lines {
        let mut rest = code.trim_start();
        while let Some(first) = rest.chars().next() {
            let length = match rest.find(|c| !is_word(c)).unwrap_or(rest.len()) {
                0 if rest.starts_with("::") => 2,
                0 => first.len_utf8(),
                word => word,
            };
            tokens.push((*line, &rest[..length]));
            rest = rest[length..].trim_start();
        }
    }
    tokens
}

/// Resolves every path that begins with `crate::` or `super::` in the file of `module`.
fn references<'a>(mut tokens: &[Token<'a>], module: &[&'a str]) -> Vec<Reference<'a>> {
    let mut found = Vec::new();
    // One entry for each open brace, with a name if it begins an inline module.
    let mut braces: Vec<Option<&str>> = Vec::new();
    loop {
        tokens = match tokens {
            [] => return found,
            [(_, "crate" | "super"), (_, "::"), ..] => {
                let here = module.iter().chain(braces.iter().flatten()).copied().collect();
                read_tree(tokens, here, &mut found)
            }
            [(_, "mod"), (_, name), (_, "{"), rest @ ..] => {
                braces.push(Some(name));
                rest
            }
            [(_, token), rest @ ..] => {
                match *token {
                    "{" => braces.push(None),
                    "}" => drop(braces.pop()),
                    _ => {}
                }
                rest
            }
        };
    }
}

/// Reads a path that continues `path`, and any list in braces at its end. Returns the tokens after it.
fn read_tree<'a, 't>(
    tokens: &'t [Token<'a>],
    mut path: Vec<&'a str>,
    found: &mut Vec<Reference<'a>>,
) -> &'t [Token<'a>] {
    let [(line, token), rest @ ..] = tokens else { return tokens };
    match *token {
        "{" => return read_list(rest, &path, found),
        "crate" => path.clear(),
        "super" => drop(path.pop()),
        "self" => {}
        name => path.push(name),
    }
    if let [(_, "::"), rest @ ..] = rest {
        return read_tree(rest, path, found);
    }
    found.push((*line, path));
    rest
}

fn read_list<'a, 't>(
    mut tokens: &'t [Token<'a>],
    path: &[&'a str],
    found: &mut Vec<Reference<'a>>,
) -> &'t [Token<'a>] {
    loop {
        tokens = match tokens {
            [] => return tokens,
            [(_, "}"), rest @ ..] => return rest,
            [(_, ","), rest @ ..] | [(_, "as"), _, rest @ ..] => rest,
            _ => read_tree(tokens, path.to_vec(), found),
        };
    }
}

#[cfg(test)]
mod tests;
