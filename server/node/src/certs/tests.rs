//! Tests of the hosts and addresses that commands fill in.
use super::*;
use troupe_types::pd::NodeInfo;
use troupe_types::{NodeId, StoreId};

/// Returns the hosts that `troupe init` certifies for a node that knows of nodes at `known`.
fn hosts(given: &[&str], known: &[&str]) -> Vec<String> {
    let data = tempfile::tempdir().unwrap();
    let entry = |address: &&str| {
        let (grpc_address, http_address) = ((*address).to_owned(), String::new());
        let node = NodeInfo { id: NodeId(1), grpc_address, http_address, version: String::new() };
        (node, [StoreId(1)])
    };
    let list = serde_json::to_vec(&known.iter().map(entry).collect::<Vec<_>>()).unwrap();
    std::fs::write(data.path().join("nodes.json"), list).unwrap();
    let host = given.iter().map(|host| (*host).to_owned()).collect();
    first_hosts(&InitArgs { host, data: data.path().to_owned(), out: PathBuf::new() }).unwrap()
}

/// Regression: a node of a larger cluster took its own data for a copy.
#[test]
fn init_keeps_the_host_at_which_the_node_has_run() {
    assert_eq!(hosts(&["db1"], &["192.0.2.7:1"]), ["db1", "192.0.2.7"]);
    let cluster = ["192.0.2.7:1", "127.0.0.1:2", "127.0.0.1:3"];
    assert_eq!(hosts(&[], &cluster), ["127.0.0.1"]);
    assert_eq!(hosts(&["db1"], &cluster), ["db1", "127.0.0.1"]);
}

#[test]
fn no_certificate_outlives_its_authority() {
    let aged = |days: i64| {
        let created = SystemClock.unix().get().saturating_add_signed(-days * 86_400_000);
        authority::create(troupe_types::UnixMillis(created))
    };
    let end = |pem: &[u8]| Certificate::from_pem(pem).unwrap().valid_until;
    let hosts = ["db1".to_owned()];
    for (holder, file) in [(Holder::Node(&hosts), "node.crt"), (Holder::User(ADMIN), "client.crt")]
    {
        let out = tempfile::tempdir().unwrap();
        for (days, why) in [(3651, "has expired"), (-1, "is not valid yet")] {
            let error = issue(&aged(days), holder, YEAR, out.path()).unwrap_err();
            assert!(error.to_string().contains(why), "{error}");
            assert_eq!(std::fs::read_dir(out.path()).unwrap().count(), 0);
        }
        let old = aged(3640);
        issue(&old, holder, YEAR, out.path()).unwrap();
        let issued = std::fs::read(out.path().join(file)).unwrap();
        assert_eq!(end(&issued), end(old.certificate.as_bytes()));
    }
}
