//! Checks that the repository follows its own rules. See `tests/tidy/src/lib.rs`.
use std::process::Command;
use troupe_tidy::source::{Source, root, sources, top_level_folders};
use troupe_tidy::{
    Finding, assert_none, codes, documents, formats, layers, links, manifest, messages, rules,
    sizes,
};

fn check(rule: fn(&Source) -> Vec<Finding>) {
    let all = sources(&root());
    assert!(all.len() > 50, "the sources were not found");
    assert_none(&all.iter().flat_map(rule).collect::<Vec<_>>());
}

fn metadata() -> serde_json::Value {
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--no-deps", "--format-version", "1", "--offline"])
        .current_dir(root())
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).expect("cargo prints JSON")
}

#[test]
fn every_file_says_what_it_is_for() {
    check(rules::no_opening_doc);
}

#[test]
fn public_items_are_documented() {
    check(rules::undocumented_item);
}

#[test]
fn cores_are_pure() {
    check(rules::impure_core);
}

#[test]
fn some_cores_exist() {
    let cores = sources(&root()).into_iter().filter(rules::is_core).count();
    assert!(cores > 10, "found only {cores} core files: were they renamed?");
}

#[test]
fn only_the_cell_sends_past_the_limit() {
    check(rules::bare_do_send);
}

#[test]
fn the_cell_is_the_only_actix_actor() {
    check(rules::second_actor_shell);
}

#[test]
fn no_test_is_ignored() {
    check(rules::ignored_test);
}

#[test]
fn no_tests_are_inline() {
    check(rules::inline_tests);
}

#[test]
fn nothing_is_marked_unfinished() {
    check(rules::unfinished);
}

#[test]
fn dependencies_point_down() {
    assert_none(&manifest::wrong_direction(&metadata()));
}

#[test]
fn modules_use_only_the_layers_below_them() {
    let all = sources(&root());
    assert_none(&layers::LAYERS.iter().flat_map(|it| it.violations(&all)).collect::<Vec<_>>());
}

#[test]
fn storage_has_no_async_runtime() {
    assert_none(&manifest::runtime_below_actors(&metadata()));
}

#[test]
fn the_crates_of_a_client_stay_light() {
    assert_none(&manifest::heavy_for_clients(&metadata()));
}

#[test]
fn make_test_runs_every_test_binary() {
    let makefile = std::fs::read_to_string(root().join("Makefile")).expect("a Makefile");
    let lists = makefile.lines().filter_map(|line| line.split_once("_TESTS := "));
    let listed: Vec<_> = lists.flat_map(|(_, list)| list.split_whitespace()).collect();
    for package in metadata()["packages"].as_array().expect("a list") {
        let targets = package["targets"].as_array().expect("a list");
        for test in targets.iter().filter(|target| target["kind"][0] == "test") {
            let name = test["name"].as_str().expect("a name");
            assert!(listed.contains(&name), "add `--test {name}` to the Makefile");
        }
    }
}

#[test]
fn make_test_runs_the_unit_tests_of_every_crate() {
    let makefile = std::fs::read_to_string(root().join("Makefile")).expect("a Makefile");
    let unit = makefile.lines().find(|line| line.starts_with("UNIT := ")).expect("a command");
    assert!(unit.contains(" --workspace --lib"), "UNIT must select every library");
    for package in metadata()["packages"].as_array().expect("a list") {
        let targets = package["targets"].as_array().expect("a list");
        for binary in targets.iter().filter(|it| it["test"] == true && it["kind"][0] == "bin") {
            let name = binary["name"].as_str().expect("a name");
            assert!(
                unit.split_whitespace().any(|word| word == name),
                "set `test = false`, or add `--bin {name}` to UNIT in the Makefile"
            );
        }
    }
}

#[test]
fn every_profile_unwinds() {
    let text = std::fs::read_to_string(root().join("Cargo.toml")).expect("the workspace manifest");
    let table = text.parse().expect("the manifest is TOML");
    assert_none(&manifest::profiles_that_abort(&table));
}

fn folders() -> Vec<String> {
    let mut folders = top_level_folders(&root());
    folders.retain(|name| !name.starts_with('.'));
    folders
}

#[test]
fn the_readme_lists_every_folder() {
    let readme = std::fs::read_to_string(root().join("README.md")).expect("a README");
    assert_none(&rules::folders_missing_in_readme(&readme, &folders()));
}

#[test]
fn every_folder_was_agreed_on() {
    assert_none(&rules::unexpected_folders(&folders()));
}

#[test]
fn every_scenario_says_what_it_needs() {
    check(rules::scenario_without_header);
}

#[test]
fn no_file_contains_a_machine_specific_path() {
    check(rules::private_path);
}

#[test]
fn every_message_is_documented_and_handled() {
    assert_none(&messages::problems(&sources(&root())));
}

#[test]
fn the_message_list_matches_the_sources() {
    let all = sources(&root());
    let rows = messages::actors(&all).0.values().map(|actor| actor.messages.len()).sum::<usize>();
    assert!(rows > 30, "found only {rows} messages: has the form of their `impl` changed?");
    troupe_golden::check_file(root().join("docs/reference/messages.md"), &messages::markdown(&all));
}

#[test]
fn stored_and_exchanged_types_are_frozen() {
    let (path, current) = (root().join(formats::FROZEN), formats::describe(&sources(&root())));
    // First, so that `make golden-update` can only add lines.
    assert_none(&formats::broken(&std::fs::read_to_string(&path).expect("the list"), &current));
    troupe_golden::check_file(path, &current.into_iter().map(|it| it + "\n").collect::<String>());
}

#[test]
fn every_transaction_error_code_is_covered_by_a_test() {
    assert_none(&codes::problems(&sources(&root())));
}

#[test]
fn functions_and_tests_in_documents_exist() {
    assert_none(&documents::missing_functions(&sources(&root())));
}

#[test]
fn links_lead_to_files_and_headings_that_exist() {
    assert_none(&links::broken(&sources(&root()), |path| root().join(path).exists()));
}

#[test]
fn shell_scripts_parse() {
    let scripts = sources(&root()).into_iter().filter(|source| {
        source.has_extension("sh") || source.text.starts_with("#!/usr/bin/env bash")
    });
    for script in scripts {
        let output = Command::new("bash")
            .arg("-n")
            .arg(root().join(&script.path))
            .output()
            .expect("bash runs");
        let complaint = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{}: {complaint}", script.path);
    }
}

#[test]
fn sizes_are_reported() {
    let all = sources(&root());
    for size in sizes::long_files(&all, 500) {
        println!("long file: {} lines {}", size.lines, size.what);
    }
    for size in sizes::long_functions(&all, 70) {
        println!("long function: {} lines {}", size.lines, size.what);
    }
    let functions =
        all.iter().filter(|source| source.has_extension("rs")).flat_map(sizes::functions);
    assert!(functions.count() > 100, "the functions were not found");
}
