//! Tells clients whether this node's Stores are sick.
//!
//! The score is 100 for a sick Store, and 1 for a healthy one. From 80 on, client-go
//! prefers other Stores for reads that any replica may serve. One feedback describes one Store, so
//! a node's Stores take turns.
use super::Response;
use crate::call::Call;
use crate::proto::kvrpcpb::{GetHealthFeedbackResponse, HealthFeedback, Ignored};
use crate::proto::tikvpb::BatchCommandsResponse;
use std::time::Duration;
use tonic::Status;
use troupe_actors::runtime::env::Env;
use troupe_types::{Moment, StoreId};

/// How often a busy stream reports each Store.
const INTERVAL: Duration = Duration::from_secs(1);

/// The feedback on one stream.
#[derive(Default)]
pub(super) struct Reporter {
    due: Moment,
    turn: usize,
    sequence_number: u64,
}

impl Reporter {
    /// Adds feedback to `message` if it is due, or if the message answers a request for it.
    pub(super) fn attach(&mut self, env: &Env, message: &mut BatchCommandsResponse) {
        for response in &mut message.responses {
            if let Some(Response::GetHealthFeedback(asked)) = &mut response.cmd {
                // client-go acts only on the message's copy.
                message.health_feedback = message.health_feedback.or_else(|| self.next(env));
                asked.health_feedback = message.health_feedback;
            }
        }
        if env.now() >= self.due {
            message.health_feedback = self.next(env);
        }
    }

    fn next(&mut self, env: &Env) -> Option<HealthFeedback> {
        let scores = env.observer.slow_scores();
        let score = scores[self.turn.checked_rem(scores.len())?];
        self.turn += 1;
        self.due = env.now().after(INTERVAL / scores.len() as u32);
        Some(self.describe(env, score))
    }

    fn describe(&mut self, env: &Env, (store, score): (StoreId, u8)) -> HealthFeedback {
        // The time orders feedback across streams and restarts.
        self.sequence_number = env.clock.unix().get().max(self.sequence_number + 1);
        HealthFeedback {
            store_id: store.get(),
            feedback_seq_no: self.sequence_number,
            slow_score: score.max(1).into(),
        }
    }
}

/// Serves the unary call, which describes the slowest Store.
pub(super) async fn get(call: &Call, _: Ignored) -> Result<GetHealthFeedbackResponse, Status> {
    let env = call.shared().env();
    let slowest = env.observer.slow_scores().into_iter().max_by_key(|(_, score)| *score);
    let health_feedback = slowest.map(|it| Reporter::default().describe(env, it));
    Ok(GetHealthFeedbackResponse { region_error: None, health_feedback })
}
