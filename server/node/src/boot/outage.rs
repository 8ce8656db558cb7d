//! Logs a lost majority, of PD or of some Regions, and its end. A survivor would otherwise say nothing.
use std::time::Duration;
use troupe_actors::client::kv_service::KvService;
use troupe_http_api::services::problems::core::LAST_RESORT;
use troupe_types::Moment;
use troupe_types::pd::schedule::lost::WithoutMajority;
use troupe_types::pd::schedule::{ScheduleReply, ScheduleRequest};
use troupe_types::pd::{PdReply, PdRequest};
use troupe_types::version::Feature;

const INTERVAL: Duration = Duration::from_secs(4);
/// PD elects a new leader well within this time.
const PATIENCE: Duration = Duration::from_secs(8);
const REPEAT_AFTER: Duration = Duration::from_secs(600);

/// What has no majority.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Outage {
    Pd,
    Regions(WithoutMajority),
}

#[derive(Debug, PartialEq, Eq)]
enum Line {
    Warn(Outage),
    Ended { lasted: Duration },
}

/// An outage that has been logged.
struct Logged {
    is_of_pd: bool,
    since: Moment,
    at: Moment,
}

/// Decides which observations to log. Pure.
#[derive(Default)]
struct OutageLog(Option<Logged>);

impl OutageLog {
    fn observe(&mut self, outage: Option<Outage>, now: Moment) -> Option<Line> {
        let Some(outage) = outage else {
            return self.0.take().map(|it| Line::Ended { lasted: now.since(it.since) });
        };
        let is_of_pd = outage == Outage::Pd;
        let is_known = |it: &Logged| it.is_of_pd == is_of_pd && now.since(it.at) < REPEAT_AFTER;
        if self.0.as_ref().is_some_and(is_known) {
            return None;
        }
        let since = self.0.as_ref().map_or(now, |it| it.since);
        self.0 = Some(Logged { is_of_pd, since, at: now });
        Some(Line::Warn(outage))
    }
}

/// Runs for as long as the node does.
pub(super) async fn watch(service: KvService) {
    let (env, mut log) = (service.env(), OutageLog::default());
    loop {
        env.spawner.sleep(INTERVAL).await;
        let outage = look(&service).await;
        match log.observe(outage, env.now()) {
            Some(Line::Warn(Outage::Pd)) => tracing::warn!(
                "the Placement Driver does not respond, so transactions fail unless their home has local timestamps, \
                 and so do Regions without a majority. Bring back the nodes that `troupe ctl problems` names. {LAST_RESORT}"
            ),
            Some(Line::Warn(Outage::Regions(regions))) => tracing::warn!(
                known = regions.count,
                first = regions.first.map(|region| region.get()),
                "some Regions have no majority, so their keys cannot be read or written. Bring back the nodes \
                 that `troupe ctl problems` names. {LAST_RESORT}"
            ),
            Some(Line::Ended { lasted }) => tracing::info!(
                after_seconds = lasted.as_secs(),
                "the Placement Driver responds, and reports no Region without a majority"
            ),
            None => {}
        }
    }
}

async fn look(service: &KvService) -> Option<Outage> {
    let request = match service.cluster_version().allows(Feature::Problems) {
        true => ScheduleRequest::WithoutMajority.into(),
        false => PdRequest::GcRound,
    };
    match service.pd(request, service.env().now().after(PATIENCE)).await {
        Ok(PdReply::Schedule(ScheduleReply::WithoutMajority(regions))) => {
            (regions != WithoutMajority::default()).then_some(Outage::Regions(regions))
        }
        Ok(_) => None,
        Err(_) => Some(Outage::Pd),
    }
}

#[cfg(test)]
mod tests;
