//! What a node remembers of recent work, so that requests can share it instead of repeating it.
use super::survey::{Kind, Severity, Survey};
use crate::limits::MAX_SCRAPES;
use crate::metrics::{Sample, SampleKind};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use troupe_actors::runtime::observe::audit::{AuditEvent, AuditLog};
use troupe_types::Moment;

const SIGN_IN_PERIOD: Duration = Duration::from_secs(3600);
const MAX_SIGN_INS: usize = 16_384;

/// A node's latest survey.
#[derive(Default)]
pub struct Surveys {
    pub(crate) turn: Arc<tokio::sync::Mutex<()>>,
    /// With the time at which it finished.
    pub(crate) latest: Mutex<Option<(Moment, Arc<Survey>)>>,
}

impl Surveys {
    pub(crate) fn younger_than(&self, age: Duration, now: Moment) -> Option<Arc<Survey>> {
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

/// The requests for metrics that are in progress.
pub(crate) struct Scrapes {
    pub(crate) places: Semaphore,
    /// Separate from other offloaded work, so that neither holds up the other.
    pub(crate) rendering: Arc<Semaphore>,
    pub(crate) latest: Mutex<Option<Bytes>>,
}

impl Default for Scrapes {
    fn default() -> Self {
        let (places, rendering) = (Semaphore::new(MAX_SCRAPES), Arc::new(Semaphore::new(1)));
        Self { places, rendering, latest: Mutex::default() }
    }
}

/// The last time that this node sent the users to all others.
#[derive(Default)]
pub(crate) struct Publication {
    pub(crate) began: Moment,
    pub(crate) pending_nodes: Vec<u64>,
}

/// The credentials and addresses that have signed in since the start of the current period.
#[derive(Default)]
pub(crate) struct SignIns(Mutex<(Moment, BTreeSet<SignIn>)>);

type SignIn = (String, Option<IpAddr>);

impl SignIns {
    /// Records `event` unless it repeats one. If the log drops it, the next connection tries again.
    pub(crate) fn record_once(&self, event: AuditEvent, log: &dyn AuditLog, now: Moment) {
        let (since, seen) = &mut *self.0.lock();
        if now.since(*since) >= SIGN_IN_PERIOD || seen.len() >= MAX_SIGN_INS {
            (*since, *seen) = (now, BTreeSet::new());
        }
        let sign_in = (event.credential.clone(), event.from);
        if !seen.contains(&sign_in) && log.record(event) {
            seen.insert(sign_in);
        }
    }
}
