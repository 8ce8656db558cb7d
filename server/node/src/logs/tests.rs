//! Tests of the log's filter.
use super::*;

#[test]
fn unexpected_pongs_cannot_flood_the_log() {
    tracing::subscriber::with_default(Registry::default().with(filter("info").unwrap()), || {
        assert!(tracing::enabled!(target: "h2::proto::streams", tracing::Level::WARN));
        assert!(!tracing::enabled!(target: "h2::proto::ping_pong", tracing::Level::WARN));
    });
}

#[test]
fn a_filter_of_modules_keeps_other_warnings_unless_it_turns_them_off() {
    for (level, warns) in [("troupe_jobs=debug", true), ("off, troupe_jobs=debug", false)] {
        tracing::subscriber::with_default(Registry::default().with(filter(level).unwrap()), || {
            assert!(tracing::enabled!(target: "troupe_jobs", tracing::Level::DEBUG));
            assert_eq!(tracing::enabled!(target: "troupe_actors", tracing::Level::WARN), warns);
        });
    }
}

#[test]
fn a_filter_on_a_crate_reaches_the_crates_below_it() {
    macro_rules! debugged {
        ($($target:literal),*) => {
            [$(($target, tracing::enabled!(target: $target, tracing::Level::DEBUG))),*]
        };
    }
    for (level, expected) in [
        ("info", ""),
        ("info,troupe_actors=debug", "cell link store apply coordinator gc"),
        ("troupe_actors", "cell link store apply coordinator gc"),
        ("debug,troupe_actors=off,troupe_server=off", "runner"),
        ("troupe=off,troupe_actors=debug", "cell link store apply coordinator gc"),
        ("troupe_actors::replica=trace", "store apply"),
        ("troupe_actors::replica::apply=debug", "apply"),
        ("troupe_actors::replica=warn,troupe_actors=debug", "cell link coordinator gc"),
        ("troupe_actors::client::kv_service=debug", "coordinator"),
        ("troupe_actors::client::kv_service::coordinator=debug", "coordinator"),
        ("troupe_actors::jobs::gc=debug", "gc"),
        ("troupe_client=warn,troupe_actors=debug", "cell link store apply"),
        ("troupe_server=debug", "seeds files guard demo"),
        ("troupe_server::boot=debug", "seeds files"),
        ("troupe_server::node::guard=debug", "guard"),
        ("troupe_node=warn,troupe_server=debug", "demo"),
    ] {
        tracing::subscriber::with_default(Registry::default().with(filter(level).unwrap()), || {
            let all = debugged!(
                "troupe_runtime::cell",
                "troupe_transport::link",
                "troupe_replica::store",
                "troupe_replica::apply",
                "troupe_client::transactions::coordinator",
                "troupe_client::background::gc",
                "troupe_jobs::runner",
                "troupe_node::boot::seeds",
                "troupe_node::files",
                "troupe_node::node::guard",
                "troupe_demo::demo"
            );
            let enabled = all.iter().filter(|(_, is_enabled)| *is_enabled);
            let names: Vec<_> =
                enabled.filter_map(|(target, _)| target.rsplit(':').next()).collect();
            assert_eq!(names.join(" "), expected, "{level}");
        });
    }
}
