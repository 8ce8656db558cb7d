//! Tests that the rule reports each way to reach a higher module, and accepts the rest.
use super::Layers;
use crate::source::Source;

const CRATE: Layers = Layers { folder: "a/src", modules: &["top", "middle", "bottom"] };

fn lines(layers: &Layers, path: &str, text: &str) -> Vec<usize> {
    layers.violations(&[Source::new(path, text)]).iter().map(|it| it.line).collect()
}

#[test]
fn a_path_that_leads_upward_is_found() {
    let text = "use crate::top::A;
        use crate::{bottom::{self, B as C},
            top};
        fn f() { super::super::top::g::<u8>(); }
        pub use crate::top::D;";
    assert_eq!(lines(&CRATE, "a/src/middle/x.rs", text), [1, 3, 4, 5]);
    for path in ["a/src/bottom.rs", "a/src/bottom/mod.rs"] {
        assert_eq!(lines(&CRATE, path, "use super::middle;"), [1], "{path}");
    }
}

#[test]
fn a_path_through_a_re_export_at_the_root_is_found() {
    assert_eq!(lines(&CRATE, "a/src/top.rs", "use crate::moved::A;\nuse super::*;"), [1, 2]);
}

#[test]
fn paths_that_lead_down_or_stay_inside_a_module_are_accepted() {
    let text = "//! See [`crate::top`].
        use crate::{bottom::top, middle::y};
        use super::top;
        pub(crate) const A: &str = \"crate::top\";
        mod inner { use super::super::top; }";
    assert_eq!(lines(&CRATE, "a/src/middle/x.rs", text), [0; 0]);
    assert_eq!(lines(&CRATE, "a/src/lib.rs", "pub use crate::top::A;"), [0; 0]);
}

#[test]
fn tests_may_use_any_module() {
    let sources = [("a/src/lib.rs", ""), ("a/src/bottom/tests.rs", "use crate::top;")];
    assert_eq!(CRATE.violations(&sources.map(|(path, text)| Source::new(path, text))), []);
}

#[test]
fn an_unlisted_module_and_a_missing_folder_are_found() {
    assert_eq!(lines(&CRATE, "a/src/new.rs", ""), [0]);
    assert_eq!(lines(&CRATE, "b/src/top.rs", ""), [0]);
}

#[test]
fn a_folder_inside_a_crate_can_have_layers() {
    let folder = Layers { folder: "a/src/middle", modules: &["x", "y"] };
    let text = "use super::x;\nuse crate::middle::x;\nuse crate::bottom::x;";
    assert_eq!(lines(&folder, "a/src/middle/y.rs", text), [1, 2]);
}
