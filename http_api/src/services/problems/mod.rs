//! The one list of what is wrong with the cluster, for `/v1/problems` and `/metrics`.
//!
//! A *survey* asks PD, every node and every Store a few questions, all at once and with a short timeout,
//! and never asks a Region. [`core`] turns the answers into findings, and names what it could not check.
//! A node runs one survey at a time, and only on demand.
pub mod core;
mod gather;

use crate::state::HttpState;
use crate::state::survey::Survey;
use actix_web::web;
use std::sync::Arc;
use std::time::Duration;

// The earlier path of an item that has moved.
pub use crate::state::recent::Surveys;

/// Requests that follow a survey this closely get its result.
const FRESH_FOR: Duration = Duration::from_secs(1);
/// The shortest interval between surveys for metrics, in seconds. Every node is scraped and asks every
/// other, so a larger cluster waits one second per node.
const MIN_SCRAPE_SECONDS: u64 = 10;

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
