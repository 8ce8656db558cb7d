//! Tests that a script fails when it should.
use super::*;

#[derive(Default)]
struct Sum(u64);

impl Runner for Sum {
    fn run(&mut self, command: &mut Command) -> Vec<String> {
        self.0 += command.word::<u64>() * command.option("times").unwrap_or(1);
        vec![self.0.to_string()]
    }
}

fn generated(script: &str) -> String {
    generate::<Sum>(Path::new("sum.txt"), script)
}

#[test]
fn stale_output_is_replaced_and_reported() {
    let script = "# Adds.\n(add 1)\n---\n\nadd 2 times=3\nadd 1\n---\n7\n9\nstale\n";
    let fresh = "# Adds.\n(add 1)\n---\nok\n\nadd 2 times=3\nadd 1\n---\n7\n8\n";
    assert_eq!(generated(script), fresh);
    assert_eq!(generated(fresh), fresh);
    assert_eq!(first_difference(fresh, fresh), None);
    let difference = first_difference(&fresh.replace('8', "9"), fresh);
    assert_eq!(difference.unwrap(), "10\n  expected: 9\n  actual:   8");
}

#[test]
#[should_panic(expected = "unexpected arguments")]
fn a_misspelt_argument_is_rejected() {
    generated("add 1 tiems=2\n---\n");
}

#[test]
#[should_panic(expected = "has no `---`")]
fn a_command_without_an_output_section_is_rejected() {
    generated("add 1\n");
}
