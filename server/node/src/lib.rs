//! A node, and the commands that set one up. A module uses only those below it in this table.
//!
//! | module | subject |
//! |---|---|
//! | [`doctor`] | `troupe doctor`: checks that this machine is suitable for a node |
//! | [`start`] | `troupe start`: loads the configuration, sets up logging, then calls [`boot`] |
//! | [`boot`] | runs a node on real disks and sockets |
//! | [`node`] | assembles a node from its ports; shared with the simulator |
//! | [`certs`] | `troupe init` and `cert`: directories of certificates |
//! | [`keys`] | finds the master key, also for the commands that read a node's files |
//! | [`logs`], [`profile`] | logging; the sampling behind profiles |
//! | [`files`], [`sys`] | the small files in a data directory; system calls |
//! | [`cli`] | argument definitions and help texts only |
pub mod boot;
pub mod certs;
pub mod cli;
pub mod doctor;
pub mod files;
pub mod keys;
pub mod logs;
pub mod node;
pub mod profile;
pub mod start;
pub mod sys;
