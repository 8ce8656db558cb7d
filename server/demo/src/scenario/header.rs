//! Parses the header comment of a scenario script.
use std::time::Duration;

/// A scenario's title and requirements.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    /// What the scenario demonstrates.
    pub title: String,
    /// Number of nodes in the cluster.
    pub nodes: u32,
    /// Initial number of Regions in each key space.
    pub regions: u32,
    /// Further arguments for `troupe demo`, from any number of `# options:` lines.
    pub options: Vec<String>,
    /// Time limit for the script, excluding cluster startup.
    pub timeout: Duration,
    /// Whether the script needs little CPU time, so that others may run beside it.
    pub is_parallel: bool,
}

impl Header {
    /// Parses the comment lines at the top of a script.
    ///
    /// # Errors
    /// Returns a user-facing message if a line is missing or invalid.
    pub fn parse(script: &str) -> Result<Self, String> {
        let opening: Vec<&str> = script.lines().take_while(|line| line.starts_with('#')).collect();
        let field = |name: &str| {
            let found = opening.iter().find_map(|line| line.strip_prefix(&format!("# {name}: ")));
            found.map(str::trim).ok_or_else(|| format!("the line `# {name}: …` is missing"))
        };
        let count = |name: &str| {
            let text = field(name)?;
            let number = text.parse::<u32>().ok().filter(|number| *number > 0);
            number.ok_or_else(|| format!("`# {name}: {text}` is not a positive integer"))
        };
        let options = opening.iter().filter_map(|line| line.strip_prefix("# options: "));
        Ok(Self {
            title: field("title")?.to_owned(),
            nodes: count("nodes")?,
            regions: count("regions")?,
            options: options.flat_map(str::split_whitespace).map(str::to_owned).collect(),
            timeout: troupe_config::units::duration::from_text(field("timeout")?)?,
            is_parallel: field("parallel") == Ok("yes"),
        })
    }
}
