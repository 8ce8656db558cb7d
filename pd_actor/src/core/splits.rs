//! Orders splits, and learns their outcome from reports.
//!
//! The order is a row that outlives its operator. A leader may apply a split after the operator has
//! timed out or PD's leader has changed, and PD still knows all children and the cause.
use super::Turn;
use super::boundaries::is_data_key;
use super::history::abridged;
use super::operators::{Intent, REQUESTED};
use super::plan::check_settled;
use super::rows::{put, split_key};
use super::schedule::{Draft, Finding, first_finding};
use super::serving::{Serving, refuse};
use serde::{Deserialize, Serialize};
use troupe_storage::range_change as change;
use troupe_types::ids::SYSTEM_REGION;
use troupe_types::pd::schedule::{Origin, Scheduler};
use troupe_types::pd::{OperatorRequest, OperatorView, PdError, RangeEventKind, RegionReport};
use troupe_types::range_change::{Child, MAX_SPLIT_KEYS, RangeChange, SplitCause};
use troupe_types::request::AdminCommand;
use troupe_types::{Code, Key, LogIndex, PeerId, Region, RegionId};

/// Maximum number of automatic splits under way.
const MAX_AUTOMATIC: usize = 64;
/// Maximum total size of a split's keys, which must fit in one Raft entry.
const MAX_KEY_BYTES: usize = 256 << 10;

/// A split that a leader has been or will be told to make.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SplitOrder {
    /// The split has no effect at any other epoch than this descriptor's.
    pub parent: Region,
    children: Vec<Child>,
    cause: SplitCause,
    /// An earlier order for the same epoch and the same first key may be applied instead.
    has_rival: bool,
}

impl SplitOrder {
    fn keys(&self) -> Vec<Key> {
        self.children.iter().map(|child| child.start.clone()).collect()
    }

    pub(super) fn may_create(&self, region: RegionId) -> bool {
        self.has_rival || self.children.iter().any(|child| child.id == region)
    }

    /// Returns whether `region` shows that the parent has left the epoch of the order.
    fn is_decided_by(&self, region: &Region) -> bool {
        match region.id == self.parent.id {
            // Only a child can tell which of the two was applied.
            true if self.has_rival && self.has_produced(region) => false,
            true => self.parent.epoch.is_stale(region.epoch),
            false => {
                self.parent.range.contains(&region.range.start)
                    && region.epoch.version > self.parent.epoch.version
            }
        }
    }

    /// Returns whether `region` came out of this split.
    fn has_produced(&self, region: &Region) -> bool {
        let is_parent = region.id == self.parent.id
            && region.epoch.version == self.parent.epoch.version + 1
            && self.children.first().is_some_and(|first| first.start == region.range.end);
        is_parent || self.children.iter().any(|child| child.id == region.id)
    }

    /// Returns the parent and the children as they are after the split.
    fn parts(&self) -> Vec<Region> {
        let split = RangeChange::Split { children: self.children.clone() };
        let (parent, children) = change::apply(&self.parent, &split, LogIndex(0));
        std::iter::once(parent).chain(children).collect()
    }
}

fn check_keys(region: &Region, keys: &[Key]) -> Result<(), PdError> {
    let id = region.id;
    let detail = if id == SYSTEM_REGION {
        "the system Region cannot be split".to_owned()
    } else if !(1..=MAX_SPLIT_KEYS).contains(&keys.len()) {
        format!("a split needs between 1 and {MAX_SPLIT_KEYS} keys")
    } else if !keys.iter().all(|key| is_data_key(key)) {
        "a split key does not belong to a space".to_owned()
    } else if !keys.is_sorted_by(|a, b| a < b) {
        "split keys must be distinct and in ascending order".to_owned()
    } else if !keys.iter().all(|key| region.range.contains(key)) {
        format!("a split key lies outside Region {id}")
    } else if keys[0] == region.range.start {
        format!("Region {id} already starts at a split key")
    } else {
        return Ok(());
    };
    refuse(Code::BadParameter, detail)
}

