//! Tests of how tasks and jobs are batched and ordered.
use crate::apply::core::{ApplyCore, Input, Output};
use troupe_types::RegionId;

const A: RegionId = RegionId(1);
const B: RegionId = RegionId(2);

type In = Input<u8, u8, u8>;
type Out = Output<u8, u8, u8>;

fn steps(core: &mut ApplyCore<u8, u8, u8>, inputs: Vec<In>) -> Vec<Out> {
    let mut out = Vec::new();
    for input in inputs {
        core.step(input, &mut out);
    }
    out
}

#[test]
fn tasks_that_arrive_together_run_together_and_in_order() {
    let mut core = ApplyCore::default();
    let inputs =
        vec![Input::Task(B, 1), Input::Task(A, 2), Input::Task(B, 3), Input::Flush, Input::Flush];
    assert_eq!(steps(&mut core, inputs), [Output::Run(vec![1, 2, 3])]);
    assert_eq!(steps(&mut core, vec![Input::Task(A, 4), Input::Flush]), []);
    let inputs = vec![Input::Done, Input::Flush];
    assert_eq!(steps(&mut core, inputs), [Output::Run(vec![4])]);
}

#[test]
fn a_fence_waits_only_for_its_region() {
    let mut core = ApplyCore::default();
    let inputs = vec![Input::Task(A, 1), Input::Fence(A, 1), Input::Fence(B, 2)];
    assert_eq!(steps(&mut core, inputs), [Output::Fenced(2)]);
    assert_eq!(steps(&mut core, vec![Input::Flush]), [Output::Run(vec![1])]);
    assert_eq!(steps(&mut core, vec![Input::Done]), [Output::Fenced(1)]);
}

/// Regression: installing one snapshot blocked every write on the Store.
#[test]
fn a_job_blocks_only_its_region() {
    let mut core = ApplyCore::default();
    let inputs = vec![
        Input::Task(A, 1),
        Input::Job(A, 2),
        Input::Task(A, 3),
        Input::Task(B, 4),
        Input::Fence(A, 9),
        Input::Flush,
    ];
    assert_eq!(steps(&mut core, inputs), [Output::Run(vec![1, 4])], "earlier tasks run first");
    let inputs = vec![Input::Done, Input::Task(B, 5), Input::Flush];
    assert_eq!(steps(&mut core, inputs), [Output::RunJob(2), Output::Run(vec![5])]);
    let inputs = vec![Input::Done, Input::Task(B, 6), Input::Flush, Input::Done];
    assert_eq!(steps(&mut core, inputs), [Output::Run(vec![6])]);
    // The job's follow-up task runs before the tasks that were waiting for the job.
    let inputs = vec![Input::JobDone(A, Some(7)), Input::Flush];
    assert_eq!(steps(&mut core, inputs), [Output::Run(vec![7, 3])]);
    assert_eq!(steps(&mut core, vec![Input::Done]), [Output::Fenced(9)]);
}

/// A Region and the sequence number of a work item. For a fence, the number of items before it.
type Piece = (usize, u32);

/// A model of Apply's threads that tracks submitted, running and completed work.
#[derive(Default)]
struct Threads {
    core: ApplyCore<Piece, Piece, Piece>,
    round: Option<Vec<Piece>>,
    jobs: Vec<Piece>,
    given: [u32; 3],
    done: [u32; 3],
}

impl Threads {
    fn next(&mut self, region: usize) -> Piece {
        self.given[region] += 1;
        (region, self.given[region])
    }

    fn finish(&mut self, (region, number): Piece) {
        self.done[region] += 1;
        assert_eq!(self.done[region], number, "out of order");
    }

    fn end_round(&mut self) {
        if let Some(pieces) = self.round.take() {
            pieces.into_iter().for_each(|piece| self.finish(piece));
            self.step(Input::Done);
        }
    }

    fn end_job(&mut self) {
        if let Some(job) = self.jobs.pop() {
            self.finish(job);
            self.step(Input::JobDone(RegionId(job.0 as u64), None));
        }
    }

    fn step(&mut self, input: Input<Piece, Piece, Piece>) {
        let mut out = Vec::new();
        self.core.step(input, &mut out);
        for output in out {
            match output {
                Output::Run(pieces) => {
                    let is_busy = |(region, _): &Piece| self.jobs.iter().any(|j| j.0 == *region);
                    assert!(self.round.is_none() && !pieces.iter().any(is_busy), "work overlaps");
                    self.round = Some(pieces);
                }
                Output::RunJob(job) => {
                    assert_eq!(self.done[job.0] + 1, job.1, "the job overtook earlier work");
                    self.jobs.push(job);
                }
                Output::Fenced((region, number)) => {
                    assert!(self.done[region] >= number, "the fence completed too early");
                    assert!(self.jobs.iter().all(|job| job.0 != region), "fenced during a job");
                }
            }
        }
    }
}

#[test]
fn random_inputs_preserve_region_order_and_lose_no_work() {
    for seed in 0..500_u32 {
        let mut threads = Threads::default();
        for step in 0..300_u32 {
            let dice = crc32c::crc32c(&[seed.to_be_bytes(), step.to_be_bytes()].concat());
            let region = (dice % 3) as usize;
            let id = RegionId(region as u64);
            match dice / 3 % 8 {
                0 | 1 => {
                    let piece = threads.next(region);
                    threads.step(Input::Task(id, piece));
                }
                2 => {
                    let piece = threads.next(region);
                    threads.step(Input::Job(id, piece));
                }
                3 => threads.end_round(),
                4 => threads.end_job(),
                5 => threads.step(Input::Fence(id, (region, threads.given[region]))),
                _ => threads.step(Input::Flush),
            }
        }
        while threads.done != threads.given {
            let before = threads.done;
            threads.end_round();
            threads.end_job();
            threads.step(Input::Flush);
            let is_busy = threads.round.is_some() || !threads.jobs.is_empty();
            assert!(is_busy || threads.done != before, "seed {seed}: work was lost");
        }
    }
}
