//! Tests error messages.
use super::TxnError;
use crate::ids::Timestamp;
use crate::key::txn_key;

#[test]
fn an_error_names_the_key_as_the_client_wrote_it() {
    for (key, shown) in [("grüße".as_bytes(), "grüße"), (b"\x00\xff", "\\x00\\xff")] {
        let (key, existing_start_ts) = (txn_key(0, key), Timestamp::ZERO);
        let error = TxnError::AlreadyExists { key, existing_start_ts };
        assert_eq!(error.to_string(), format!("key {shown} already exists"));
    }
}