/// Keeps the first keys that fit in one split, and at least one. The caller asks again for the rest.
fn truncate_to_entry(keys: &mut Vec<Key>) {
    let mut bytes = 0;
    let fitting = keys.iter().take_while(|key| {
        bytes += key.len();
        bytes <= MAX_KEY_BYTES
    });
    keys.truncate(fitting.count().max(1));
}

impl Serving {
    /// Starts a split of the Region that `report` describes.
    pub(super) fn start_split(
        &mut self,
        report: &RegionReport,
        mut keys: Vec<Key>,
        cause: SplitCause,
        turn: &mut Turn<'_>,
    ) -> Result<OperatorView, PdError> {
        let region = &report.region;
        let (origin, purpose) = match cause {
            SplitCause::Requested | SplitCause::Client => (Origin::Manual, REQUESTED),
            SplitCause::Size { .. } | SplitCause::Keys { .. } => (Origin::Store, "it is too large"),
            SplitCause::Load(_) => (Origin::Store, "it is too busy"),
            SplitCause::BulkLoad => (Origin::Store, "a bulk load is about to fill it"),
            SplitCause::Rule => (
                Origin::Scheduler(Scheduler::RuleBoundaries),
                "a placement rule begins or ends inside it",
            ),
        };
        check_keys(region, &keys)?;
        self.operators.check_preemptable(&[region.id], origin)?;
        check_settled(region)?;
        self.check_range_changes(origin)?;
        match origin {
            Origin::Manual if cause == SplitCause::Client => {}
            Origin::Manual => self.check_pins(&keys)?,
            Origin::Scheduler(_) => self.check_automatic_splits()?,
            Origin::Store => {
                keys = self.automatic_keys(region, &keys)?;
                self.check_no_repair_is_due(report, turn)?;
            }
        }
        truncate_to_entry(&mut keys);
        self.operators.preempt(&[region.id], origin)?;
        let order = self.order_split(region, keys, cause);
        let request = OperatorRequest::Split { keys: order.keys(), cause: order.cause };
        self.writer.stage(put(split_key(region.id), &order));
        self.state.splits.insert(region.range.start.clone(), order);
        self.request_report(region.id, turn);
        let intent = Intent { request, origin, purpose: purpose.to_owned() };
        self.make_operator(report, intent, self.options.range_timeout(), turn)
    }

    /// A Store that keeps asking for a split must not starve a repair.
    fn check_no_repair_is_due(
        &mut self,
        report: &RegionReport,
        turn: &Turn<'_>,
    ) -> Result<(), PdError> {
        let (view, id) = (self.view(turn.now), report.region.id);
        if !self.routes.get(id).is_some_and(|route| view.is_suspect(route)) {
            return Ok(());
        }
        let can_start = |checker: Scheduler| {
            let mut draft = Draft::new(view, checker);
            let finding = first_finding(&draft, report, &[checker])?;
            let Finding::Change(request, purpose) = finding else { return None };
            // A repair that has to wait for its turn must not let the Region grow without bound.
            draft.propose(report, request, purpose.clone()).then_some(purpose)
        };
        let checkers = [Scheduler::MissingReplicas, Scheduler::MisplacedReplicas].into_iter();
        let Some(purpose) = checkers.filter(|it| self.is_on(*it, turn.unix)).find_map(can_start)
        else {
            return Ok(());
        };
        self.examine(id, turn.now);
        refuse(Code::OperatorRunning, format!("Region {id} is repaired first: {purpose}"))
    }

    fn check_automatic_splits(&self) -> Result<(), PdError> {
        let running = self.operators.automatic_range_changes();
        if running.filter(|operator| operator.source().is_none()).count() >= MAX_AUTOMATIC {
            return refuse(Code::ServerBusy, "too many splits are under way; try again");
        }
        Ok(())
    }

