//! Tests that each rule reports a bad snippet and accepts a good one.
use super::source::{Source, blank_comments_and_strings};
use super::{codes, documents, formats, manifest, messages, rules, sizes};
use serde_json::json;
use troupe_types::Code;

fn lines(findings: &[super::Finding]) -> Vec<usize> {
    findings.iter().map(|finding| finding.line).collect()
}

#[test]
fn blanking_keeps_code_and_line_breaks() {
    let text = "let a = \"x // y\"; // z\nlet b = 'c'; /* d /* e */\n f */ let g: &'static str = r#\"h\"i\"#;";
    let code = blank_comments_and_strings(text);
    let words: Vec<&str> = code.split_whitespace().collect();
    assert_eq!(code.lines().count(), 3);
    assert_eq!(
        words,
        ["let", "a", "=", ";", "let", "b", "=", ";", "let", "g:", "&'static", "str", "=", ";"]
    );
}

#[test]
fn blanking_handles_escapes_and_byte_strings() {
    let code = blank_comments_and_strings("a(\"\\\"\\\\\", '\\'', b'\"', br\"\\\", b\"//\"); end");
    assert_eq!(code.split_whitespace().collect::<String>(), "a(,,b,b,b);end");
}

#[test]
fn a_core_that_reads_the_clock_is_found() {
    let text =
        "//! Doc: `Instant::now` is banned.\nuse std::time::Instant;\nfn f() { rand::rng(); }\n";
    for path in ["actors/src/x/core.rs", "actors/src/x/core/read.rs", "types/src/a.rs"] {
        assert_eq!(lines(&rules::impure_core(&Source::new(path, text))), [2, 3], "{path}");
    }
    assert_eq!(lines(&rules::impure_core(&Source::new("storage/src/apply.rs", text))), [2, 3]);
    assert_eq!(lines(&rules::impure_core(&Source::new("storage/src/read/scan.rs", text))), [2, 3]);
}

#[test]
fn a_core_that_walks_a_hash_map_is_found() {
    let text = "//! Doc.\nstruct A { peers: HashMap<u8, u8> }\nself.peers.get(&1);\nfor p in &self.peers {\n}\nlet seen = std::collections::HashSet::new();\nseen.iter().max();\nself.peers_by_id.iter();";
    let source = Source::new("actors/src/x/core.rs", text);
    assert_eq!(lines(&rules::impure_core(&source)), [4, 7]);
}

#[test]
fn shells_tests_and_neighbours_of_cores_may_be_impure() {
    let text = "//! Doc.\nfn f() { tokio::spawn(x); }";
    for path in [
        "actors/src/x/actor.rs",
        "actors/src/x/core/tests.rs",
        "types/src/key/tests.rs",
        "storage/src/read_only.rs",
        "storage/src/engine/rocks.rs",
    ] {
        assert_eq!(rules::impure_core(&Source::new(path, text)), [], "{path}");
    }
}

#[test]
fn a_file_without_a_purpose_is_found() {
    assert_eq!(lines(&rules::no_opening_doc(&Source::new("a.rs", "use b;\n//! Late."))), [1]);
    assert_eq!(rules::no_opening_doc(&Source::new("a.rs", "//! Early.\nuse b;")), []);
    assert_eq!(rules::no_opening_doc(&Source::new("a.sh", "echo")), []);
}

#[test]
fn do_send_is_only_for_the_cell() {
    let text = "//! `.do_send(` in prose.\nlet s = \".do_send(\";\naddr.do_send(m);";
    assert_eq!(
        lines(&rules::bare_do_send(&Source::new("actors/replica/src/store/actor.rs", text))),
        [3]
    );
    assert_eq!(rules::bare_do_send(&Source::new("actors/runtime/src/cell/mailbox.rs", text)), []);
}

#[test]
fn a_second_actix_actor_is_found() {
    let text = "//! Doc.\nimpl actix::Actor for Peer {}\nimpl<A> Actor for Box<A> {}\nimpl Reactor for B {}";
    assert_eq!(lines(&rules::second_actor_shell(&Source::new("a.rs", text))), [3, 2]);
    assert_eq!(rules::second_actor_shell(&Source::new("actors/runtime/src/cell/mod.rs", text)), []);
}

