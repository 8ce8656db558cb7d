//! Decides what checksums prove. A replica is blamed only if a majority of the voters contradicts it
//! in two comparisons, neither of which garbage collection can have disturbed.
use crate::support::core::is_quorum;
use troupe_types::check::{CheckOutcome, CheckReport, Checksum, Finding};
use troupe_types::{LogIndex, Peer, PeerId, RegionId};

/// Maximum number of comparisons in one check.
pub const MAX_COMPARISONS: u32 = 4;

/// The checksums of a Region's replicas at one log index.
#[derive(Clone, Debug)]
pub struct Comparison {
    pub region: RegionId,
    pub index: LogIndex,
    /// Every member at `index`, with its checksum or the reason why it has none.
    pub sums: Vec<(Peer, Result<Checksum, String>)>,
}

impl Comparison {
    /// Returns whether any two checksums differ.
    #[must_use]
    pub fn has_difference(&self) -> bool {
        let mut sums = self.checksums();
        sums.next().is_some_and(|first| sums.any(|other| other != first))
    }

    fn checksums(&self) -> impl Iterator<Item = Checksum> {
        self.sums.iter().filter_map(|(_, sum)| sum.as_ref().ok().copied())
    }

    /// Returns whether the replicas with `checksum` are a quorum.
    fn is_majority(&self, checksum: Checksum) -> bool {
        is_quorum(self.sums.iter().map(|(peer, sum)| (peer.role, *sum == Ok(checksum))))
    }

    fn judge(self) -> CheckReport {
        let is_unanimous = !self.has_difference();
        let majority = self.checksums().find(|checksum| self.is_majority(*checksum));
        let finding = |sum| match sum {
            Err(why) => Finding::NotChecked { why },
            Ok(checksum) if is_unanimous || majority == Some(checksum) => Finding::Agrees(checksum),
            Ok(checksum) if majority.is_some() => {
                Finding::Differs { checksum, quarantine_error: None }
            }
            Ok(checksum) => Finding::Disputed(checksum),
        };
        let replicas = self.sums.into_iter().map(|(peer, sum)| (peer, finding(sum))).collect();
        CheckReport { region: self.region, index: self.index, replicas }
    }
}

/// The comparisons of one check so far.
#[derive(Debug, Default)]
pub struct Inquiry {
    comparisons: u32,
    /// The outcome and the suspects of the last comparison that proved a difference.
    suspicion: Option<(CheckOutcome, Vec<PeerId>)>,
}

impl Inquiry {
    /// Returns the result of the check, or `None` if the replicas must be compared again.
    /// `may_be_garbage` says that garbage collection could explain a difference.
    pub fn conclude(
        &mut self,
        comparison: Comparison,
        may_be_garbage: bool,
    ) -> Option<CheckReport> {
        self.comparisons += 1;
        let mut report = comparison.judge();
        let suspects = report.replicas.iter().filter(|(_, finding)| finding.is_suspect());
        let suspects: Vec<PeerId> = suspects.map(|(peer, _)| peer.id).collect();
        if suspects.is_empty() {
            return Some(report);
        }
        if !may_be_garbage {
            let suspicion = Some((report.outcome(), suspects));
            if self.suspicion == suspicion {
                return Some(report);
            }
            self.suspicion = suspicion;
        }
        if self.comparisons < MAX_COMPARISONS {
            return None;
        }
        let why = match may_be_garbage {
            true => "garbage collection may have advanced during the check",
            false => "the checksums differed, but never twice in the same way",
        };
        for (_, finding) in report.replicas.iter_mut().filter(|(_, it)| it.is_suspect()) {
            *finding = Finding::NotChecked { why: why.to_owned() };
        }
        Some(report)
    }
}
