//! Tests of the default port.
use super::with_http_port;

#[test]
fn only_a_bare_host_gets_the_default_port() {
    for (node, expected) in [("db1", "db1:20180"), ("::1", "[::1]:20180"), ("[::1]", "[::1]:20180")]
    {
        assert_eq!(with_http_port(node), expected);
    }
    for node in ["db1:1", "[::1]:1", "https://db1", "proxy/troupe"] {
        assert_eq!(with_http_port(node), node);
    }
}