#[test]
fn an_ignored_test_is_found() {
    let text = "//! Doc.\n#[ignore = \"slow\"]\n#[test]\nfn f() {}\n// #[ignore]";
    assert_eq!(lines(&rules::ignored_test(&Source::new("a.rs", text))), [2]);
}

#[test]
fn inline_tests_are_found() {
    let text = "//! Doc.\n#[cfg(test)]\nmod tests {\n}";
    assert_eq!(lines(&rules::inline_tests(&Source::new("a.rs", text))), [3]);
    assert_eq!(rules::inline_tests(&Source::new("a.rs", "//! Doc.\nmod tests;")), []);
}

#[test]
fn unfinished_work_markers_match_whole_words() {
    let text = format!("# {}: later\n# {}born, tests{}", "TO\u{44}O", "stu\u{62}", "XX\u{58}");
    assert_eq!(lines(&rules::unfinished(&Source::new("a.sh", &text))), [1]);
    assert_eq!(rules::unfinished(&Source::new("notes.txt", &text)), []);
}

#[test]
fn a_directory_missing_from_the_readme_is_reported() {
    let folders = ["types".to_owned(), "tools".to_owned()];
    let found = rules::folders_missing_in_readme("| `types/` | ids |", &folders);
    assert_eq!(found.len(), 1);
    assert!(found[0].problem.contains("`tools/`"));
}

#[test]
fn an_unexpected_directory_is_reported() {
    let folders = ["types".to_owned(), "tools".to_owned()];
    let found = rules::unexpected_folders(&folders);
    assert_eq!(found.iter().map(|f| f.path.as_str()).collect::<Vec<_>>(), ["tools"]);
}

#[test]
fn a_scenario_without_its_header_is_found() {
    let text = "#!/usr/bin/env bash\n# title: A\n# nodes: 3\n# timeout: 9s\necho\n# regions: 1";
    assert_eq!(rules::scenario_without_header(&Source::new("scenarios/a.sh", text)).len(), 1);
    assert_eq!(rules::scenario_without_header(&Source::new("scenarios/lib.sh", "")), []);
    assert_eq!(rules::scenario_without_header(&Source::new(".ci/a.sh", "")), []);
}

#[test]
fn a_machine_specific_path_is_reported() {
    let text = format!("cd {}someone/x\ncd $HOME/x", concat!("/ho", "me/"));
    assert_eq!(lines(&rules::private_path(&Source::new("a.sh", &text))), [1]);
}

#[test]
fn a_dependency_that_points_up_is_found() {
    let package = |name: &str, on: &[&str]| {
        let on: Vec<_> = on.iter().map(|name| json!({ "name": name })).collect();
        json!({ "name": name, "dependencies": on })
    };
    let good = json!({ "packages": [package("troupe-actors", &["troupe-types", "actix"])] });
    assert_eq!(manifest::wrong_direction(&good), []);
    assert_eq!(manifest::runtime_below_actors(&good), []);
    let up = json!({ "packages": [package("troupe-types", &["troupe-config"])] });
    assert_eq!(manifest::wrong_direction(&up).len(), 1);
    for (from, to, findings) in [
        ("troupe-client", "troupe-transport", 0),
        ("troupe-replica", "troupe-transport", 0),
        ("troupe-client", "troupe-replica", 1),
        ("troupe-replica", "troupe-client", 1),
        ("troupe-transport", "troupe-replica", 1),
        ("troupe-runtime", "troupe-transport", 1),
        ("troupe-repair", "troupe-node", 0),
        ("troupe-repair", "troupe-ctl", 1),
        ("troupe-demo", "troupe-repair", 1),
        ("troupe-ctl", "troupe-terminal", 0),
        ("troupe-ctl", "troupe-actors", 1),
        ("troupe-ctl", "troupe-jobs", 1),
        ("troupe-terminal", "troupe-storage", 1),
    ] {
        let metadata = json!({ "packages": [package(from, &[to])] });
        assert_eq!(manifest::wrong_direction(&metadata).len(), findings, "{from} on {to}");
    }
    let unknown = json!({ "packages": [package("troupe-extra", &["serde"])] });
    assert_eq!(manifest::wrong_direction(&unknown).len(), 1);
    let runtime = json!({ "packages": [package("troupe-storage", &["tokio"])] });
    assert_eq!(manifest::runtime_below_actors(&runtime).len(), 1);
}

