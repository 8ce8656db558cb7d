//! Tests the check of links. `@` stands for the manual's folder, so that this file passes the check.
use super::broken;
use crate::source::Source;

const PAGE: &str = "# TiKV's `max_ts`, 2.0\n## Limits\n```text\n# A comment\n```\n## Limits\n";

/// Returns the lines of `text` that have a broken link.
fn reported(path: &str, text: &str) -> Vec<usize> {
    let expand = |text: &str| text.replace('@', "docs");
    let sources = [Source::new(&expand("@/a.md"), PAGE), Source::new(&expand(path), &expand(text))];
    let files = ["@", "@/a.md", "@/a.png", path].map(expand);
    let findings = broken(&sources, |path| files.iter().any(|file| file == path));
    findings.iter().map(|finding| finding.line).collect()
}

#[test]
fn a_link_is_relative_to_its_page() {
    let good = "[`a`](../a.md \"title\") [![b](../a.png)](../) [c](./b.md) [d](/@/a.md)";
    assert_eq!(reported("@/using/b.md", good), [0; 0]);
    let bad = "[a](a.md)\n[![b](b.png)](../a.md)\n[c](../../../@/a.md)\n[d]: a.md\n[e](@/a.md)";
    assert_eq!(reported("@/using/b.md", bad), [1, 2, 3, 4, 5]);
    assert_eq!(reported("README.md", "[a](@/a.md)\n[b](@/b.md)"), [2]);
}

#[test]
fn an_anchor_needs_a_heading() {
    let good = "# Own\n[a](a.md#tikvs-max_ts-20) [b](a.md#limits) [c](a.md#limits-1) [d](#own)";
    assert_eq!(reported("@/b.md", good), [0; 0]);
    let bad = "[a](a.md#a-comment)\n[b](a.md#limits-2)\n[c](#limits)";
    assert_eq!(reported("@/b.md", bad), [1, 2, 3]);
}

#[test]
fn paths_in_code_are_checked() {
    let code = "//! See @/a.md#limits.\n//! See @/b.md.\njoin(\"../@/b.png\")\n// `@/a.md#gone`";
    assert_eq!(reported("types/src/a.rs", code), [2, 3, 4]);
    assert_eq!(reported("Makefile", "PAGES=@/a.md,@/b.md"), [1]);
    assert_eq!(reported("README.md", "```sh\ncat @/b.md\n```"), [2]);
}

#[test]
fn examples_routes_and_other_sites_are_not_links() {
    let page = "`f[0](x)` [a](https://example.com/@/b.md)\n```rust\nf[0](x)\n```\n[b](b.md)";
    assert_eq!(reported("README.md", page), [5]);
    assert_eq!(reported("a.rs", "get(\"/@/logo.png\"); f[0](x); // in `@/`"), [0; 0]);
}
