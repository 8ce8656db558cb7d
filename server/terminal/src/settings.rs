//! The layers of a configuration that come from a file, the environment and `--set`.
use crate::error::CliError;
use crate::output::print_lossy;
use std::path::Path;
use troupe_config::Layers;

/// Applies the file and environment layers, which all commands that read a configuration share.
///
/// # Errors
/// Fails if the file cannot be read or a layer is invalid.
pub fn file_and_environment(
    layers: &mut Layers,
    file: Option<&Path>,
    environment: impl IntoIterator<Item = (String, String)>,
) -> Result<(), CliError> {
    if let Some(path) = file {
        layers.read_file(path)?;
    }
    let warn = |(name, _): &(String, String)| {
        if let Some(warning) = troupe_config::layers::misspelt_variable(name) {
            print_lossy(&format!("troupe: {warning}"));
        }
    };
    Ok(layers.environment(environment.into_iter().inspect(warn))?)
}

/// Applies the values of `--set`.
pub fn set(layers: &mut Layers, settings: &[String]) -> Result<(), CliError> {
    for setting in settings {
        let Some((key, value)) = setting.split_once('=') else {
            return Err(CliError::Usage(format!("--set {setting}: expected SECTION.KEY=VALUE")));
        };
        layers.flag(&format!("--set {key}"), key, value)?;
    }
    Ok(())
}
