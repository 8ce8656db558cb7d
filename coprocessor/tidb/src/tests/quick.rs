//! Tasks that give up early, and results that must not be cached.
use super::*;

const KEY: &[u8] = b"t\x80\0\0\0\0\0\0\x01_r\x80\0\0\0\0\0\0\x01";

fn request(expr: tipb::Expr) -> Bytes {
    encoded(dag(code::BIGINT, [projection(expr)]))
}

fn finish(task: &mut Task) -> Result<Vec<u8>, Error> {
    let value = [&[8, 2], &int_datum(7, false)[..]].concat();
    let mut left = 3;
    while left > 0 {
        left -= task.add((0..left).map(|_| Row { key: KEY, value: &value, commit_ts: 1 }))?;
    }
    task.respond(Duration::ZERO)
}

#[test]
fn a_quick_task_has_the_usual_result_or_none() {
    let spaces = |count| call("Length", code::BIGINT, [call("Space", code::VARCHAR, [int(count)])]);
    for (expr, is_quick) in [
        (column(), true),
        (spaces(100), true),
        (spaces(2_000_000), false),
        (call("RegexpLikeSig", code::BIGINT, [text("a"), text("a")]), false),
        (call("Length", code::BIGINT, [text(&"a".repeat(5000))]), false),
    ] {
        let request = request(expr);
        let usual = finish(&mut Task::new(DAG, request.clone(), ENVIRONMENT).unwrap()).unwrap();
        let quick = Task::quick(DAG, request, ENVIRONMENT).and_then(|mut it| finish(&mut it).ok());
        assert_eq!(quick, is_quick.then_some(usual));
    }
}

#[test]
fn a_task_that_has_used_the_time_is_volatile() {
    for (expr, is_volatile) in [
        (column(), false),
        (call("UUID", code::VARCHAR, []), true),
        (call("CastDurationAsTime", code::DATETIME, [duration("01:02:03")]), true),
    ] {
        let mut task = Task::new(DAG, request(expr), ENVIRONMENT).unwrap();
        finish(&mut task).unwrap();
        assert_eq!(task.is_volatile(), is_volatile);
    }
}
