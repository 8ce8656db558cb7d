//! Holds back the rows of an unsorted file, and hands them to the writer in the order of their keys.
//!
//! Written as they come, such rows would make files that all overlap, and compactions would rewrite them
//! many times. So batches pass only while the file is in order. From the first that is not, rows collect in
//! a *window*. It usually lasts until the file ends, but is written earlier if the client is slow, or
//! memory or the disk would not hold more.
use super::Stopped;
use super::batch::{BATCH_BYTES, Batch};
use super::pile::{Merge, Pile};
use super::resume::{Mark, Point};
use super::writer::{LINGER, Writer, has_room, room_bytes};
use crate::error::Problem;
use crate::gate::answer::offload;
use crate::gate::call::Call;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::MutexGuard;
use troupe_actors::client::memory::MemoryShare;
use troupe_types::command::RawRow;
use troupe_types::{Code, Key, Moment};

const MIN_BUFFER_BYTES: u64 = 1 << 20;
const MAX_BUFFER_BYTES: u64 = 16 << 20;
/// How much one step of a merge yields.
const STEP_BYTES: usize = 512 << 10;
/// How often a merge that waits looks for room.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A client that sends less per second, or falls silent, may be a live stream whose rows are awaited.
const MIN_RATE: f64 = (256 << 10) as f64;
const MAX_SILENCE: Duration = Duration::from_secs(5);
/// Bounds the wait for the rows of an endless stream, and the work that an interruption loses.
const MAX_AGE: Duration = Duration::from_mins(10);

/// Follows whether keys ascend or descend, as text or as numbers do: shorter ones first.
#[derive(Default)]
struct Order {
    last: Option<Key>,
    is_broken: [bool; 4],
}

impl Order {
    fn holds_for(&mut self, rows: &[RawRow]) -> bool {
        let mut previous = self.last.as_ref();
        for RawRow { key, .. } in rows {
            if let Some(previous) = previous.replace(key) {
                let text = previous.cmp(key);
                let number = previous.len().cmp(&key.len()).then(text);
                let breaks = [text.is_gt(), text.is_lt(), number.is_gt(), number.is_lt()];
                self.is_broken = std::array::from_fn(|at| self.is_broken[at] || breaks[at]);
            }
        }
        self.last = previous.cloned();
        self.is_broken.contains(&false)
    }
}

/// Consecutive rows of the file that are sorted together.
struct Window {
    pile: Pile,
    span: Span,
    memory: Arc<MemoryShare>,
    began: Moment,
    due: Moment,
}

/// Where a window lies in the file.
#[derive(Clone, Copy)]
struct Span {
    first_line: u64,
    rows_before: u64,
    end: Mark,
}

pub(super) struct Sorter {
    call: Rc<Call>,
    order: Order,
    window: Option<Window>,
    /// The number of the file's rows before the next batch.
    rows_before: u64,
    /// Tells the user that the disk has ended a window.
    pub(super) note: Option<String>,
}

impl Sorter {
    pub(super) fn new(call: Rc<Call>, rows_before: u64) -> Self {
        Self { call, order: Order::default(), window: None, rows_before, note: None }
    }

    /// Takes the next batch of the file.
    pub(super) async fn push(&mut self, batch: Batch, writer: &mut Writer) -> Result<(), Stopped> {
        if batch.rows.is_empty() {
            return Ok(());
        }
        let (end, now) = (batch.completes.read, self.call.state.parts.env.now());
        let rows_before = std::mem::replace(&mut self.rows_before, end.rows);
        if self.window.is_none() && self.order.holds_for(&batch.rows) {
            return writer.push(batch).await;
        }
        let window = self.window.get_or_insert_with(|| Window {
            pile: Pile::default(),
            span: Span { first_line: batch.first_line, rows_before, end },
            memory: self.call.context.memory.sibling(),
            began: now,
            due: now.after(LINGER),
        });
        batch.rows.iter().for_each(|row| window.pile.add(row));
        window.span.end = end;
        window.memory.hold(window.pile.buffered_bytes());
        writer.status.borrow_mut().sorting += batch.rows.len() as u64;
        let earned = Duration::from_secs_f64(batch.bytes as f64 / MIN_RATE);
        window.due = window.due.max(now).after(earned).min(now.after(MAX_SILENCE));
        drop(batch);

        // The buffer and the merge together leave the writer most of its room.
        let budget = (room_bytes(&self.call) / 8).clamp(MIN_BUFFER_BYTES, MAX_BUFFER_BYTES);
        let is_full = window.pile.buffered_bytes()
            >= if has_room(&self.call) { budget } else { MIN_BUFFER_BYTES };
        if window.pile.merge_bytes() >= 2 * budget || now.since(window.began) >= MAX_AGE {
            self.flush(writer).await
        } else if is_full {
            self.spill(writer).await
        } else {
            // The rows before the window must not share a run with its first ones.
            writer.start_run().await
        }
    }

