//! `troupe ctl config check` and `explain`, which work on configuration files.
use serde_json::json;
use std::path::Path;
use troupe_config::{Layers, Loaded};
use troupe_terminal::CliError;
use troupe_terminal::cli::OutputFormat;
use troupe_terminal::output::{Cell, column, print_list};
use troupe_terminal::resources::Resources;
use troupe_terminal::settings::file_and_environment;

pub(super) fn check(file: &Path) -> Result<(), CliError> {
    load(Some(file))?.config.validate()?;
    eprintln!("troupe: {} is valid", file.display());
    Ok(())
}

fn load(file: Option<&Path>) -> Result<Loaded, CliError> {
    let mut layers = Layers::new();
    file_and_environment(&mut layers, file, std::env::vars())?;
    layers.size_for(Resources::of_this_process().machine());
    Ok(layers.load()?)
}

pub(super) fn explain(
    format: OutputFormat,
    file: Option<&Path>,
    prefix: &str,
) -> Result<(), CliError> {
    let keys = load(file)?.explain().into_iter().filter(|key| key.key.starts_with(prefix));
    let items: Vec<_> = keys
        .map(|key| json!({ "key": key.key, "value": key.value.map(|it| it.to_string()).unwrap_or_default(), "from": key.origin.to_string() }))
        .collect();
    if items.is_empty() {
        return Err(CliError::NotFound(format!("no key begins with `{prefix}`")));
    }
    let columns = [
        column("KEY", "/key", Cell::Plain),
        column("VALUE", "/value", Cell::Plain),
        column("FROM", "/from", Cell::Plain),
    ];
    print_list(format, &json!({ "items": items }), &columns)
}
