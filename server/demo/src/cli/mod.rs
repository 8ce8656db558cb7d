//! The arguments and help texts of `troupe demo` and `troupe scenario`.
mod demo;
mod scenario;

pub use demo::DemoArgs;
pub use scenario::{ScenarioArgs, ScenarioCommand, ScenarioRunArgs};
