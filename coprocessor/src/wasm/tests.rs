//! The interface of modules, and the containment of hostile ones.
use super::{Digest, Module, ModuleCache, Sandbox, Trap};
use bytes::Bytes;
use troupe_types::Code;

const FUEL: u64 = 100_000;

/// Returns a module whose function `f` runs `body` and then returns its input.
fn text(declarations: &str, body: &str) -> Bytes {
    Bytes::from(format!(
        r#"(module {declarations} (memory (export "memory") 32)
            (func (export "alloc") (param i32) (result i32) i32.const 0)
            (func (export "f") (param i32 i32) (result i64) {body} (i64.extend_i32_u (local.get 1))))"#
    ))
}

fn module(declarations: &str, body: &str) -> Module {
    Module::compile(&text(declarations, body)).unwrap()
}

fn run(declarations: &str, body: &str) -> Result<Vec<u8>, Trap> {
    Sandbox::new(FUEL).call(&module(declarations, body), "f", b"[1,2]").map(<[u8]>::to_vec)
}

/// Returns a loop that runs `body` a thousand times.
fn repeated(body: &str) -> String {
    format!(
        "(loop {body} (local.tee 0 (i32.add (local.get 0) (i32.const 1))) i32.const 1000 i32.ne br_if 0)"
    )
}

#[track_caller]
fn assert_rejected(code: &[u8], reason: &str) {
    let error = Module::compile(code).expect_err(reason);
    assert_eq!(error.code, Code::ModuleInvalid);
    assert!(error.detail.contains(reason), "expected `{reason}` in: {error}");
}

#[test]
fn metering_does_not_change_results() {
    let declarations = "(table funcref (elem $seven)) (func $seven (result i32) i32.const 55)";
    // With this many locals, the counter's index takes two bytes.
    let body = format!(
        "(local {}) (memory.copy (i32.const 1) (i32.const 3) (i32.const 1))
         (memory.fill (i32.const 3) (call_indirect (result i32) (i32.const 0)) (i32.const 1))
         (block br 0 nop call $seven drop (block (loop)))",
        "i64 ".repeat(200)
    );
    assert_eq!(run(declarations, &body).unwrap(), b"[2,7]");
}

#[test]
fn hostile_code_traps() {
    let division = Trap::Other(wasmtime::Trap::IntegerDivisionByZero);
    let large_frames = format!("(func $r (local {}) call $r)", "i64 ".repeat(9000));
    for (declarations, body, trap) in [
        ("", "(loop br 0)", Trap::OutOfFuel),
        ("(func $s (loop br 0)) (start $s)", "", Trap::OutOfFuel),
        ("", "(loop (drop (memory.grow (i32.const 16))) br 0)", Trap::OutOfMemory),
        ("", "(drop (memory.grow (i32.const -1)))", Trap::OutOfMemory),
        ("", "unreachable", Trap::Unreachable),
        ("", "(drop (i32.div_u (i32.const 1) (local.get 0)))", division),
        ("", "(drop (i32.load (i32.const -4)))", Trap::OutOfBounds),
        ("", "(memory.fill (i32.const 0) (i32.const 0) (i32.const -1))", Trap::OutOfBounds),
        ("(data (i32.const -1) \"x\")", "", Trap::OutOfBounds),
        ("", "(return (i64.const 0xffffffff_00000001))", Trap::OutOfBounds),
        ("", "(return (i64.const 0x100001))", Trap::OutputTooLarge),
        ("", "(return (i64.const 0x100000))", Trap::OutOfFuel),
        ("(func $r call $r)", "call $r", Trap::StackOverflow),
        (&large_frames, "call $r", Trap::StackOverflow),
    ] {
        assert_eq!(run(declarations, body), Err(trap), "{declarations:.40} {body}");
    }
}

#[test]
fn costly_instructions_consume_more_fuel() {
    let declarations = format!("(func $small) (func $large (local {}))", "i64 ".repeat(1000));
    assert!(run(&declarations, &repeated("call $small")).is_ok());
    for body in [
        "(memory.fill (i32.const 0) (i32.const 0) (i32.const 1000))",
        "(memory.copy (i32.const 0) (i32.const 1) (i32.const 1000))",
        "(drop (memory.grow (i32.const 0)))",
        "call $large",
        &format!("i32.const 0 {} drop", "i32.load offset=8 ".repeat(20)),
        &"(loop)".repeat(200),
        &"(block)".repeat(200),
    ] {
        assert_eq!(run(&declarations, &repeated(body)), Err(Trap::OutOfFuel), "{body:.40}");
    }
}

