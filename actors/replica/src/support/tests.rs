//! Tests of one Store's support core. `tests/simulated/leases/` attacks whole groups of them.
use super::core::{Input, Output, Promises, SupportCore, SupportView, TICKS};
use std::time::Duration;
use troupe_types::raft_message::DiskRoom;
use troupe_types::support::{SupportAnswer, SupportEpoch, SupportRequest};
use troupe_types::{Moment, StoreId};

const LENGTH: Duration = Duration::from_secs(3);
const OTHER: StoreId = StoreId(2);

/// Store 1, whose only neighbour is [`OTHER`].
struct Rig {
    core: SupportCore,
    now: Moment,
    durable: Promises,
    is_disk_stuck: bool,
    /// Whether its own requests get answers.
    is_answered: bool,
}

impl Rig {
    fn new() -> Self {
        let core = SupportCore::new(StoreId(1), LENGTH, Promises::new(), Moment(0));
        let mut rig = Self {
            core,
            now: Moment(0),
            durable: Promises::new(),
            is_disk_stuck: false,
            is_answered: true,
        };
        rig.step(Input::Tick(vec![OTHER]));
        rig
    }

    /// Feeds one input and a flush, and returns the answer, if any.
    fn step(&mut self, input: Input<()>) -> Option<SupportAnswer> {
        let (mut out, mut answer) = (Vec::new(), None);
        self.core.step(self.now, input, &mut out);
        self.core.step(self.now, Input::Flush, &mut out);
        for output in out {
            match output {
                Output::Answer((), given) => answer = given,
                Output::Save(record) if !self.is_disk_stuck => {
                    self.durable = record;
                    self.step(Input::Saved(true));
                }
                Output::Ask(store, _) if self.is_answered => {
                    self.step(Input::Answered { store, sent: self.now, answer: None });
                }
                Output::Ask(..) | Output::Save(_) | Output::Publish { .. } => {}
            }
        }
        answer
    }

    fn tick(&mut self, ticks: u32) {
        for _ in 0..ticks {
            self.now = self.now.after(LENGTH / TICKS);
            self.step(Input::Tick(vec![OTHER]));
        }
    }

    fn ask(&mut self, request: SupportRequest) -> SupportAnswer {
        self.step(Input::Asked { request, room: DiskRoom::PLENTY, waiter: () }).unwrap()
    }

    fn supporting() -> Self {
        let mut rig = Self::new();
        assert!(!rig.ask(request()).is_granted, "the first promise is not durable yet");
        assert!(rig.ask(request()).is_granted);
        rig
    }

    /// Tries to withdraw the support of [`OTHER`], and returns its epoch afterwards.
    fn withdraw(&mut self) -> u64 {
        self.step(Input::Withdraw(OTHER));
        self.core.view().promise_to(OTHER).epoch.0
    }
}

fn request() -> SupportRequest {
    let misses = Vec::new();
    SupportRequest { from: OTHER, length: LENGTH, hears_you: true, is_stalled: false, misses }
}

#[test]
fn support_is_withdrawn_only_after_it_has_expired() {
    let mut rig = Rig::supporting();
    rig.tick(TICKS - 1);
    assert_eq!(rig.withdraw(), 1);
    rig.tick(1);
    assert_eq!(rig.withdraw(), 2);
    assert_eq!(rig.withdraw(), 2, "nobody has pledged in the new epoch");
}

#[test]
fn a_withdrawal_takes_effect_once_it_is_durable() {
    let mut rig = Rig::supporting();
    rig.tick(TICKS);
    rig.is_disk_stuck = true;
    assert_eq!(rig.withdraw(), 1);
    assert!(!rig.ask(request()).is_granted, "the old epoch may already have ended on disk");
}

#[test]
fn a_restart_keeps_the_longest_promise() {
    let mut rig = Rig::supporting();
    rig.ask(SupportRequest { length: LENGTH * 2, ..request() });
    rig.ask(request());
    rig.core = SupportCore::new(StoreId(1), LENGTH, rig.durable.clone(), rig.now);
    rig.tick(2 * TICKS - 1);
    assert_eq!(rig.withdraw(), 1);
    rig.tick(1);
    assert_eq!(rig.withdraw(), 2);
}

#[test]
fn a_long_promise_is_forgotten_once_it_has_run_out() {
    let mut rig = Rig::supporting();
    rig.ask(SupportRequest { length: LENGTH * 3, ..request() });
    rig.tick(2 * TICKS);
    rig.ask(request());
    rig.core = SupportCore::new(StoreId(1), LENGTH, rig.durable.clone(), rig.now);
    rig.tick(TICKS);
    assert_eq!(rig.withdraw(), 2);
}

#[test]
fn a_pause_of_this_process_deposes_nobody() {
    let mut rig = Rig::supporting();
    rig.now = rig.now.after(LENGTH * 10);
    rig.tick(1);
    assert_eq!(rig.withdraw(), 1);
}

