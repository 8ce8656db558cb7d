//! With TLS, a client needs a certificate. The `real-machines` scenario tests this over sockets.
use super::fake::{app, parts, request, send};
use crate::routes;
use crate::state::HttpState;
use troupe_actors::testing::Authority;
use troupe_config::Config;

#[actix_web::test]
async fn only_the_probes_work_without_a_certificate() {
    let (mut parts, folder) = (parts(Config::default()).0, tempfile::tempdir().unwrap());
    parts.tls = Some(Authority::new("ours").node(folder.path(), &["localhost"]));
    let state = HttpState::new(parts).unwrap();
    let app = app!(state);
    for operation in routes::all() {
        let path = operation.path.split('{').next().unwrap_or_default();
        let path = if path == operation.path { path.to_owned() } else { format!("{path}1") };
        let status = send!(app, request(operation.verb.as_str(), &path)).status;
        let expected = if ["/livez", "/readyz"].contains(&operation.path) { 200 } else { 401 };
        assert_eq!(status, expected, "{}", operation.name);
    }
}
