//! Tests patches and conditions on the text of documents.
use super::*;
use serde_json::{Value, json};
use troupe_types::txn::session::Comparison::{self, Eq, Ge, Gt, Le, Lt, Ne};

fn op(path: &str, action: PatchAction) -> PatchOp {
    PatchOp { path: path.to_owned(), action }
}

fn add(path: &str, value: &str) -> PatchOp {
    op(path, PatchAction::Add(value.to_owned()))
}

fn remove(path: &str) -> PatchOp {
    op(path, PatchAction::Remove)
}

fn replace(path: &str, value: &str) -> PatchOp {
    op(path, PatchAction::Replace(value.to_owned()))
}

fn moved(from: &str, path: &str) -> PatchOp {
    op(path, PatchAction::Move { from: from.to_owned() })
}

fn copy(from: &str, path: &str) -> PatchOp {
    op(path, PatchAction::Copy { from: from.to_owned() })
}

fn merge(patch: &str) -> PatchOp {
    op("", PatchAction::Merge(patch.to_owned()))
}

fn increment(path: &str, by: &str) -> PatchOp {
    op(path, PatchAction::Increment { by: by.to_owned(), default: None })
}

fn test(path: &str, comparison: Comparison, value: &str) -> PatchOp {
    op(path, PatchAction::Test(FieldTest::Compare(comparison, value.to_owned())))
}

fn patched(document: &str, ops: &[PatchOp]) -> Result<String, PatchError> {
    let bytes = apply(document.as_bytes(), ops, 1 << 20, &mut Budget(1 << 26))?;
    Ok(String::from_utf8(bytes).unwrap())
}