#[test]
fn a_store_that_is_deaf_or_stuck_gets_no_support() {
    let mut rig = Rig::supporting();
    let stalled = SupportRequest { is_stalled: true, ..request() };
    assert!(!rig.ask(SupportRequest { hears_you: false, ..request() }).is_granted);
    assert!(!rig.ask(stalled.clone()).is_granted);
    rig.is_disk_stuck = true;
    rig.tick(2 * TICKS);
    assert!(rig.ask(stalled).is_granted, "this Store would do no better");
}

#[test]
fn a_store_whose_own_disk_is_nearly_as_slow_supports_a_stalled_one() {
    let mut rig = Rig::supporting();
    rig.is_disk_stuck = true;
    rig.tick(TICKS - 1);
    rig.step(Input::Saved(true));
    assert!(!rig.core.view().is_stalled);
    assert!(rig.ask(SupportRequest { is_stalled: true, ..request() }).is_granted);
}

#[test]
fn a_helpless_store_gets_no_support_until_it_has_recovered() {
    let mut rig = Rig::supporting();
    rig.step(Input::Sick { sick: [OTHER].into(), helpless: [OTHER].into() });
    assert!(!rig.ask(request()).is_granted);
    rig.step(Input::Sick { sick: [OTHER].into(), helpless: [].into() });
    assert!(rig.ask(request()).is_granted);
}

#[test]
fn support_counts_from_the_request_and_leaves_a_margin_for_the_clocks() {
    let mut rig = Rig::new();
    let (sent, epoch) = (rig.now, SupportEpoch(4));
    rig.tick(2);
    let answer = SupportAnswer {
        is_granted: true,
        epoch,
        misses: Vec::new(),
        room: DiskRoom::PLENTY,
        is_stalled: false,
    };
    rig.step(Input::Answered { store: OTHER, sent, answer: Some(answer) });
    let (view, end) = (rig.core.view(), sent.after(LENGTH * 9 / 10));
    assert_eq!(view.granted_by(OTHER, Moment(end.0 - 1)), Some(epoch));
    assert_eq!(view.granted_by(OTHER, end), None);
}

/// A Store that has just restarted asks for support before it is asked again.
#[test]
fn a_store_that_does_not_answer_loses_its_support_after_one_and_a_half_lengths() {
    let mut rig = Rig::supporting();
    rig.is_answered = false;
    rig.tick(TICKS * 3 / 2 - 1);
    assert!(rig.ask(request()).is_granted);
    rig.tick(1);
    assert!(!rig.ask(request()).is_granted);
}

#[test]
fn a_stall_ends_although_the_last_neighbour_has_left() {
    let mut rig = Rig::supporting();
    rig.is_disk_stuck = true;
    rig.tick(2 * TICKS);
    // The save that hung fails, and so does the one that waited for it.
    rig.step(Input::Saved(false));
    rig.step(Input::Saved(false));
    assert!(rig.core.view().is_stalled);
    rig.is_disk_stuck = false;
    rig.step(Input::Tick(Vec::new()));
    rig.step(Input::Tick(Vec::new()));
    assert!(!rig.core.view().is_stalled);
}

#[test]
fn a_new_neighbour_that_answers_but_does_not_ask_yet_is_not_silent() {
    let mut rig = Rig::new();
    rig.tick(3 * TICKS);
    assert!(rig.core.view().promise_to(OTHER).is_missed);
    assert!(!rig.core.view().is_silent(OTHER));
    rig.is_answered = false;
    rig.tick(TICKS + 1);
    assert!(rig.core.view().is_silent(OTHER));
}

/// Regression: each change was shown to every replica that was awake, whatever its Region's Stores.
#[test]
fn a_change_names_only_the_stores_that_it_concerns() {
    let mut core = SupportCore::new(StoreId(1), Duration::from_secs(1), Promises::new(), Moment(0));
    for input in [Input::<()>::Tick((2..30).map(StoreId).collect()), Input::Flush] {
        core.step(Moment(0), input, &mut Vec::new());
    }
    let changed = |edit: fn(&mut SupportView)| {
        let mut view = SupportView::clone(&core.view());
        edit(&mut view);
        core.view().changed_stores(&view).map(|it| Vec::from_iter(it.iter().map(|it| it.get())))
    };
    assert_eq!(
        changed(|it| it.supporters.get_mut(&StoreId(5)).unwrap().is_heard = false),
        Some(vec![5])
    );
    assert_eq!(
        changed(|it| it.supported.get_mut(&StoreId(6)).unwrap().is_missed = true),
        Some(vec![6])
    );
    assert_eq!(
        changed(|it| it.supporters.get_mut(&StoreId(5)).unwrap().misses.push(StoreId(7))),
        Some(vec![7])
    );
    assert_eq!(changed(|it| _ = it.supporters.remove(&StoreId(8))), Some(vec![8]));
    assert_eq!(changed(|it| it.is_stalled = true), None);
}