#[test]
fn fuel_is_checked_while_a_recursion_returns() {
    let function = format!(
        "(func $r (param i32) (if (local.get 0) (then (call $r (i32.sub (local.get 0) (i32.const 1))))) {})",
        "(local.set 0 (i32.const 0))".repeat(200)
    );
    assert_eq!(run(&function, "(call $r (i32.const 1000)) unreachable"), Err(Trap::OutOfFuel));
}

#[test]
fn calls_share_fuel_and_memory() {
    let (busy, mut sandbox) = (module("", &repeated("")), Sandbox::new(FUEL));
    let calls = (0..100).take_while(|_| sandbox.call(&busy, "f", b"").is_ok()).count();
    assert!((10..20).contains(&calls), "{calls}");

    let grow = |pages| module("", &format!("(drop (memory.grow (i32.const {pages})))"));
    let mut sandbox = Sandbox::new(FUEL);
    assert!(sandbox.call(&grow(480), "f", b"").is_ok());
    assert_eq!(sandbox.call(&grow(0), "f", b""), Err(Trap::OutOfMemory));
}

#[test]
fn state_lasts_as_long_as_the_sandbox() {
    let counter = module(
        "(global $calls (mut i64) (i64.const 0))",
        "(global.set $calls (i64.add (global.get $calls) (i64.const 1))) (return (global.get $calls))",
    );
    for mut sandbox in [Sandbox::new(FUEL), Sandbox::new(FUEL)] {
        assert_eq!(sandbox.call(&counter, "f", b"abc").unwrap(), b"a");
        assert_eq!(sandbox.call(&counter, "f", b"abc").unwrap(), b"ab");
    }
}

#[test]
fn a_module_must_follow_the_interface() {
    assert_rejected(b"\0asm", "end-of-file");
    assert_rejected(b"(module)", "`memory`");
    assert_rejected(br#"(module (memory (export "memory") 1))"#, "`alloc`");
    assert_rejected(&text(r#"(import "env" "now" (func))"#, ""), "import");
    assert_eq!(module(r#"(func (export "other"))"#, "").functions(), ["f"]);
}

#[test]
fn unmetered_instructions_are_rejected() {
    for name in ["memory.init 0", "table.init 0", "table.copy", "table.fill 0", "table.grow 0"] {
        let declarations = "(table 1 funcref) (elem (i32.const 0)) (data (i32.const 0))";
        let reason = if name == "memory.init 0" { "bulk-memory proposal" } else { "not enabled" };
        assert_rejected(&text(declarations, &format!("unreachable {name}")), reason);
    }
    // The counter that metering adds is out of the module's reach.
    assert_rejected(&text("", "(drop (local.get 2))"), "unknown local");
}

#[test]
fn modules_that_are_costly_to_compile_are_rejected() {
    assert_rejected(&b"\0asm".repeat(300_000), "bytes;");
    assert_rejected(&text(&" ".repeat(70_000), ""), "bytes of text");
    assert_rejected(&b"(".repeat(60_000), "expected");
    for (declarations, reason) in [
        ("(table 10000000 funcref)".to_owned(), "table entries"),
        ("(memory 513)".to_owned(), "pages"),
        ("(func (result i32 i32) unreachable)".to_owned(), "multi"),
        ("(func)".repeat(5000), "functions"),
        ("(type (func))".repeat(200), "types"),
        ("(global i32 (i32.const 0))".repeat(300), "globals"),
        ("(data (i32.const 0))".repeat(100), "data segments"),
        (format!("(table 1 funcref) (elem (i32.const 0) {})", "0 ".repeat(2000)), "element"),
        (format!("(func (param {}))", "i32 ".repeat(1000)), "parameters"),
        (format!("(func (local {}))", "i32 ".repeat(50_000)), "locals"),
        (format!("(func {} unreachable)", "i32.const 0 ".repeat(5000)), "too much code"),
        (format!("(func unreachable {})", "memory.fill ".repeat(20_000)), "too much code"),
    ] {
        assert_rejected(&wat::parse_bytes(&text(&declarations, "")).unwrap(), reason);
    }
}

#[test]
fn the_cache_evicts_the_least_recently_used_module() {
    let cache = ModuleCache::new(module("", "").approximate_bytes() * 5 / 2);
    let [a, b, c] = ["(;a;)", "(;b;)", "(;c;)"].map(|comment| text(comment, ""));
    for code in [&a, &b, &a, &c] {
        assert_eq!(cache.compile(code).unwrap().code(), code);
    }
    assert_eq!([a, b, c].map(|code| cache.get(&Digest::of(&code)).is_some()), [true, false, true]);
}
