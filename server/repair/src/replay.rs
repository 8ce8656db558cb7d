//! `troupe debug replay`: prints a recording, and says how its replay compares with it.
use std::io::Read;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};
use troupe_actors::replica::region_peer::replay::{Ending, replay};
use troupe_actors::runtime::observe::recording::{Cause, Recording};
use troupe_storage::failure::redact;
use troupe_terminal::CliError;
use troupe_terminal::output::write_line;

/// Far more than any recording has.
const MAX_FILE_BYTES: u64 = 64 << 20;

/// Runs `troupe debug replay`.
pub fn run(file: &Path, shows_data: bool) -> Result<(), CliError> {
    let mut bytes = Vec::new();
    std::fs::File::open(file)
        .and_then(|file| file.take(MAX_FILE_BYTES).read_to_end(&mut bytes))
        .map_err(|source| CliError::io(format!("cannot read {}", file.display()), source))?;
    let bytes = troupe_node::keys::decrypt(file, bytes)?;
    // The default hook would print the message, which may contain a key.
    std::panic::set_hook(Box::new(|info| {
        info.location().inspect(|place| eprintln!("panic at {place}"));
        if std::env::var_os("RUST_BACKTRACE").is_some() {
            eprintln!("{}", std::backtrace::Backtrace::capture());
        }
    }));
    let report = report(&bytes, shows_data);
    let report = report
        .map_err(|why| CliError::Corrupt(format!("cannot replay {}: {why}", file.display())))?;
    write_line(&report.text)?;
    write_line(&report.verdict.map_err(CliError::Failed)?)
}

/// What the command prints.
#[derive(Debug)]
pub struct Report {
    pub text: String,
    /// An error if the replay panicked or departed from the recording.
    pub verdict: Result<String, String>,
}

/// Replays the content of a recording's file, or says what is wrong with it.
pub fn report(file: &[u8], shows_data: bool) -> Result<Report, String> {
    let recording = Recording::decode(file)?;
    let text = |lines: &[String]| format!("{}\n\n{}\n", heading(&recording), lines.join("\n"));
    let Some(tape) = &recording.tape else {
        let verdict = "There is nothing to replay. Only Region replicas record their steps, while they are awake \
                       and `actors.recorder-bytes` has room. Steps of several MiB interrupt the recording.";
        let lines =
            [&["Its last inputs, oldest first:".to_owned()], &recording.inputs[..]].concat();
        return Ok(Report { text: text(&lines), verdict: Ok(verdict.to_owned()) });
    };
    let replayed = std::panic::catch_unwind(|| replay(tape, shows_data)).ok().and_then(Result::ok);
    let replayed = replayed.ok_or_else(|| {
        format!(
            "its state does not fit this build; use the build of Troupe {} that wrote it",
            recording.version
        )
    })?;
    let verdict = verdict(&recording.cause, replayed.ending, replayed.steps, shows_data);
    Ok(Report { text: text(&replayed.lines), verdict })
}

fn heading(Recording { actor, generation, at, cause, .. }: &Recording) -> String {
    let at = humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(at.get()));
    let what = match cause {
        Cause::Crash(panic) => format!("crashed at {at}: {panic}"),
        Cause::Quarantine(reason) => format!("was quarantined at {at}: {reason}"),
        Cause::Request => format!("was recorded at {at}"),
    };
    format!("{actor} (generation {generation}) {what}")
}

fn verdict(cause: &Cause, ending: Ending, step: usize, shows_data: bool) -> Result<String, String> {
    match ending {
        Ending::Panicked(panic) => {
            let how = if *cause == Cause::Crash(redact(&panic)) {
                "as recorded"
            } else {
                "unlike the recording"
            };
            Err(format!(
                "step {step} panics, {how}: {}",
                if shows_data { panic } else { redact(&panic) }
            ))
        }
        Ending::Diverged => {
            Err(format!("step {step} has a different result than in the recording"))
        }
        Ending::Survived => {
            Ok(format!("Step {step} panicked in the recording, but does not in this build."))
        }
        Ending::Unfinished => {
            Ok(format!("All steps match the recording, which was saved during step {step}."))
        }
        Ending::Complete if matches!(cause, Cause::Crash(_)) => {
            Ok("All steps match the recording. The actor then crashed outside its core.".to_owned())
        }
        Ending::Complete => Ok("All steps match the recording.".to_owned()),
    }
}

#[cfg(test)]
mod tests;
