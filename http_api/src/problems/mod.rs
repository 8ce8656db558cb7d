//! The one list of what is wrong with the cluster, for `/v1/problems` and `/metrics`.
//!
//! A *survey* asks PD, every node and every Store a few questions, all at once and with a short timeout,
//! and never asks a Region. [`core`] turns the answers into findings, and names what it could not check.
//! A node runs one survey at a time, and only on demand.
pub mod core;
mod gather;

use self::core::{Kind, Severity, Survey};
use crate::metrics::{Sample, SampleKind};
use crate::state::HttpState;
use actix_web::web;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use troupe_types::Moment;

/// Requests that follow a survey this closely get its result.
const FRESH_FOR: Duration = Duration::from_secs(1);
/// The shortest interval between surveys for metrics, in seconds. Every node is scraped and asks every
/// other, so a larger cluster waits one second per node.
const MIN_SCRAPE_SECONDS: u64 = 10;

/// A node's latest survey.
#[derive(Default)]
pub struct Surveys {
    turn: Arc<tokio::sync::Mutex<()>>,
    /// With the time at which it finished.
    latest: Mutex<Option<(Moment, Arc<Survey>)>>,
}

impl Surveys {
    fn younger_than(&self, age: Duration, now: Moment) -> Option<Arc<Survey>> {
        let latest = self.latest.lock().clone();
        latest.filter(|(at, _)| now.since(*at) < age).map(|(_, survey)| survey)
    }

    /// Returns the metrics of the latest survey, with a zero for each kind that it did not find.
    pub(crate) fn samples(&self) -> Vec<Sample> {
        let Some((_, survey)) = self.latest.lock().clone() else { return Vec::new() };
        let gauge = |name, help, labels, count: usize| {
            let value = f64::from(u32::try_from(count).unwrap_or(u32::MAX));
            Sample { name, help, kind: SampleKind::Gauge, labels, value }
        };
        let help = "Checks that this node's latest search for problems could not make.";
        let mut samples =
            vec![gauge("troupe_problems_unchecked", help, Vec::new(), survey.unchecked.len())];
        for kind in Kind::ALL {
            for severity in [Severity::Critical, Severity::Warning] {
                let found = survey.findings.iter();
                let count = found.filter(|it| (it.kind, it.severity) == (kind, severity)).count();
                let labels = vec![
                    ("kind", kind.name().to_owned()),
                    ("severity", severity.name().to_owned()),
                ];
                let help = "Problems of the whole cluster that this node's latest search found.";
                samples.push(gauge("troupe_problems", help, labels, count));
            }
        }
        samples
    }
}

/// Returns a survey that has just finished. Takes about three seconds at most.
pub(crate) async fn current(state: &HttpState) -> Arc<Survey> {
    let _turn = state.surveys.turn.lock().await;
    match state.surveys.younger_than(FRESH_FOR, state.parts.env.now()) {
        Some(survey) => survey,
        None => survey(state).await,
    }
}

/// Starts a survey for the next scrape if one is due. Metrics must not wait for other nodes.
pub(crate) fn refresh(state: &web::Data<HttpState>) {
    let nodes = state.parts.service.nodes().len() as u64;
    let interval = Duration::from_secs(nodes.max(MIN_SCRAPE_SECONDS));
    if state.surveys.younger_than(interval, state.parts.env.now()).is_none()
        && let Ok(turn) = state.surveys.turn.clone().try_lock_owned()
    {
        let state = state.clone();
        actix_web::rt::spawn(async move { (survey(&state).await, turn).0 });
    }
}

async fn survey(state: &HttpState) -> Arc<Survey> {
    let survey = Arc::new(Survey::of(&Box::pin(gather::facts(&state.parts)).await));
    *state.surveys.latest.lock() = Some((state.parts.env.now(), survey.clone()));
    survey
}

#[cfg(test)]
mod tests;
