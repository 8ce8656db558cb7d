//! Tests for parsing scenario headers and finding scenarios.
use super::find::{all, named};
use super::header::Header;
use std::path::Path;
use std::time::Duration;
use troupe_terminal::exit::Exit;

const SCRIPT: &str = "#!/usr/bin/env bash\n# title: It works\n# nodes: 3\n# regions: 8\n\
                      # options: --set a=1\n# options: --b\n# timeout: 1m30s\nset -eu\n# nodes: 9\n";

#[test]
fn a_header_is_read_from_the_opening_comment() {
    let header = Header::parse(SCRIPT).unwrap();
    assert_eq!(header.title, "It works");
    assert_eq!((header.nodes, header.regions), (3, 8));
    assert_eq!(header.options, ["--set", "a=1", "--b"]);
    assert_eq!(header.timeout, Duration::from_secs(90));
    assert!(!header.is_parallel);
    assert!(Header::parse(&format!("# parallel: yes\n{SCRIPT}")).unwrap().is_parallel);
}

#[test]
fn an_invalid_header_is_rejected_with_a_reason() {
    let cases = [
        ("# title: It works\n", "", "the line `# title: …` is missing"),
        ("# nodes: 3", "# nodes: 0", "`# nodes: 0` is not a positive integer"),
        ("# regions: 8", "# regions: many", "`# regions: many` is not a positive integer"),
        ("# timeout: 1m30s", "# timeout: 5", "`5` is not a duration"),
    ];
    for (right, wrong, expected) in cases {
        let message = Header::parse(&SCRIPT.replace(right, wrong)).unwrap_err();
        assert!(message.starts_with(expected), "{message}");
    }
}

#[test]
fn the_scenarios_of_the_repository_are_found() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../scenarios");
    let names: Vec<String> =
        all(&[&folder]).unwrap().into_iter().map(|scenario| scenario.name).collect();
    assert!(names.is_sorted() && names.contains(&"leader-kill".to_owned()), "{names:?}");
    assert!(!names.contains(&"lib".to_owned()), "lib.sh is not a scenario");
    let one = named(&[&folder], &["hello".to_owned()]).unwrap();
    assert!(one[0].path.is_absolute());
}

#[test]
fn an_unknown_scenario_names_the_known_ones() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("lib.sh"), "").unwrap();
    std::fs::write(folder.path().join("one.sh"), SCRIPT).unwrap();
    let error = named(&[folder.path()], &["two".to_owned()]).unwrap_err();
    assert_eq!(error.to_string(), "unknown scenario `two`; available: one");
    assert_eq!(error.exit(), Exit::NotFound);
}

#[test]
fn the_examples_come_with_every_file_that_they_name() {
    let folder = super::examples::unpack().unwrap();
    let examples = all(&[folder.path()]).unwrap();
    assert!(examples.len() > 10);
    for example in examples {
        let text = std::fs::read_to_string(&example.path).unwrap();
        for rest in text.split(r#"$(dirname "$0")/"#).skip(1) {
            let file = rest.split(['"', ' ']).next().unwrap();
            assert!(folder.path().join(file).is_file(), "{} needs {file}", example.name);
        }
    }
}

/// Regression: a scenario that meant to kill the PD leader could kill node 1 instead, and pass.
#[test]
fn an_unknown_node_has_no_number() {
    let folder = tempfile::tempdir().unwrap();
    let control = folder.path().join("control.json");
    std::fs::write(&control, r#"{"nodes":[{"id":4},{"id":7}]}"#).unwrap();
    let number_of = |id: &str| {
        let ran = std::process::Command::new("bash")
            .args(["-c", ". \"$0\"; node_number \"$1\""])
            .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../scenarios/lib.sh"))
            .arg(id)
            .env("TROUPE_URLS", "http://no-node")
            .env("TROUPE_CONTROL", &control)
            .output()
            .unwrap();
        let answer = String::from_utf8(ran.stdout).unwrap();
        ran.status.success().then(|| answer.trim().to_owned())
    };
    let numbers = ["4", "7", "5", "null"].map(number_of);
    assert_eq!(numbers, [Some("1".to_owned()), Some("2".to_owned()), None, None]);
}
