//! Shows the result of `troupe ctl problems` and turns it into an exit code.
use serde_json::Value;
use troupe_terminal::CliError;

fn list<'a>(answer: &'a Value, name: &str) -> &'a [Value] {
    answer[name].as_array().map_or(&[], Vec::as_slice)
}

/// Names and errors come from clients and other servers, and must not control the terminal.
fn text(value: &Value) -> Option<String> {
    value.as_str().map(|text| text.replace(char::is_control, " "))
}

/// Renders a paragraph for each problem, and a line for each check that was not made.
pub(super) fn render(answer: &Value) -> String {
    let line = |item: &Value, names: [&str; 2]| {
        names.map(|name| text(&item[name]).unwrap_or_default()).join(": ")
    };
    let mut lines = Vec::new();
    for item in list(answer, "items") {
        lines.push(line(item, ["severity", "title"]));
        for (label, name) in
            [("why", "why"), ("error", "error"), ("next", "next_step"), ("see", "page")]
        {
            lines.extend(text(&item[name]).map(|text| format!("  {label:<5}  {text}")));
        }
        lines.push(String::new());
    }
    if lines.is_empty() {
        lines.push("no problem was found".to_owned());
    }
    let unchecked = list(answer, "unchecked").iter();
    lines.extend(unchecked.map(|item| format!("could not check {}", line(item, ["what", "why"]))));
    format!("{}\n", lines.join("\n").trim_end())
}

/// Fails unless everything was checked and is well.
pub(super) fn outcome(answer: &Value) -> Result<(), CliError> {
    if !answer["items"].is_array() {
        return Err(CliError::BadResponse("`items` is missing".to_owned()));
    }
    match (list(answer, "items").len(), list(answer, "unchecked")) {
        (0, []) => Ok(()),
        (0, _) => Err(CliError::Partial("some checks could not be made".to_owned())),
        (1, _) => Err(CliError::Failed("the cluster has 1 problem".to_owned())),
        (count, _) => Err(CliError::Failed(format!("the cluster has {count} problems"))),
    }
}
