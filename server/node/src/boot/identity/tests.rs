//! Tests for interrupted first starts, and for restarts with different flags or directories.
use super::*;
use std::sync::Arc;
use tempfile::TempDir;
use troupe_actors::replica::store::StoreDisks;
use troupe_actors::runtime::env::CellOptions;
use troupe_actors::runtime::real_env::real_env;
use troupe_storage::engine::memory::MemoryEngine;
use troupe_storage::raft_log::memory::MemoryRaftLog;
use troupe_storage::raft_log::{LogBatch, RaftLog, RegionLogWrite};
use troupe_storage::region_state::read_store_ident;
use troupe_types::{LogIndex, Term};

/// Data directories whose engines and logs outlive the process.
struct Machine(Vec<(TempDir, Arc<MemoryEngine>, Arc<MemoryRaftLog>)>);

impl Machine {
    fn new(directories: usize) -> Self {
        let new = || (tempfile::tempdir().unwrap(), Arc::default(), Arc::default());
        Self((0..directories).map(|_| new()).collect())
    }

    /// Simulates a crash and returns the disks as the next start finds them.
    fn disks(&self) -> Vec<Disk> {
        let disk = |(folder, engine, log): &(TempDir, Arc<MemoryEngine>, Arc<MemoryRaftLog>)| {
            engine.crash();
            let folder = folder.path().to_owned();
            let ident = read_store_ident(&**engine).unwrap();
            let may_have_served = may_have_served(&folder).unwrap();
            let disks = StoreDisks { folder, engine: engine.clone(), log: log.clone() };
            Disk { disks, engine: std::sync::Weak::new(), ident, may_have_served }
        };
        self.0.iter().map(disk).collect()
    }

    fn identities(&self) -> Vec<u64> {
        identities(&env(), &self.disks()).unwrap()
    }
}

fn env() -> Env {
    real_env(CellOptions::default(), 10)
}

/// Regression: a node killed while creating a cluster had a cluster id but no Region 1, or rejected
/// its own directories.
#[test]
fn an_interrupted_cluster_creation_is_repeated() {
    let machine = Machine::new(3);
    // Fail each write in turn: Region 1, then the directories' ids, the first directory last.
    for directory in [0, 2, 1, 0] {
        let disks = machine.disks();
        assert!(from_disks(&disks).unwrap().is_none());
        machine.0[directory].1.fail_next_write();
        assert!(found(&env(), &disks).is_err());
    }
    let identities = machine.identities();
    let founded = found(&env(), &machine.disks()).unwrap();
    let known = from_disks(&machine.disks()).unwrap().unwrap();
    assert_eq!((known.cluster, known.node), (founded.cluster, NodeId(1)));
    assert_eq!(known.idents, founded.idents);
    let ids: Vec<_> = known.idents.iter().map(|ident| (ident.store, ident.identity)).collect();
    assert_eq!(ids, (1..).map(StoreId).zip(identities).collect::<Vec<_>>());
    let first = &machine.disks()[0].disks.engine;
    assert!(read_replica_state(&**first, SYSTEM_REGION).unwrap().is_some());
}

#[test]
fn an_interrupted_join_is_repeated_with_the_same_identities() {
    let machine = Machine::new(2);
    let identities = machine.identities();
    let (who, stores) = ((ClusterId(7), NodeId(2)), [StoreId(2), StoreId(3)]);
    machine.0[0].1.fail_next_write();
    assert!(write_idents(&machine.disks(), who, (&stores, &identities)).is_err());
    assert!(from_disks(&machine.disks()).unwrap().is_none());
    assert_eq!(machine.identities(), identities);
    let refused = found(&env(), &machine.disks());
    assert!(matches!(refused, Err(BootError::Interrupted { was: "joining", .. })));
    write_idents(&machine.disks(), who, (&stores, &identities)).unwrap();
    let known = from_disks(&machine.disks()).unwrap().unwrap();
    assert_eq!((known.cluster, known.node, known.idents.len()), (who.0, who.1, 2));
}

#[test]
fn a_half_created_cluster_cannot_join_another() {
    let machine = Machine::new(1);
    assert!(check_not_half_created(&machine.disks()).is_ok());
    found(&env(), &machine.disks()).unwrap();
    assert!(check_not_half_created(&machine.disks()).is_err());
}

#[test]
fn a_new_directory_is_rejected_in_any_position() {
    for place in 0..2 {
        let mut machine = Machine::new(2);
        found(&env(), &machine.disks()).unwrap();
        machine.0[place] = Machine::new(1).0.remove(0);
        let refused = from_disks(&machine.disks());
        assert!(matches!(refused, Err(BootError::NewDirectoryOnExistingNode)), "place {place}");
    }
}

/// Regression: when its database was removed or not mounted, a node assumed an interrupted first
/// start and rejoined with replicas that had lost their entries and votes.
#[test]
fn a_node_that_lost_a_database_does_not_join_again() {
    for (directories, lost, by_log) in
        [(1, 0, false), (1, 0, true), (2, 0, false), (2, 0, true), (2, 1, false)]
    {
        let mut machine = Machine::new(directories);
        let identities = machine.identities();
        let (who, stores) = ((ClusterId(7), NodeId(2)), [StoreId(2), StoreId(3)]);
        let idents = write_idents(&machine.disks(), who, (&stores, &identities)).unwrap();
        if by_log {
            let reset_to = Some((LogIndex(5), Term(5)));
            let write = RegionLogWrite { reset_to, ..RegionLogWrite::default() };
            let batch = LogBatch { regions: vec![(SYSTEM_REGION, write)] };
            machine.0[lost].2.append(batch).unwrap();
        } else {
            mark_as_served(&machine.disks(), &idents).unwrap();
        }
        assert!(from_disks(&machine.disks()).unwrap().is_some());
        machine.0[lost].1 = Arc::default();
        let refused = from_disks(&machine.disks());
        assert!(matches!(refused, Err(BootError::LostData { .. })), "{lost} of {directories}");
    }
}