#[test]
fn a_heavy_dependency_of_a_client_is_found() {
    for (dependency, findings) in [
        (json!({ "name": "serde" }), 0),
        (json!({ "name": "actix-web" }), 1),
        (json!({ "name": "cc", "kind": "build" }), 1),
        (json!({ "name": "actix-web", "optional": true }), 0),
        (json!({ "name": "proptest", "kind": "dev" }), 0),
    ] {
        let metadata =
            json!({ "packages": [{ "name": "troupe-json", "dependencies": [dependency] }] });
        assert_eq!(manifest::heavy_for_clients(&metadata).len(), findings, "{metadata}");
    }
}

#[test]
fn a_profile_that_aborts_is_found() {
    let parse = |text: &str| text.parse::<toml::Table>().expect("valid TOML");
    let good = parse("[profile.dev]\npanic = \"unwind\"\n[profile.release]\npanic = \"unwind\"");
    assert_eq!(manifest::profiles_that_abort(&good), []);
    let bad = parse("[profile.dev]\npanic = \"abort\"");
    assert_eq!(manifest::profiles_that_abort(&bad).len(), 2);
}

#[test]
fn functions_are_measured_from_signature_to_brace() {
    let text = "//! Doc.\ntrait T { }\npub const fn one() -> [u8; 2] {\n    [1, 2]\n}\nfn declared();\n    async fn two(\n        a: u8,\n    ) {\n        if a { \"}\" }\n    }\nlet f: fn (u8);";
    let source = Source::new("a.rs", text);
    let found: Vec<_> = sizes::functions(&source).into_iter().map(|s| (s.what, s.lines)).collect();
    assert_eq!(found, [("a.rs:3 one".to_owned(), 3), ("a.rs:7 two".to_owned(), 5)]);
    assert_eq!(sizes::long_functions(&[source], 4).len(), 1);
}

/// Returns the source of an actor that handles `Go`, a message documented by `doc`.
fn messenger(doc: &str) -> Vec<Source> {
    let text = format!(
        "//! `impl Message for` in prose.\n#[derive(Debug)]\npub enum Order {{\n    Rest,\n    {doc}\n    Go {{ a: u8 }},\n}}\n\n\
         impl Message for Order {{\n    Self::Go {{ .. }} => (\"Gone\", Must),\n    Self::Rest => unreachable!(\"not sent\"),\n}}\n\
         impl ActorBehavior for Walker {{\n    const KIND: &'static str = \"walker\";\n    type Message = Order;\n}}\n"
    );
    vec![Source::new("a/src/walker.rs", &text)]
}

#[test]
fn a_message_is_read_from_its_sources() {
    let sources = messenger("/// [`crate::Boss`] → Walker. Must: walk a | b.\n/// Idempotent.");
    assert_eq!(messages::problems(&sources), []);
    let markdown = messages::markdown(&sources);
    assert!(markdown.contains("## Walker\n\nKind `walker`, in `a/src/walker.rs`."), "{markdown}");
    let row = "| `Go` | `Gone` | `Boss` | Must | Walk a \\| b. Idempotent. |";
    assert!(markdown.contains(row), "{markdown}");
}

#[test]
fn a_message_without_sender_meaning_or_receiver_is_found() {
    let problems = |doc| messages::problems(&messenger(doc)).len();
    assert_eq!(problems("/// Boss → Walker: go."), 0);
    assert_eq!(problems("/// Go."), 1);
    assert_eq!(problems("/// Boss → Walker."), 1);
    assert_eq!(problems("/// Boss → Walker. Must."), 1);
    assert_eq!(problems(""), 2);
    let mut deaf = messenger("/// Boss → Walker: go.");
    deaf[0].text = deaf[0].text.replace("Message = Order", "Message = Plea");
    let found = messages::problems(&deaf);
    assert_eq!(lines(&found), [9]);
    assert!(found[0].problem.contains("no actor handles it"), "{}", found[0]);
}