    /// Applies the limits and rules for automatic splits to `keys`.
    fn automatic_keys(&self, region: &Region, keys: &[Key]) -> Result<Vec<Key>, PdError> {
        self.check_automatic_splits()?;
        let keys = self.keep_together(keys, &region.range.start);
        if keys.is_empty() {
            let detail = format!("a keep-together rule forbids this split of Region {}", region.id);
            return refuse(Code::OperatorConflict, detail);
        }
        Ok(keys)
    }

    /// Returns the order for a split. An earlier one for the same epoch may still be in the
    /// Region's log, so it is repeated if it serves the same purpose.
    fn order_split(&mut self, parent: &Region, keys: Vec<Key>, cause: SplitCause) -> SplitOrder {
        let earlier = self.state.splits.get(&parent.range.start).filter(|it| it.parent == *parent);
        match earlier {
            Some(order) if cause.is_manual() && order.keys() == keys => {
                return SplitOrder { cause, ..order.clone() };
            }
            Some(order)
                if !(cause.is_manual() || order.cause.is_manual())
                    && self.keep_together(&order.keys(), &parent.range.start) == order.keys() =>
            {
                return order.clone();
            }
            _ => {}
        }
        let has_rival = earlier.is_some_and(|it| it.has_rival || it.keys().first() == keys.first());
        let peers = u32::try_from(parent.peers.len()).expect("invariant: few replicas");
        let child = |start| {
            let id = self.take_ids(1 + peers);
            let peers = (id + 1..=id + u64::from(peers)).map(PeerId).collect();
            Child { id: RegionId(id), start, peers }
        };
        SplitOrder {
            parent: parent.clone(),
            children: keys.into_iter().map(child).collect(),
            cause,
            has_rival,
        }
    }

    /// Returns the command of the Region's split operator, if it has one.
    pub(super) fn split_command(&mut self, region: &Region) -> Option<AdminCommand> {
        let order = self.state.splits.get(&region.range.start).filter(|it| it.parent == *region)?;
        if !self.is_splitting(region.id) {
            return None;
        }
        self.operators.mark_sent(region.id);
        Some(AdminCommand::Split { children: order.children.clone() })
    }

    fn is_splitting(&self, region: RegionId) -> bool {
        let operator = self.operators.get(region);
        operator.is_some_and(|it| matches!(it.request, OperatorRequest::Split { .. }))
    }

    /// Closes the order whose outcome `report` shows, if any.
    pub(super) fn settle_split(&mut self, report: &RegionReport, turn: &mut Turn<'_>) {
        let region = &report.region;
        let nearest = self.state.splits.range(..=region.range.start.clone()).next_back();
        let decided = nearest.filter(|(_, order)| order.is_decided_by(region));
        let Some(start) = decided.map(|(start, _)| start.clone()) else { return };
        let Some(order) = self.drop_split_order(&start) else { return };
        let parent = order.parent.id;
        if !order.has_produced(region) {
            if self.is_splitting(parent) {
                self.operators.cancel(parent, "the Region changed before the split".to_owned());
            }
            return;
        }
        if self.is_splitting(parent) {
            self.operators.succeed(parent);
        }
        if order.cause == SplitCause::Requested {
            order.keys().into_iter().for_each(|key| self.pin(key));
        }
        self.routes.add_split(&order.parts(), report.leader.store);
        self.groups.inherit(parent, order.children.iter().map(|it| it.id), turn.now);
        turn.note(format!("Region {parent} has split into {} Regions", order.children.len() + 1));
        let children = order.children.iter().map(|it| (it.id, abridged(&it.start))).collect();
        self.record(parent, RangeEventKind::Split { children, cause: order.cause }, turn);
    }

    /// Removes and returns the order for the Region that starts at `start`.
    pub(super) fn drop_split_order(&mut self, start: &Key) -> Option<SplitOrder> {
        let order = self.state.splits.remove(start)?;
        self.writer.stage((split_key(order.parent.id), None));
        Some(order)
    }
}
