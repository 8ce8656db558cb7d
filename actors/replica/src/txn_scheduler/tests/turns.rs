//! Tests of turns on busy keys.
use super::*;
use troupe_types::txn::{ClientHints, TurnRequest};

fn turn(names: &[&str], ticket: u64, is_firm: bool) -> TxnCommand {
    let ticket = Timestamp(ticket);
    TxnCommand::Turn(TurnRequest { keys: keys(names), ticket, wait_ms: 500, hold_ms: 250, is_firm })
}

impl Script {
    /// Creates a scheduler in which the turn on `k` has come for ticket 10.
    fn with_turn(is_firm: bool) -> Self {
        let mut script = Self::leading();
        script.submit("first", turn(&["k"], 10, is_firm));
        script.done("first", effects(10));
        script.saw(&["run first"]);
        script
    }

    /// Submits the prewrite of transaction 99 for `k`.
    fn prewrite(&mut self, name: &'static str, ticket: Option<u64>) {
        let hints = ticket.map(Timestamp).map(ClientHints::with_ticket).unwrap_or_default();
        self.step(Input::Submit(Task {
            command: Box::new(store::prewrite(&["k"], 99, false)),
            target: target(),
            deadline: Moment::NEVER,
            wait_until: None,
            last_wait: None,
            hints,
            waiter: name,
        }));
    }
}

#[test]
fn the_turn_passes_to_the_oldest_once_a_prewrite_has_succeeded() {
    let mut script = Script::with_turn(false);
    script.submit("young", turn(&["k"], 30, false));
    script.submit("old", turn(&["j", "k"], 20, false));
    script.submit("behind old", turn(&["j"], 25, false));
    script.saw(&["30 is behind 10", "20 is behind 10", "25 is behind 20"]);
    script.prewrite("conflicts", Some(10));
    script.done("conflicts", effects(99));
    script.prewrite("commits", Some(10));
    script.done("commits", Effects { used_turn: Some(Timestamp(10)), ..effects(99) });
    script.saw(&["run conflicts", "run commits", "run old"]);
}

#[test]
fn only_a_firm_claim_holds_back_a_prewrite_without_a_ticket() {
    let mut script = Script::with_turn(false);
    script.prewrite("in line", Some(20));
    script.prewrite("overtakes", None);
    script.saw(&["20 is behind 10", "run overtakes"]);
    let mut script = Script::with_turn(true);
    script.prewrite("waits", None);
    script.saw(&["99 is behind 10"]);
    script.wake_at(ms(751));
    script.saw(&["run waits"]);
}

#[test]
fn a_waiter_keeps_its_place_between_requests_and_loses_it_when_it_is_silent() {
    let mut script = Script::with_turn(false);
    script.now = ms(100);
    script.submit("second", turn(&["k"], 20, false));
    script.wake_at(ms(600));
    assert_eq!(script.lines.pop().unwrap(), "run second");
    assert!(script.memory.behind_on.is_some());
    script.done("second", effects(20));
    script.submit("third", turn(&["k"], 30, false));
    script.wake_at(ms(849));
    script.saw(&["20 is behind 10", "30 is behind 10"]);
    script.wake_at(ms(850));
    script.saw(&["run third"]);
}

#[test]
fn a_claim_delays_a_lock_request_but_never_fails_it() {
    let mut script = Script::with_turn(false);
    script.submit("does not wait", lock(&["k"], 20, None));
    script.no_effect("does not wait");
    script.submit("waits", lock(&["k"], 21, Some(50)));
    script.saw(&["run does not wait", "21 is behind 10"]);
    script.wake_at(ms(51));
    script.saw(&["run waits"]);
}

#[test]
fn a_parked_lock_request_ends_when_its_transaction_gives_up() {
    let mut script = Script::with_turn(false);
    script.submit("waits", lock(&["k"], 20, Some(1000)));
    script.submit("gives up", rollback(&["k"], 20));
    let given_up = LockRelease { keys: keys(&["k"]), for_update_ts: Timestamp(20) };
    script.done("gives up", Effects { given_up, ..effects(20) });
    assert!(script.lines.pop().unwrap().starts_with("answer waits: "));
    script.wake_at(ms(751));
    script.saw(&["20 is behind 10", "run gives up"]);
}

#[test]
fn claims_end_with_the_leadership() {
    let mut script = Script::with_turn(false);
    script.submit("second", turn(&["k"], 20, false));
    script.step(Input::LeadLost { region: REGION, leader: None });
    script.no_effect("second");
    script.saw(&["20 is behind 10", "run second"]);
    assert_eq!(script.core.load(), Load::default());
}

/// Regression test: the holder's next request was already waiting for the latch, and won every time.
#[test]
fn a_woken_lock_request_is_not_overtaken() {
    let mut script = Script::leading();
    script.submit("waits", lock(&["k"], 5, Some(1000)));
    script.blocked("waits", lock_on("k", 1));
    script.submit("commit", commit(&["k"], 1));
    script.submit("next", lock(&["k"], 9, Some(1000)));
    script.lines.clear();
    script.done("commit", releasing(&["k"], 1));
    script.saw(&["5 waits no more", "9 is behind 5", "run waits"]);
}

/// Regression test: each key was locked again by the time that the other was free.
#[test]
fn a_lock_request_for_two_busy_keys_keeps_the_first_for_a_while() {
    let mut script = Script::leading();
    script.submit("both", lock(&["j", "k"], 5, Some(1000)));
    script.blocked("both", lock_on("j", 1));
    script.now = ms(200);
    script.submit("commit", commit(&["j"], 1));
    script.done("commit", releasing(&["j"], 1));
    script.blocked("both", lock_on("k", 2));
    script.lines.clear();
    script.submit("next", lock(&["j"], 9, Some(1000)));
    script.saw(&["9 is behind 5"]);
}