#[test]
fn messages_of_tests_are_not_listed() {
    let mut sources = messenger("");
    sources[0].path = "a/src/walker/tests.rs".to_owned();
    assert_eq!(messages::problems(&sources), []);
    assert!(!messages::markdown(&sources).contains("Walker"));
}

#[test]
fn a_code_without_its_test_is_found() {
    let found = |text: &str| {
        let by = codes::Provoked::By("a/tests.rs", "it_is_refused");
        codes::problems_of(Code::Deadlock, by, &[Source::new("a/tests.rs", text)]).len()
    };
    assert_eq!(found("#[test]\nfn it_is_refused() {\n    is(\"DEADLOCK\");\n}\n"), 0);
    assert_eq!(found("#[x::test]\nasync fn it_is_refused() {\n    is(Code::Deadlock);\n}\n"), 0);
    assert_eq!(found("#[test]\nfn it_is_refused() {\n}\n// \"DEADLOCK\"\n"), 1, "elsewhere");
    assert_eq!(found("#[test]\nfn it_was_refused() {\n    is(\"DEADLOCK\");\n}\n"), 1, "renamed");
    assert_eq!(found("\nfn it_is_refused() {\n    is(\"DEADLOCK\");\n}\n"), 1, "not a test");
}

#[test]
fn raising_a_reserved_code_is_reported() {
    let found = |path: &str| {
        let source = Source::new(path, "fn f() -> Code { Code::NotSupported }");
        codes::problems_of(Code::NotSupported, codes::Provoked::Nowhere, &[source]).len()
    };
    assert_eq!((found("actors/src/a.rs"), found("types/src/error.rs")), (1, 0));
}

#[test]
fn a_reference_to_a_missing_test_is_reported() {
    let found = |line: &str| {
        let code = "#[test]\nfn it_has_not_gone() {}\nfn is_there() {}";
        let sources = [Source::new("a.rs", code), Source::new("docs/internals/tour.md", line)];
        documents::missing_functions(&sources).len()
    };
    assert_eq!(
        found("`it_has_not_gone`, `a::is_there`, `a::tests::{it_has_not_gone, is_there}`"),
        0
    );
    assert_eq!(
        found("`for_update_ts`, `raft.log-memory`, `b1_…`, `tests/a.rs`, it_was_never_there"),
        0
    );
    assert_eq!(found("`it_has_long_gone`"), 1);
    assert_eq!(found("`a: b::has_gone` and `c::{is_there, was_there}`"), 2);
}

#[test]
fn public_items_need_docs_but_fields_do_not() {
    let text =
        "/// A.\n#[derive(Debug)]\npub struct A {\n    pub a: u8,\n}\npub fn b() {}\nfn c() {}";
    assert_eq!(lines(&rules::undocumented_item(&Source::new("types/src/a.rs", text))), [6]);
}

#[test]
fn a_frozen_type_can_only_gain_variants_at_its_end() {
    let released = "
pub type Id = u32;
#[derive(Serialize)]
pub struct Row { pub id: Id, from: u8, to: u8 }
#[derive(Deserialize)]
enum Op { #[default] Get, Put(Row, u8) }";
    let describe = |code: &str| formats::describe(&[Source::new("types/src/a.rs", code)]);
    let frozen = describe(released).into_iter().collect::<Vec<_>>().join("\n");
    let broken = |from, to| formats::broken(&frozen, &describe(&released.replace(from, to))).len();

    assert_eq!(broken("u8) }", "u8), Delete }"), 0);
    assert_eq!(broken(" from: u8, to: u8 }", "\n/// Note.\npub(crate) from: u8,\nto: u8,\n}"), 0);
    assert_eq!(broken("#[default] ", ""), 0);
    assert_eq!(broken("Get, ", "Get, Delete, "), 1);
    assert_eq!(broken(", Put(Row, u8)", ""), 1);
    assert_eq!(broken("to: u8", "to: u8, step: u8"), 1);
    assert_eq!(broken("from: u8, to: u8", "to: u8, from: u8"), 1);
    assert_eq!(broken("to: u8", "#[serde(skip)] to: u8"), 1);
    assert_eq!(broken("#[default]", "#[cfg(test)]"), 1);
    assert_eq!(broken("enum", "#[serde(untagged)] enum"), 2);
    assert_eq!(broken("= u32", "= u8"), 1);
}
