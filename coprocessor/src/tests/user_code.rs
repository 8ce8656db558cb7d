//! Modules as filters, maps and aggregates. `wasm` has the tests of the sandbox.
use super::*;
use crate::wasm::ModuleCache;

/// `echo` returns the array of its arguments, `same` drops the brackets, and `slow` takes a while to.
const MODULE: &str = r#"(module (memory (export "memory") 1)
  (func (export "alloc") (param i32) (result i32) (i32.const 0))
  (func (export "echo") (export "nest_fold") (export "nest_merge") (export "nest_finish") (export "bad_fold") (export "bad_merge")
    (param i32 i32) (result i64) (i64.extend_i32_u (local.get 1)))
  (func $same (export "same") (param i32 i32) (result i64) (i64.add (i64.const 0xfffffffe) (i64.extend_i32_u (local.get 1))))
  (func (export "slow") (param i32 i32) (result i64)
    (loop (br_if 0 (i32.ne (local.tee 0 (i32.add (local.get 0) (i32.const 1))) (i32.const 1500000))))
    (call $same (i32.const 0) (local.get 1)))
  (func (export "bad_finish") (param i32 i32) (result i64) unreachable))"#;

fn table(documents: &[&str]) -> Table {
    let module = ModuleCache::default().compile(&MODULE.into()).unwrap();
    Table { modules: [("m".to_owned(), module)].into(), ..Table::of(documents.iter().copied()) }
}

#[test]
fn a_function_filters_and_maps() {
    let table = table(&[r#"{"ok":true,"wasm":{"x":0.10}}"#, r#"{"ok":false}"#]);
    let filter = Some("wasm . m.same(json.ok)".to_owned());
    let plan =
        Plan { filter, ..select(r#"wasm.m.echo(json.wasm.x, '"wasm.y', json.no, b'\xff')"#) };
    assert_eq!(table.query(&plan), r#"[0.1,"\"wasm.y",null,null]"#);
}

#[test]
fn an_aggregate_folds_merges_and_finishes() {
    let plan = aggregate(Function::Wasm, "wasm.m.nest(json)");
    assert_eq!(table(&[]).query(&plan), "[[]]");
    assert_eq!(table(&["1", "null", "2"]).query(&plan), "[[1,2]]");
    assert_eq!(table(&[&["1"], &["null"; 1024][..], &["2"]].concat()).query(&plan), "[[[1],[2]]]");
}

#[test]
fn only_a_single_row_can_run_out_of_fuel() {
    assert_eq!(table(&["1"; 5]).query(&aggregate(Function::Sum, "wasm.m.slow(json)")), "5");
}

#[test]
fn a_failure_says_what_happened() {
    let table = table(&["1"]);
    for (plan, expected) in [
        (
            select("wasm.m.same(1, 2)"),
            "QUERY_FAILED: the module returned invalid JSON from `same` at key \"k00000\"",
        ),
        (select("wasm.m.other()"), "the module has no function `other`"),
        (select("wasm.m.echo"), "call a module as"),
        (aggregate(Function::Wasm, "wasm.m.echo(1)"), "no function `echo_fold`"),
        (aggregate(Function::Wasm, "wasm.m.bad(1)"), "while merging or finishing"),
    ] {
        let actual = table.query(&plan);
        assert!(actual.contains(expected), "{actual}");
    }
}

#[test]
fn a_store_asks_for_the_code_once() {
    let table = table(&["1"]);
    let modules = [("m".to_owned(), table.modules["m"].digest())].into();
    let plan = Plan { modules, ..select("wasm.m.echo()") };
    let without_code =
        || table.store.run(&*table.engine.snapshot(), None, &task(&plan), &|| Moment(0)).unwrap();
    assert_eq!(without_code(), ReadReply::ModuleMissing);
    table.query(&plan);
    assert!(matches!(without_code(), ReadReply::Query(page) if !page.has_failed));
}

#[test]
fn a_module_that_traps_or_exhausts_a_batch_serves_a_penalty() {
    let table = table(&["1"; 5]);
    let task = task(&Plan {
        modules: [("m".to_owned(), table.modules["m"].digest())].into(),
        ..Plan::default()
    });
    let penalties = ["same", "bad_finish", "same", "slow"].map(|function| {
        table.query(&select(&format!("wasm.m.{function}(json)")));
        (0..200).filter(|_| table.store.serve_penalty(&task)).count()
    });
    assert_eq!(penalties, [0, 100, 0, 100]);
}
