//! Explores every order of drops, questions to PD and its replies.
use super::*;
use troupe_types::key::txn_range;

fn part(number: u8) -> KeyRange {
    txn_range(0, &[number], &[number + 1])
}

/// Fails with the time of a drop, or with `None` if the read must wait.
fn admit(view: &DroppedRanges, ts: u64, number: u8) -> Result<(), Option<u64>> {
    if !view.may_affect(Timestamp(ts)) {
        return Ok(());
    }
    let missing = view.missing(Timestamp(ts), &RangeSet::new([part(number)])).map_err(|_| None)?;
    missing.map_or(Ok(()), |it| Err(Some(it.at.get())))
}

/// Part N is dropped at timestamp 10 + N, and part 2 never.
struct Model {
    view: DroppedRanges,
    recorded: Vec<DropMark>,
    vanished: [bool; 2],
    /// PD's reply on its way. It shows what PD had when it was asked.
    reply: Option<Vec<DropMark>>,
}

impl Model {
    const STEPS: u32 = 6;

    fn step(&mut self, step: u32) {
        match step {
            0 | 1 => {
                let (id, range) = (Timestamp(10 + u64::from(step)), part(step as u8));
                if self.recorded.iter().all(|it| it.id != id) {
                    self.recorded.push(DropMark { id, range, until: Timestamp::MAX });
                } else {
                    self.view.doubt(&range);
                    self.vanished[step as usize] = true;
                }
            }
            2 if self.reply.is_none() => {
                self.reply = self.view.next_question().map(|within| {
                    let is_asked = |it: &&DropMark| it.range.intersect(&within).is_some();
                    self.recorded.iter().filter(is_asked).cloned().collect()
                })
            }
            3 => self.reply.take().into_iter().for_each(|marks| self.view.learn(marks)),
            4 => self.reply = None,
            5 => (self.view, self.reply) = (DroppedRanges::unknown(true), None),
            _ => {}
        }
    }
}

#[test]
fn no_read_misses_a_drop_and_all_others_are_served_in_the_end() {
    const LENGTH: u32 = 6;
    for order in 0..Model::STEPS.pow(LENGTH) {
        let view = DroppedRanges::unknown(true);
        let mut model = Model { view, recorded: Vec::new(), vanished: [false; 2], reply: None };
        let steps = (0..LENGTH).map(|at| order / Model::STEPS.pow(at) % Model::STEPS);
        for step in steps.chain([3, 2, 3]) {
            model.step(step);
            for number in (0..2).filter(|it| model.vanished[*it as usize]) {
                assert!(admit(&model.view, 9, number).is_err(), "order {order}");
            }
        }
        for (ts, number) in [(9, 2), (10, 0), (11, 1)] {
            assert_eq!(admit(&model.view, ts, number), Ok(()), "order {order}");
        }
        if model.vanished[1] {
            assert_eq!(admit(&model.view, 10, 1), Err(Some(11)));
        }
    }
}

#[test]
fn doubts_hold_up_no_read_until_pd_can_answer() {
    let view = DroppedRanges::unknown(false);
    view.doubt(&part(0));
    assert_eq!(admit(&view, 9, 0), Ok(()));
    view.next_question();
    view.learn(Vec::new());
    view.doubt(&part(0));
    assert_eq!((admit(&view, 9, 0), admit(&view, 9, 1)), (Err(None), Ok(())));
}
