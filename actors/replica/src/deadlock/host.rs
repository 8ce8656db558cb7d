//! Hosts the wait-for graph on the Store that leads the system Region.
use super::core::{Detector, DetectorOptions};
use parking_lot::Mutex;
use troupe_types::txn::deadlock::{DetectReply, DetectRequest};
use troupe_types::{Moment, Term, UnixMillis};

/// A detector that is reset in each new term, because the Store may have missed waits ending.
#[derive(Debug, Default)]
pub struct DetectorHost(Mutex<(Term, Detector)>);

impl DetectorHost {
    /// Handles `request` as leader of the system Region in `term`.
    pub fn answer(
        &self,
        term: Term,
        (now, at): (Moment, UnixMillis),
        request: DetectRequest,
    ) -> DetectReply {
        let mut held = self.0.lock();
        if held.0 != term {
            *held = (term, Detector::new(DetectorOptions::default()));
        }
        held.1.step(now, at, request)
    }
}
