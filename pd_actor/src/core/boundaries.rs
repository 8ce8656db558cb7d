//! Where users want boundaries, and where they do not.
//!
//! A *pin* keeps automatic merges from removing a boundary. A *keep-together rule* keeps automatic
//! splits from creating one inside a group of keys. Neither restricts the keys that a user names.
use super::rows::{pin_key, put, rule_key};
use super::serving::{MAX_PAGE, Serving, check_limit, refuse};
use troupe_types::key::PREFIX_LEN;
use troupe_types::pd::{
    KeepTogether, MAX_PIN_BYTES, MAX_PINS, MAX_RULE_BYTES, MAX_RULES, PdError, PdReply, PdResult,
};
use troupe_types::{Code, Key, KeyRange};

/// Returns whether `key` is a stored key of the raw or the transactional space.
pub(super) fn is_data_key(key: &[u8]) -> bool {
    key.len() >= PREFIX_LEN
        && (KeyRange::raw_space().contains(key) || KeyRange::txn_space().contains(key))
}

impl Serving {
    /// Moves each of the ascending `keys` back to the start of its widest group. Drops duplicates
    /// and the keys that no longer lie after `start`.
    pub(super) fn keep_together(&self, keys: &[Key], start: &Key) -> Vec<Key> {
        let group_start = |key| KeepTogether::group_start(self.state.rules.values(), key);
        let mut keys: Vec<Key> = keys.iter().map(group_start).filter(|key| key > start).collect();
        keys.dedup();
        keys
    }

    /// Checks that `keys` can be pinned. The initial boundaries do not count towards the limit.
    pub(super) fn check_pins(&self, keys: &[Key]) -> Result<(), PdError> {
        if keys.iter().any(|key| key.len() > PREFIX_LEN + MAX_PIN_BYTES) {
            let detail = format!("a split key may have at most {MAX_PIN_BYTES} bytes");
            return refuse(Code::TooLarge, detail);
        }
        let cluster = self.cluster()?;
        let per_space = cluster.bootstrap_regions.saturating_sub(1) as usize;
        let initial = cluster.split_keys.len().max(2 * per_space);
        let new = keys.iter().filter(|key| !self.state.pins.contains(*key)).count();
        if self.state.pins.len() + new > MAX_PINS + initial {
            let detail = format!("at most {MAX_PINS} boundaries can be pinned; unpin some first");
            return refuse(Code::TooLarge, detail);
        }
        Ok(())
    }

    pub(super) fn pin(&mut self, key: Key) {
        self.writer.stage(put(pin_key(&key), &()));
        self.state.pins.insert(key);
    }

    pub(super) fn unpin(&mut self, key: &Key) {
        if self.state.pins.remove(key) {
            self.writer.stage((pin_key(key), None));
        }
    }

    pub(super) fn on_pins(&self, range: &KeyRange, limit: u32) -> PdResult {
        let limit = check_limit(limit, MAX_PAGE)?;
        let pins = self.state.pins.range(range.start.clone()..);
        let pins = pins.take_while(|key| range.contains(key));
        Ok(PdReply::Pins(pins.take(limit).cloned().collect()))
    }

    pub(super) fn keep_together_rules(&self) -> PdReply {
        PdReply::KeepTogether(self.state.rules.values().cloned().collect())
    }

    pub(super) fn on_set_rule(&mut self, rule: KeepTogether) -> PdResult {
        if !is_data_key(&rule.prefix) {
            return refuse(Code::BadParameter, "the prefix does not belong to a space");
        }
        if (rule.prefix.len() - PREFIX_LEN).max(rule.delimiter.len()) > MAX_RULE_BYTES {
            let detail = format!("a prefix or delimiter may have at most {MAX_RULE_BYTES} bytes");
            return refuse(Code::TooLarge, detail);
        }
        if self.state.rules.len() >= MAX_RULES && !self.state.rules.contains_key(&rule.prefix) {
            let detail = format!("there can be at most {MAX_RULES} rules; remove one first");
            return refuse(Code::TooLarge, detail);
        }
        self.writer.stage(put(rule_key(&rule.prefix), &rule));
        self.state.rules.insert(rule.prefix.clone(), rule);
        Ok(self.keep_together_rules())
    }

    pub(super) fn on_remove_rule(&mut self, prefix: &Key) -> PdReply {
        if self.state.rules.remove(prefix).is_some() {
            self.writer.stage((rule_key(prefix), None));
        }
        self.keep_together_rules()
    }
}
