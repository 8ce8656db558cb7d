//! Tests of the demo's node configuration.
use super::*;

fn options(nodes: u32, settings: &[&str]) -> DemoOptions {
    DemoOptions {
        tls: false,
        nodes,
        regions: 1,
        fixed_regions: false,
        settings: settings.iter().map(|&setting| setting.to_owned()).collect(),
        keep: None,
        processes: true,
        http_port: 0,
        grpc_port: 0,
        control_file: None,
        log_level: "info".to_owned(),
    }
}

fn configs(options: &DemoOptions) -> Result<Vec<Config>, DemoError> {
    let directory = tempfile::tempdir().unwrap();
    Ok(make(options, directory.path())?.into_iter().map(|plan| plan.config).collect())
}

/// Regression: two nodes were given two replicas, which a node rejects.
#[test]
fn the_configuration_is_valid_for_any_number_of_nodes() {
    for nodes in 1..=4 {
        for config in configs(&options(nodes, &[])).unwrap() {
            config.validate().unwrap();
        }
    }
}

#[test]
fn settings_override_the_demo_on_every_node() {
    assert_eq!(configs(&options(1, &[])).unwrap()[0].regions.split_size, ByteSize::mib(16));
    let fixed = DemoOptions { fixed_regions: true, ..options(2, &["regions.split-size=32MiB"]) };
    for config in configs(&fixed).unwrap() {
        assert_eq!((config.regions.split_size, config.regions.merge), (ByteSize::mib(32), false));
        assert_eq!(config.cluster.name, "demo");
    }
    let error = configs(&options(1, &["regions.split-sise=32MiB"])).unwrap_err();
    assert!(error.to_string().contains("regions.split-size"), "{error}");
}

#[test]
fn the_nodes_divide_the_machine() {
    let socket = TcpListener::bind("127.0.0.1:0").unwrap();
    let other = TcpListener::bind("127.0.0.1:0").unwrap();
    let size = |cores, settings: &[&str]| {
        let machine = share(Machine { cores, memory: Some(ByteSize::mib(12 << 10)) }, 3);
        let options = options(3, settings);
        let it = configure((&options, machine), (&socket, &other), Path::new("a"), None).unwrap();
        (it.node.cores, it.http.workers, it.actors.network_threads, it.storage.block_cache)
    };
    assert_eq!(size(2, &[]), (1, 1, 0, ByteSize::mib(576)));
    assert_eq!(size(24, &[]), (8, 4, 2, ByteSize::mib(576)));
    let settings = ["node.cores=16", "storage.block-cache=256MiB"];
    assert_eq!(size(2, &settings), (16, 8, 4, ByteSize::mib(256)));
}

#[test]
fn an_invalid_setting_is_refused_before_any_node_starts() {
    let error = configs(&options(1, &["log.level=warning"])).unwrap_err();
    assert!(error.to_string().contains("log.level: must be a level"), "{error}");
}
