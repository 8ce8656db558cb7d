//! A node's machine and log.
use super::*;
use troupe_actors::runtime::observe::log::Level;
use troupe_grpc_api::proto::diagnosticspb::*;

const SERVER_INFO: &str = "/diagnosticspb.Diagnostics/server_info";
const SEARCH_LOG: &str = "/diagnosticspb.Diagnostics/search_log";

#[test]
fn a_node_describes_its_machine() {
    with_wire(async |wire| {
        let figure = async |kind: ServerInfoType, name: &str, key: &str| {
            let request = ServerInfoRequest { tp: kind.into() };
            let info: ServerInfoResponse = wire.call(N1, SERVER_INFO, &request).await.unwrap();
            let pairs = info.items.into_iter().find(|it| it.name == name)?.pairs;
            pairs.iter().find(|it| it.key == key)?.value.parse::<u64>().ok()
        };
        let memory = figure(ServerInfoType::HardwareInfo, "memory", "capacity").await;
        assert!(memory > Some(1 << 20));
        assert_eq!(figure(ServerInfoType::LoadInfo, "virtual", "total").await, memory);
        assert_eq!(figure(ServerInfoType::All, "memory", "capacity").await, memory);
        assert_eq!(figure(ServerInfoType::SystemInfo, "memory", "capacity").await, None);
    });
}

#[test]
fn the_log_is_searched_by_time_level_and_all_patterns() {
    with_wire(async |wire| {
        let log = wire.service(N1).env().observer.log.clone();
        for (at, level, text) in
            [(1, Level::Warn, "slow disk"), (2, Level::Info, "disk 7"), (3, Level::Warn, "peer 7")]
        {
            log.push(troupe_types::UnixMillis(at), level, text);
        }
        let matching = |patterns: &[&str]| SearchLogRequest {
            patterns: patterns.iter().map(ToString::to_string).collect(),
            ..Default::default()
        };
        for (request, expected) in [
            (matching(&["disk", r"\d$"]), vec![2]),
            (SearchLogRequest { start_time: 2, end_time: 2, ..matching(&[]) }, vec![2]),
            (SearchLogRequest { levels: vec![LogLevel::Warn.into()], ..matching(&[]) }, vec![1, 3]),
        ] {
            let found: SearchLogResponse = wire.call(N1, SEARCH_LOG, &request).await.unwrap();
            assert_eq!(Vec::from_iter(found.messages.iter().map(|it| it.time)), expected);
        }
        let refused = wire.call::<()>(N1, SEARCH_LOG, &matching(&["("])).await;
        assert_eq!(refused.unwrap_err().code(), Code::InvalidArgument);
    });
}

#[test]
fn only_administrators_may_inspect_nodes_import_files_or_manage_keyspaces() {
    with_wire(async |wire| {
        permissions::create_users(wire);
        wire.token.set("troupe_owner");
        for path in [
            SERVER_INFO,
            SEARCH_LOG,
            "/import_sstpb.ImportSST/Write",
            "/keyspacepb.Keyspace/UpdateKeyspaceState",
            "/keyspacepb.Keyspace/WatchKeyspaces",
        ] {
            let result = wire.call::<()>(N1, path, &()).await;
            assert_eq!(result.unwrap_err().code(), Code::PermissionDenied, "{path}");
        }
    });
}