    /// Frees the sorter's memory before a pause.
    pub(super) async fn rest(&mut self, writer: &mut Writer) -> Result<(), Stopped> {
        let is_small = |Window { pile, .. }: &Window| {
            pile.merge_bytes() == 0 && pile.buffered_bytes() < MIN_BUFFER_BYTES
        };
        if self.window.as_ref().is_some_and(is_small) {
            self.flush(writer).await
        } else {
            self.spill(writer).await
        }
    }

    /// Waits until the client has been too slow for the window. Cancel safe.
    pub(super) async fn expired(&self) {
        let Some(window) = &self.window else { return std::future::pending().await };
        let env = &self.call.state.parts.env;
        env.spawner.sleep(window.due.since(env.now())).await;
    }

    /// Moves the window's buffer to the disk. If that has no room, the window ends, which frees its file.
    async fn spill(&mut self, writer: &mut Writer) -> Result<(), Stopped> {
        let Some(mut window) = self.window.take() else { return Ok(()) };
        writer.start_run().await?;
        let (line, disk) = (window.span.first_line, self.call.state.scratch.clone());
        let env = &self.call.state.parts.env;
        let began = env.now();
        let spill = offload(&self.call, move || Ok((window.pile.spill(&disk), window)));
        let (spilled, mut window) = writer.beside(spill, line).await?;
        window.memory.hold(window.pile.buffered_bytes());
        // The client is not to blame for this time.
        window.due = window.due.after(env.now().since(began));
        self.window = Some(window);
        let Err(error) = spilled else { return Ok(()) };
        self.note.get_or_insert_with(|| {
            format!("the file was sorted in parts, which is slower: {}", error.detail)
        });
        self.flush(writer).await
    }

    /// Ends the window, and hands all its rows to the writer.
    pub(super) async fn flush(&mut self, writer: &mut Writer) -> Result<(), Stopped> {
        let Some(Window { pile, span, memory, .. }) = self.window.take() else { return Ok(()) };
        self.order = Order::default();
        writer.start_run().await?;
        // Rows that come back from the disk have no charge yet, and a step may end with the longest.
        let (_turn, step_bytes) = if pile.merge_bytes() > 0 {
            let turn = writer.beside(self.room_or_turn(), span.first_line).await?;
            (turn, STEP_BYTES + BATCH_BYTES + pile.longest_row)
        } else {
            (None, STEP_BYTES)
        };
        memory.hold(pile.buffered_bytes() + pile.merge_bytes() + step_bytes as u64);
        let begin = offload(&self.call, move || pile.merge().map_err(unreadable));
        let mut merge = writer.beside(begin, span.first_line).await?;
        while merge.next_key().is_some() {
            let step = offload(&self.call, move || {
                Ok((next_batches(&mut merge, span).map_err(unreadable)?, merge))
            });
            let batches;
            (batches, merge) = writer.beside(step, span.first_line).await?;
            for batch in batches {
                writer.status.borrow_mut().sorting -= batch.rows.len() as u64;
                writer.push(batch).await?;
            }
        }
        writer.start_run().await
    }

    /// Waits until a merge may begin. One that has begun never waits for memory, and one may always run,
    /// so the merges cannot block each other.
    async fn room_or_turn(&self) -> Result<Option<MutexGuard<'_, ()>>, Problem> {
        while !has_room(&self.call) {
            if let Ok(turn) = self.call.state.admission.merge_turn.try_lock() {
                return Ok(Some(turn));
            }
            self.call.state.parts.env.spawner.sleep(POLL_INTERVAL).await;
        }
        Ok(None)
    }
}

fn next_batches(merge: &mut Merge, span: Span) -> io::Result<Vec<Batch>> {
    let (mut batches, mut bytes) = (Vec::new(), 0);
    while bytes < STEP_BYTES && merge.next_key().is_some() {
        let mut batch = Batch::default();
        while !batch.is_full()
            && let Some(row) = merge.next_row()?
        {
            // If the batch fails, any line of the window may be missing.
            batch.add(row, span.first_line);
        }
        batch.completes = match merge.next_key() {
            Some(key) => Point::within(span.end, span.rows_before, key),
            None => Point::at(span.end),
        };
        bytes += batch.bytes;
        batches.push(batch);
    }
    Ok(batches)
}

fn unreadable(error: io::Error) -> Problem {
    let detail = format!("cannot read the sorted rows back from the node's disk: {error}");
    Problem::new(Code::Internal, detail)
}
