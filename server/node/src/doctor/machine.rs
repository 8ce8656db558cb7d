//! Checks this machine's ports, limits, cores, memory and clock.
use super::Check;
use std::net::{TcpListener, ToSocketAddrs};
use std::time::Duration;
use troupe_actors::runtime::open_files;
use troupe_config::Config;
use troupe_terminal::clock::{now, unix_seconds};
use troupe_terminal::resources::Memory;

/// Recommended open-file limit, enough for a node with many Regions.
const RECOMMENDED_OPEN_FILES: usize = 65_536;
/// Below this limit, even a node with few Regions fails.
const MIN_OPEN_FILES: usize = 1024;
/// A clock that reads earlier than this (2024-01-01) is certainly wrong.
const EARLIEST: f64 = 1_704_067_200.0;
/// How long to compare the wall clock with the monotonic clock.
const SAMPLE_PERIOD: Duration = Duration::from_millis(300);
/// Maximum relative drift. Leases are safe only if clock rates differ by less than this.
const MAX_DRIFT: f64 = 0.10;

pub(super) fn port(name: &str, address: &str, flag: &str) -> Check {
    let name = format!("{name} {address}");
    let mut addresses = match address.to_socket_addrs() {
        Ok(addresses) => addresses,
        Err(error) => {
            let advice = format!("use host:port, for example {flag} 127.0.0.1:20180");
            return Check::fail(name, format!("invalid address: {error}"), advice);
        }
    };
    match addresses.try_for_each(|address| TcpListener::bind(address).map(drop)) {
        Ok(()) => Check::ok(name, "free"),
        Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => {
            let advice = format!(
                "is a node already running? Stop it, or choose another port with {flag}; \
                 `ss -ltnp` shows which process holds the port"
            );
            Check::fail(name, "in use", advice)
        }
        Err(error) => {
            let advice = format!("choose an address of this machine with {flag}");
            Check::fail(name, format!("cannot be used: {error}"), advice)
        }
    }
}

pub(super) fn open_files() -> Check {
    open_files::raise_limit(1);
    let limit = open_files::limit();
    let found = format!("at most {limit}");
    let advice = format!(
        "`ulimit -n {RECOMMENDED_OPEN_FILES}`, or LimitNOFILE={RECOMMENDED_OPEN_FILES} in systemd"
    );
    match limit {
        0..MIN_OPEN_FILES => Check::fail("open files", found, advice),
        MIN_OPEN_FILES..RECOMMENDED_OPEN_FILES => Check::warn("open files", found, advice),
        RECOMMENDED_OPEN_FILES.. => Check::ok("open files", found),
    }
}

pub(super) fn cores(cores: f64) -> Check {
    let found = format!("{} available", (cores * 100.0).round() / 100.0);
    if cores < 1.0 {
        let advice = "raise the CPU limit of the container or service to a core or more: a node that has used up its quota is paused";
        return Check::warn("cores", found, advice);
    }
    Check::ok("cores", found)
}

pub(super) fn memory(config: &Config, memory: Option<Memory>) -> Check {
    let Some(Memory { total, available, is_limited }) = memory else {
        return Check::warn("memory", "cannot be determined", "check with `free -m`");
    };
    let (stores, needed, free) = (config.node.data.len(), wanted_mib(config), available >> 20);
    let (limit, remedy) = match is_limited {
        true => (
            format!(" within a limit of {} MiB", total >> 20),
            "raise the limit of the container or service",
        ),
        false => (String::new(), "stop other programs"),
    };
    let found =
        format!("{free} MiB available{limit}, up to {needed} MiB needed for {stores} Store(s)");
    if free < needed {
        let advice = format!("lower node.memory or the budgets that you have set, or {remedy}");
        return Check::warn("memory", found, advice);
    }
    Check::ok("memory", found)
}

/// Returns the memory, in MiB, that a node uses when it reaches all of its configured limits.
pub(super) fn wanted_mib(config: &Config) -> u64 {
    config.memory_budget().bytes() >> 20
}

pub(super) fn clock() -> Check {
    let (wall, steady) = (unix_seconds(), now());
    std::thread::sleep(SAMPLE_PERIOD);
    let (by_wall, by_steady) = (unix_seconds() - wall, steady.elapsed().as_secs_f64());
    judge_clock(wall, by_wall, by_steady)
}

/// Evaluates a wall clock that read `wall` (Unix seconds) and advanced by `by_wall` seconds while
/// the monotonic clock advanced by `by_steady`.
pub(super) fn judge_clock(wall: f64, by_wall: f64, by_steady: f64) -> Check {
    if wall < EARLIEST {
        let found = format!("{wall:.0} seconds after 1970");
        return Check::fail(
            "clock",
            found,
            "set the clock and keep it in sync with chrony or ntpd",
        );
    }
    let apart = (by_wall - by_steady).abs() / by_steady;
    let found = format!("{:.2}% drift from the monotonic clock", apart * 100.0);
    if apart > MAX_DRIFT {
        let advice = "something is adjusting the clock: check chrony or ntpd, and the clock source of the \
                      virtual machine; until then, use consistency=linearizable";
        return Check::fail("clock", found, advice);
    }
    Check::ok("clock", found)
}