#[test]
fn each_operation_changes_only_its_own_text() {
    for (before, op, after) in [
        ("{}", add("/a", "1.0"), r#"{"a":1.0}"#),
        (r#"{"b": 1 }"#, add("/a~1\"~01", " 2 "), r#"{"b": 1,"a/\"~1":2 }"#),
        (r#"{"\u0061": 1}"#, add("/a", "null"), r#"{"\u0061": null}"#),
        (r#"{"":{"":1}}"#, replace("//", "2"), r#"{"":{"":2}}"#),
        (r#"{"-":1,"0":2}"#, remove("/-"), r#"{"0":2}"#),
        ("[ ]", add("/-", "1"), "[1 ]"),
        ("[1, 3]", add("/1", "2"), "[1, 2,3]"),
        ("[1, 2]", add("/2", "3"), "[1, 2,3]"),
        ("[1, 2, 3]", remove("/0"), "[2, 3]"),
        ("[1, 2, 3]", remove("/2"), "[1, 2]"),
        ("[[1],2]", remove("/0/0"), "[[],2]"),
        (" 1\n", replace("", "[]"), " []\n"),
        (r#"{"a":1.50,"b":{}}"#, moved("/a", "/b/c"), r#"{"b":{"c":1.50}}"#),
        (r#"{"a":1,"b":2}"#, moved("/a", "/a"), r#"{"a":1,"b":2}"#),
        ("[1,2,3]", moved("/0", "/2"), "[2,3,1]"),
        (r#"{"a":"],}"}"#, copy("/a", "/ab"), r#"{"a":"],}","ab":"],}"}"#),
        (r#"{ "a": 1, "b": 2, "c": 3 }"#, merge(r#"{"a":null,"b":null}"#), r#"{ "c": 3 }"#),
        (r#"{"a": 1, "b": 2}"#, merge(r#"{"z":0,"b":null,"a":[null]}"#), r#"{"a": [null],"z":0}"#),
        (r#"{"a":[1]}"#, merge(r#"{"a":{"b":null,"c":1e2}}"#), r#"{"a":{"c":1e2}}"#),
    ] {
        assert_eq!(patched(before, std::slice::from_ref(&op)).as_deref(), Ok(after), "{op:?}");
    }
}

#[test]
fn untouched_fields_keep_their_spelling() {
    let document = |stock| {
        format!(
            "{{\n  \"z\": 12345678901234567890123,\n  \"price\": 1.10,\n  \"stock\": {stock},\n  \
             \"a\": [1E+400, -0, \"\\u00e9\\ud800\"]\n}}\n"
        )
    };
    for op in [increment("/stock", "-1"), replace("/stock", "4"), merge(r#"{"stock":4}"#)] {
        assert_eq!(patched(&document(5), &[op]), Ok(document(4)));
    }
}

#[test]
fn a_byte_order_mark_is_skipped_and_kept() {
    let document = "\u{feff}{\"a\":1}";
    assert_eq!(patched(document, &[increment("/a", "1")]).as_deref(), Ok("\u{feff}{\"a\":2}"));
    let exists = FieldTest::Exists(true);
    assert_eq!(holds(Some(document.as_bytes()), "/a", &exists, &mut Budget(100)), Ok(true));
}

#[test]
fn sums_are_exact_and_keep_their_decimal_places() {
    for (number, by, sum) in [
        ("0.1", "0.2", "0.3"),
        ("1.10", "1", "2.10"),
        ("0.00", "1", "1.00"),
        ("1.50", "-1.5", "0.00"),
        ("1", "-1", "0"),
        ("0", "-0.05", "-0.05"),
        ("99999999999999999999", "1", "100000000000000000000"),
        ("1E+3", "1e3", "2000"),
        ("0", "1e-9", "0.000000001"),
    ] {
        assert_eq!(patched(number, &[increment("", by)]).as_deref(), Ok(sum), "{number} + {by}");
    }
    let count = op("/n", PatchAction::Increment { by: "1".into(), default: Some("10".into()) });
    assert_eq!(patched("{}", &[count.clone(), count]).as_deref(), Ok(r#"{"n":12}"#));
}

#[test]
fn tests_compare_values_and_not_their_spelling() {
    let document = r#"{"n":10,"id":12345678901234567890,"s":"\u00e9","o":{"a":[1,null],"b":true}}"#;
    for (path, comparison, value, expected) in [
        ("/n", Eq, "1.0e1", true),
        ("/n", Eq, "\"10\"", false),
        ("/n", Gt, "9", true),
        ("/n", Gt, "10", false),
        ("/n", Ge, "10", true),
        ("/n", Le, "10", true),
        ("/n", Lt, "10", false),
        ("/id", Lt, "12345678901234567891", true),
        ("/id", Ne, "12345678901234567891", true),
        ("/s", Eq, "\"é\"", true),
        ("/s", Gt, "\"z\"", true),
        ("/o", Eq, r#"{"b":true, "a":[1.0,null]}"#, true),
        ("/o", Eq, r#"{"b":true}"#, false),
        ("/o", Eq, r#"{"a":[1,null],"b":true,"c":1}"#, false),
        ("/o/a", Eq, "[1]", false),
        ("/o/a", Eq, "[1,null,2]", false),
        ("/o/a/1", Eq, "null", true),
        ("/none", Eq, "null", false),
        ("/none", Ne, "1", true),
        ("/n/none", Ge, "1", false),
    ] {
        let test = FieldTest::Compare(comparison, value.to_owned());
        let result = holds(Some(document.as_bytes()), path, &test, &mut Budget(1 << 20));
        assert_eq!(result, Ok(expected), "{path} {test:?}");
    }
    assert_eq!(holds(None, "/n", &FieldTest::Exists(false), &mut Budget(0)), Ok(true));
}

#[test]
fn errors_name_the_field_and_the_cause() {
    let document = r#"{"n":0,"s":"5","a":[1],"d":{"x":1,"x":2},"big":1e99999}"#;
    let (unfit, failed, invalid) = (Code::AssertionFailed, Code::CasMismatch, Code::BadParameter);
    for (op, code, message) in [
        (test("/n", Ge, "1"), failed, "/n must be at least 1, but is 0"),
        (test("/m", Eq, "1"), failed, "/m must be 1, but is missing"),
        (test("/s", Ge, "1"), unfit, "/s is a string, not a number"),
        (test("/n", Ge, "\"1\""), unfit, "/n is a number, not a string"),
        (increment("/s", "1"), unfit, "/s is a string, not a number"),
        (increment("/m", "1"), unfit, "/m is missing"),
        (increment("/big", "1"), unfit, "/big has more than 1000 digits"),
        (increment("/n", "1e1000"), unfit, "the sum for /n has more than 1000 digits"),
        (replace("/m", "1"), unfit, "/m is missing"),
        (remove("/a/-"), unfit, "/a/- is missing"),
        (add("/m/x/y", "1"), unfit, "/m is missing"),
        (add("/n/x", "1"), unfit, "/n is a number, not an object or array"),
        (add("/a/2", "1"), unfit, "/a is an array of length 1, and has no `2`"),
        (add("/a/00", "1"), unfit, "/a is an array of length 1, and has no `00`"),
        (remove("/d/x"), unfit, "an object has two fields named `x`"),
        (merge(r#"{"d":{"x":null}}"#), unfit, "an object has two fields named `x`"),
        (remove("n"), invalid, "the path `n` must start with a slash, as in /sizes/0"),
        (remove("/~"), invalid, "the path `/~` must write ~ as ~0, and a slash in a name as ~1"),
        (moved("/d", "/d/y"), invalid, "a value cannot be moved into itself"),
        (increment("/n", "\"1\""), invalid, "\"1\" is a string, not a number"),
        (merge("[]"), invalid, "a merge patch must be an object"),
    ] {
        let error = patched(document, &[op]).unwrap_err();
        assert_eq!((error.code(), error.to_string().as_str()), (code, message));
    }
    for op in [add("/n", "1,"), remove(""), test("/n", Lt, "null")] {
        assert_eq!(patched(document, &[op]).unwrap_err().code(), invalid);
    }
    for value in [&b""[..], b"hello", b"{} {}", b"\"\xff\"", b"[1]"] {
        let error = apply(value, &[merge("{}")], 100, &mut Budget(100)).unwrap_err();
        assert_eq!(error.code(), unfit, "{error}");
    }
}

#[test]
fn size_depth_and_work_are_bounded() {
    let doubling = vec![copy("", "/-"); 100];
    assert!(matches!(patched("[1]", &doubling), Err(PatchError::TooLarge(_))));
    let nested = |leaf: &str| format!("{}{leaf}{}", r#"{"a":"#.repeat(5000), "}".repeat(5000));
    for op in [merge(&nested("1")), test("", Eq, &nested("1")), remove(&"/a".repeat(5000))] {
        assert!(matches!(patched(&nested("2"), &[op]), Err(PatchError::TooLarge(_))));
    }
    assert!(patched(&nested("2"), &[add("/b", "1")]).is_ok(), "depth elsewhere does not matter");
    let (document, ops) =
        (json!({"n": 0, "text": "x".repeat(1000)}), vec![increment("/n", "1"); 20]);
    let run = |budget| apply(document.to_string().as_bytes(), &ops, 2000, &mut Budget(budget));
    assert_eq!(run(10_000), Err(PatchError::TooCostly));
    assert!(run(30_000).is_ok());
}

/// Seeded choices.
struct Dice(u64);

impl Dice {
    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        self.0 = xxhash_rust::xxh3::xxh3_64(&self.0.to_le_bytes());
        choices[self.0 as usize % choices.len()].clone()
    }

    fn value(&mut self, depth: u32) -> Value {
        let entries = 0..self.pick(&[0, 1, 2, 3]);
        match self.pick(&['{', '{', '[', ' ']) {
            '{' if depth > 0 => {
                entries.map(|_| (self.pick(&["a", "b", "\"é"]), self.value(depth - 1))).collect()
            }
            '[' if depth > 0 => entries.map(|_| self.value(depth - 1)).collect(),
            _ => self.pick(&[json!(null), json!(true), json!(-1), json!("\",:]}"), json!("é\\")]),
        }
    }
}

fn merge_trees(target: &mut Value, patch: &Value) {
    let Value::Object(changes) = patch else {
        *target = patch.clone();
        return;
    };
    if !target.is_object() {
        *target = json!({});
    }
    for (name, change) in changes {
        if change.is_null() {
            target.as_object_mut().unwrap().remove(name);
        } else {
            merge_trees(&mut target[name], change);
        }
    }
}

/// Removes the value at `parent`/`last`, or adds `new` there.
fn edit_tree(mut tree: Value, parent: &str, last: &str, new: Option<Value>) -> Option<Value> {
    match (tree.pointer_mut(parent)?, new) {
        (Value::Object(fields), Some(new)) => drop(fields.insert(last.to_owned(), new)),
        (Value::Object(fields), None) => drop(fields.remove(last)?),
        (Value::Array(items), Some(new)) => {
            items.insert(last.parse().ok().filter(|index| *index <= items.len())?, new);
        }
        (Value::Array(items), None) => {
            items.remove(last.parse().ok().filter(|index| *index < items.len())?);
        }
        _ => return None,
    }
    Some(tree)
}

#[test]
fn splicing_text_agrees_with_editing_a_tree() {
    let mut dice = Dice(1);
    for _ in 0..2000 {
        let (inner, other, is_pretty) = (dice.value(3), dice.value(3), dice.pick(&[true, false]));
        let show = |value: &Value| if is_pretty { format!("{value:#}") } else { value.to_string() };
        let (tree, patch) = (json!({"a": inner, "b": 1}), json!({"a": other}));
        let after = |op| {
            patched(&show(&tree), &[op]).ok().map(|it| serde_json::from_str::<Value>(&it).unwrap())
        };
        let mut merged = tree.clone();
        merge_trees(&mut merged, &patch);
        assert_eq!(after(merge(&show(&patch))), Some(merged), "{tree} {patch}");
        let parent = dice.pick(&["", "/a", "/a", "/a/a", "/a/0"]);
        let last = dice.pick(&["a", "b", "\"é", "0", "1"]);
        let path = format!("{parent}/{last}");
        let removed = edit_tree(tree.clone(), parent, last, None);
        assert_eq!(after(remove(&path)), removed, "{tree} {path}");
        let added = edit_tree(tree.clone(), parent, last, Some(other.clone()));
        assert_eq!(after(add(&path, &show(&other))), added, "{tree} {path}");
        assert!(after(test("/a", Eq, &inner.to_string())).is_some(), "{tree}");
        let is_equal = after(test("/a", Eq, &other.to_string())).is_some();
        assert_eq!(is_equal, inner == other, "{inner} {other}");
    }
}
