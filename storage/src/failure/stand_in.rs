//! Replaces the process abort when one thread simulates many processes.
use std::cell::RefCell;
use std::rc::Rc;

/// The unwind payload that aborts a simulated process. The simulator must catch it and stop running
/// that process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ended;

type OnEnd = Rc<dyn Fn(&str)>;

thread_local! {
    static STAND_IN: RefCell<Option<OnEnd>> = const { RefCell::new(None) };
}

/// Makes aborts on the current thread call `on_end` with the reason and then unwind with [`Ended`].
/// `on_end` must ensure that nothing the process does afterwards is observable. For simulators
/// only.
pub fn stand_in_for_end(on_end: impl Fn(&str) + 'static) {
    STAND_IN.set(Some(Rc::new(on_end)));
}

/// Calls the current thread's abort handler, if any, and returns whether there was one.
pub(super) fn takes_over(reason: &str) -> bool {
    let on_end = STAND_IN.with_borrow(Clone::clone);
    on_end.inspect(|on_end| on_end(reason)).is_some()
}
