//! The pure core of Apply: batches tasks into rounds, schedules jobs and tracks fences.
//!
//! Tasks from all Regions of a lane share a round, and one round runs at a time. A job runs beside
//! the rounds and may take minutes. Work within a Region stays in order: a job starts only after
//! the Region's earlier tasks have finished, and later tasks wait for the job.
use std::collections::BTreeSet;
use troupe_types::RegionId;

/// An input to the core. `T` is a task, `J` a job and `F` a fence waiter.
#[derive(Debug)]
pub enum Input<T, J, F> {
    /// Queues a task for a round.
    Task(RegionId, T),
    /// Queues a job to run concurrently with the rounds.
    Job(RegionId, J),
    /// Requests `Fenced` once the Region has no work queued or in progress.
    Fence(RegionId, F),
    /// The current round has finished.
    Done,
    /// The Region's job has finished. The task, if any, goes to the front of the Region's queue.
    JobDone(RegionId, Option<T>),
    /// End of a mailbox batch.
    Flush,
}

/// An action for the actor to perform.
#[derive(Debug, PartialEq)]
pub enum Output<T, J, F> {
    /// Run these tasks in order, then report `Done`.
    Run(Vec<T>),
    /// Run this job concurrently with the rounds, then report `JobDone`.
    RunJob(J),
    /// The fenced Region has no work left.
    Fenced(F),
}

#[derive(Debug)]
enum Work<T, J> {
    Task(T),
    Job(J),
}

/// Schedules tasks and jobs, preserving their order within each Region.
#[derive(Debug)]
pub struct ApplyCore<T, J, F> {
    queued: Vec<(RegionId, Work<T, J>)>,
    /// Regions in the current round; `None` when idle.
    in_flight: Option<Vec<RegionId>>,
    /// Regions with a running job.
    jobs: BTreeSet<RegionId>,
    fences: Vec<(RegionId, F)>,
}

impl<T, J, F> Default for ApplyCore<T, J, F> {
    fn default() -> Self {
        Self { queued: Vec::new(), in_flight: None, jobs: BTreeSet::new(), fences: Vec::new() }
    }
}

impl<T, J, F> ApplyCore<T, J, F> {
    /// Processes `input` and appends the resulting actions to `out`.
    pub fn step(&mut self, input: Input<T, J, F>, out: &mut Vec<Output<T, J, F>>) {
        match input {
            Input::Task(region, task) => self.queued.push((region, Work::Task(task))),
            Input::Job(region, job) => self.queued.push((region, Work::Job(job))),
            Input::Fence(region, waiter) => self.fences.push((region, waiter)),
            Input::Done => {
                assert!(self.in_flight.take().is_some(), "a round ends once");
            }
            Input::JobDone(region, next) => {
                assert!(self.jobs.remove(&region), "a job ends once");
                let next = next.map(|task| (region, Work::Task(task)));
                self.queued.splice(0..0, next);
            }
            Input::Flush => self.start(out),
        }
        self.check_fences(out);
    }

    /// Returns the jobs queued for `region`.
    pub fn queued_jobs(&self, region: RegionId) -> impl Iterator<Item = &J> {
        self.queued.iter().filter_map(move |(other, work)| match work {
            Work::Job(job) if *other == region => Some(job),
            Work::Task(_) | Work::Job(_) => None,
        })
    }

    /// Starts all runnable work. Like tasks, jobs start only between rounds.
    fn start(&mut self, out: &mut Vec<Output<T, J, F>>) {
        if self.in_flight.is_some() || self.queued.is_empty() {
            return;
        }
        let (mut regions, mut tasks, mut later) = (Vec::new(), Vec::new(), Vec::new());
        let mut held = self.jobs.clone();
        for (region, work) in std::mem::take(&mut self.queued) {
            match work {
                work if held.contains(&region) => later.push((region, work)),
                Work::Task(task) => {
                    regions.push(region);
                    tasks.push(task);
                }
                Work::Job(job) => {
                    held.insert(region);
                    if regions.contains(&region) {
                        later.push((region, Work::Job(job)));
                    } else {
                        self.jobs.insert(region);
                        out.push(Output::RunJob(job));
                    }
                }
            }
        }
        self.queued = later;
        if !tasks.is_empty() {
            self.in_flight = Some(regions);
            out.push(Output::Run(tasks));
        }
    }

    fn check_fences(&mut self, out: &mut Vec<Output<T, J, F>>) {
        let mut waiting = Vec::new();
        for (region, waiter) in std::mem::take(&mut self.fences) {
            let is_busy = self.queued.iter().any(|(other, _)| *other == region)
                || self.in_flight.as_ref().is_some_and(|regions| regions.contains(&region))
                || self.jobs.contains(&region);
            if is_busy {
                waiting.push((region, waiter));
            } else {
                out.push(Output::Fenced(waiter));
            }
        }
        self.fences = waiting;
    }
}
