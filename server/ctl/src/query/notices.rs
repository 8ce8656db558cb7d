//! Combines the notices of a query's pages.
use serde_json::Value;
use troupe_terminal::output::cell;

/// The notices so far, each only once. `None` before the first page.
#[derive(Default)]
pub(super) struct Notices(Option<Vec<Value>>);

impl Notices {
    /// Adds the `notices` of a page, which are null if it has none.
    pub(super) fn add_page(&mut self, notices: &Value) {
        let page = notices.as_array().map_or(&[][..], Vec::as_slice);
        let known = self.0.get_or_insert_with(|| page.to_vec());
        // A field is missing only if no page has found it.
        let is_missing_field = |notice: &Value| notice["kind"] == "missing_field";
        known.retain(|notice| !is_missing_field(notice) || page.contains(notice));
        for notice in page {
            if !is_missing_field(notice) && !known.contains(notice) {
                known.push(notice.clone());
            }
        }
    }

    /// Makes the closing line `end` of the last page speak for all pages.
    pub(super) fn replace_in(&self, end: &mut Value) {
        let Some(fields) = end.as_object_mut() else { return };
        match self.0.as_ref().filter(|all| !all.is_empty()) {
            Some(all) => fields.insert("notices".to_owned(), all.clone().into()),
            None => fields.remove("notices"),
        };
    }

    /// Returns text that is safe for a terminal.
    pub(super) fn messages(&self) -> impl Iterator<Item = String> {
        self.0.iter().flatten().map(|notice| cell(&notice["message"]))
    }
}
