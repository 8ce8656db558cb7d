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
