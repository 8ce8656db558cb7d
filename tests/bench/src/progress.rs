//! Reports progress on stderr: a bar on a terminal, otherwise one line per measurement.
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use std::io::IsTerminal;
use std::time::Duration;

/// Tracks progress through the measurements of a run.
pub struct Steps {
    bar: Option<ProgressBar>,
    count: usize,
    done: usize,
}

impl Steps {
    /// Starts tracking `count` measurements.
    #[must_use]
    pub fn new(count: usize) -> Self {
        let bar = std::io::stderr().is_terminal().then(|| {
            let length = Some(count as u64);
            let bar = ProgressBar::with_draw_target(length, ProgressDrawTarget::stderr());
            let style = "{spinner} {elapsed_precise} {bar:24} {pos}/{len}, {eta} left: {wide_msg}";
            if let Ok(style) = ProgressStyle::with_template(style) {
                bar.set_style(style);
            }
            bar.enable_steady_tick(Duration::from_millis(200));
            bar
        });
        Self { bar, count, done: 0 }
    }

    /// Shows the current activity.
    pub fn say(&self, what: &str) {
        if let Some(bar) = &self.bar {
            bar.set_message(what.to_owned());
        }
    }

    /// Counts a finished measurement and prints its summary.
    pub fn done(&mut self, what: &str) {
        self.done += 1;
        match &self.bar {
            Some(bar) => {
                bar.inc(1);
                bar.println(what);
            }
            None => eprintln!("[{}/{}] {what}", self.done, self.count),
        }
    }

    /// Clears the progress bar.
    pub fn finish(self) {
        if let Some(bar) = self.bar {
            bar.finish_and_clear();
        }
    }
}
