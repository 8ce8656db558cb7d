//! Reading the exporter's settings.
use super::Collector;

fn configured(variables: &[(&str, &str)]) -> Result<Option<Collector>, String> {
    let find = |name: &str| variables.iter().find(|it| Some(it.0) == name.strip_prefix("OTEL_"));
    Collector::configured(|name| find(name).map(|it| it.1.to_owned()))
}

const BASE: (&str, &str) = ("EXPORTER_OTLP_ENDPOINT", "http://collector:4318/");

#[test]
fn the_standard_variables_are_followed() {
    assert_eq!(configured(&[]), Ok(None));
    assert_eq!(configured(&[BASE, ("SDK_DISABLED", "TRUE")]), Ok(None));
    let found = configured(&[BASE, ("EXPORTER_OTLP_HEADERS", "a=1, b=x%20y")]).unwrap().unwrap();
    assert_eq!(
        (&*found.url, found.headers["b"].as_bytes()),
        ("http://collector:4318/v1/traces", &b"x y"[..])
    );
    let own = ("EXPORTER_OTLP_TRACES_ENDPOINT", "http://other/in");
    assert_eq!(configured(&[BASE, own]).unwrap().unwrap().url, own.1);
}

#[test]
fn what_is_not_supported_is_an_error() {
    assert!(configured(&[BASE, ("EXPORTER_OTLP_PROTOCOL", "grpc")]).is_err());
    assert!(configured(&[BASE, ("EXPORTER_OTLP_HEADERS", "no value")]).is_err());
    assert!(configured(&[("EXPORTER_OTLP_ENDPOINT", "https://collector")]).is_err());
}
