//! Tests of the log's filter.
use super::*;

#[test]
fn unexpected_pongs_cannot_flood_the_log() {
    tracing::subscriber::with_default(Registry::default().with(filter("info").unwrap()), || {
        assert!(tracing::enabled!(target: "h2::proto::streams", tracing::Level::WARN));
        assert!(!tracing::enabled!(target: "h2::proto::ping_pong", tracing::Level::WARN));
    });
}
