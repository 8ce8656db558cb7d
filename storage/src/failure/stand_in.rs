//! Replaces the process abort when one thread simulates many processes.
use std::cell::RefCell;
use std::rc::Rc;

/// The unwind payload that aborts a simulated process. The simulator must catch it and stop running
/// that process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ended;

type OnAbort = Rc<dyn Fn(&str)>;

thread_local! {
    static STAND_IN: RefCell<Option<OnAbort>> = const { RefCell::new(None) };
}

/// Makes aborts on the current thread call `on_abort` with the reason and then unwind with [`Ended`].
/// `on_abort` must ensure that nothing the process does afterwards is observable. For simulators,
/// and for tools that work on a copy of the data.
pub fn intercept_abort(on_abort: impl Fn(&str) + 'static) {
    STAND_IN.set(Some(Rc::new(on_abort)));
}

/// Calls the current thread's abort handler, if any, and returns whether there was one.
pub(super) fn takes_over(reason: &str) -> bool {
    let on_abort = STAND_IN.with_borrow(Clone::clone);
    on_abort.inspect(|on_abort| on_abort(reason)).is_some()
}
