//! Web pages that `http.allowed-origins` lets in.
use super::fake::{app, gateway, request, send};
use troupe_config::Config;

const PAGE: &str = "http://localhost:5173";
const ALLOW_ORIGIN: &str = "access-control-allow-origin";

#[actix_web::test]
async fn only_a_named_origin_may_send_requests_and_read_responses() {
    let mut config = Config::default();
    config.http.allowed_origins = vec![PAGE.to_owned()];
    let (state, fake) = gateway(config);
    let app = app!(state);
    let from = |origin, method, path| {
        let request = request(method, path).insert_header(("sec-fetch-site", "same-site"));
        request.insert_header(("origin", origin))
    };
    for other in
        ["http://localhost:5174", "https://localhost:5173", "http://localhost:51730", "null"]
    {
        for method in ["OPTIONS", "PUT"] {
            let refused = send!(app, from(other, method, "/v1/raw/keys/a"));
            assert_eq!(refused.code(), "BAD_HOST");
            assert_eq!(refused.header(ALLOW_ORIGIN), "");
        }
    }
    assert_eq!(fake.store.raw_rows().len(), 0);

    let preflight = send!(app, from(PAGE, "OPTIONS", "/v1/raw/keys/a"));
    assert_eq!(preflight.status, 204);
    assert!(preflight.header("access-control-allow-methods").contains("PUT"));
    assert!(preflight.header("access-control-allow-headers").contains("Authorization"));
    for (method, path, status) in [("PUT", "/v1/raw/keys/a", 200), ("GET", "/v1/raw/keys/b", 404)] {
        let response = send!(app, from(PAGE, method, path));
        assert_eq!(response.status, status);
        assert_eq!(response.header(ALLOW_ORIGIN), PAGE);
        assert_eq!(response.header("vary"), "Origin");
        assert_eq!(response.header("access-control-allow-credentials"), "");
    }
    let rebound = from(PAGE, "GET", "/v1/raw/keys/a").insert_header(("host", "evil.example"));
    assert_eq!(send!(app, rebound).code(), "BAD_HOST");
}
