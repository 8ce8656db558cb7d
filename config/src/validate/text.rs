//! Rules for names and paths, where a mistake would otherwise be taken literally and go unnoticed.
use super::Findings;
use crate::error::Finding;
use crate::log_filter;
use crate::sections::Config;

pub(super) fn check(config: &Config) -> Vec<Finding> {
    let mut findings = Findings(Vec::new());
    if let Some(problem) = log_filter::problem(&config.log.level) {
        findings.require(false, "log.level", problem);
    }
    for path in &config.node.data {
        directory("node.data", &path.to_string_lossy(), &mut findings);
    }
    for (key, path) in
        [("node.certs", &config.node.certs), ("jobs.directory", &config.jobs.directory)]
    {
        path.iter().for_each(|path| directory(key, path, &mut findings));
    }
    for (name, value) in &config.node.labels {
        let problem = format!("`{name}={value}` needs a name and a value, as in zone=a");
        findings.require(is_label(name) && !value.trim().is_empty(), "node.labels", problem);
    }
    for name in &config.schedule.location_labels {
        let problem = format!("`{name}` is not the name of one label");
        findings.require(is_label(name), "schedule.location-labels", problem);
    }
    for host in &config.http.allowed_hosts {
        let is_bare = !host.is_empty() && !host.contains(['/', ' ', ',', '*']);
        let problem = format!("`{host}` is not a host name; list each name in full");
        findings.require(is_bare, "http.allowed-hosts", problem);
    }
    for origin in &config.http.allowed_origins {
        let is_exact = match origin.split_once("://") {
            Some(("http", host)) if host.ends_with(":80") => false,
            Some(("https", host)) if host.ends_with(":443") => false,
            Some((scheme, host)) => {
                !scheme.is_empty() && !host.is_empty() && !host.contains(['/', ' ', ',', '*'])
            }
            None => false,
        };
        let problem = format!(
            "`{origin}` is not an origin as browsers send it, such as https://app.example.com or \
             http://localhost:5173; leave out paths, wildcards and the default port"
        );
        findings.require(is_exact, "http.allowed-origins", problem);
    }
    findings.0
}

fn is_label(name: &str) -> bool {
    !name.is_empty() && name.trim() == name && !name.contains([',', '='])
}

fn directory(key: &'static str, path: &str, findings: &mut Findings) {
    findings.require(!path.is_empty(), key, "a directory must not be an empty string");
    let problem = format!(
        "`{path}` would be taken as the local directory `./{path}`; write that if your files are \
         already there, or else a full path without `~`, variables or a URL scheme"
    );
    let is_url = path.contains("://") && !path.starts_with(['.', '/']);
    findings.require(!is_url && !path.starts_with(['~', '$']), key, problem);
}
