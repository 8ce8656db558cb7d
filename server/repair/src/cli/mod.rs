//! The arguments and help texts of the repair commands.
mod offline;
mod recover;

pub use offline::{CloneArgs, DataCommand, DataExportArgs, MigrateArgs};
pub use recover::{RecoverArgs, RecoverCommand};
