//! Checks that `docs/reference/errors.md` is up to date; `UPDATE_GOLDEN=1` regenerates it.
use super::{index, markdown, page};
use std::path::Path;
use troupe_types::Code;

#[test]
fn the_document_is_fresh() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/errors.md");
    troupe_golden::check_file(path, &markdown());
}

#[test]
fn every_code_has_a_page() {
    for code in Code::ALL {
        let (page, name) = (page(code), code.as_str());
        assert!(page.contains(&format!("<h1><code>{name}</code></h1>")));
        assert!(page.contains("What to do") && !page.contains("<dd></dd>"));
        assert!(index().contains(&format!("/docs/errors/{name}\"")));
        assert!(markdown().contains(&format!("\n## `{name}`\n")));
    }
}
