//! Transaction dependency graphs and a search for their shortest cycles.
//!
//! Each isolation level forbids cycles with certain kinds of edges (Adya, "Weak consistency: a
//! generalized theory and optimistic implementations for distributed transactions", 1999). Every
//! transaction begins no later than it commits, and edges imply:
//!
//! ```text
//!   ww, wr, realtime   u → v    u commits before v begins
//!   rw                 u → v    u begins before v commits
//! ```
//! Snapshot isolation therefore allows a cycle only if it has two consecutive rw edges. To model
//! this, the search walks over *places*: `(transaction, begin or commit)`. A serializable
//! transaction begins and commits at the same place, so no cycle of such transactions is allowed.
use std::collections::{BTreeMap, VecDeque};
use std::fmt;

/// Index of a transaction or time node in the graph.
pub type Node = usize;

/// The kind of dependency from an edge's source to its target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// The target overwrote a version that the source wrote.
    Ww,
    /// The target read a version that the source wrote.
    Wr,
    /// The target overwrote a version that the source read.
    Rw,
    /// The source ended before the target was invoked.
    Realtime,
}

/// An edge. `key` is meaningless for [`Kind::Realtime`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Edge {
    pub to: Node,
    pub kind: Kind,
    pub key: u32,
}

/// A class of cycles.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Class {
    /// Only ww edges.
    G0,
    /// Only ww and wr edges.
    G1c,
    /// Exactly one rw edge.
    GSingle,
    /// Several rw edges, none consecutive: contradictory snapshots.
    GNonadjacent,
    /// Two consecutive rw edges: write skew.
    G2Item,
}

/// A classified dependency cycle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cycle {
    pub class: Class,
    /// Whether the cycle includes a real-time edge.
    pub needs_realtime: bool,
    /// Each node and its outgoing edge. The last edge leads back to the first node.
    pub path: Vec<(Node, Edge)>,
}

impl fmt::Display for Cycle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self.class {
            Class::G0 => "G0",
            Class::G1c => "G1c",
            Class::GSingle => "G-single",
            Class::GNonadjacent => "G-nonadjacent",
            Class::G2Item => "G2-item",
        };
        write!(f, "{name}{}", if self.needs_realtime { "-realtime" } else { "" })
    }
}

/// Which edges a search follows.
#[derive(Clone, Copy, Debug)]
pub struct Follow {
    pub wr: bool,
    pub rw: bool,
    pub realtime: bool,
    /// Follow consecutive rw edges even through non-serializable transactions.
    pub rw_in_a_row: bool,
}

/// A transaction dependency graph.
#[derive(Clone, Debug, Default)]
pub struct Graph {
    edges: Vec<Vec<Edge>>,
    is_serializable: Vec<bool>,
}

/// The begin or commit point of a node.
type Place = usize;

impl Graph {
    /// Adds a node and returns its index.
    pub fn add(&mut self, is_serializable: bool) -> Node {
        self.edges.push(Vec::new());
        self.is_serializable.push(is_serializable);
        self.edges.len() - 1
    }

    /// Adds an edge, ignoring self-loops.
    pub fn link(&mut self, from: Node, edge: Edge) {
        if from != edge.to {
            self.edges[from].push(edge);
        }
    }

    /// Returns the shortest cycle found in each strongly connected component.
    #[must_use]
    pub fn cycles(&self, follow: Follow) -> Vec<Cycle> {
        let groups = self.groups(follow);
        groups.iter().filter_map(|group| self.shortest(group, follow)).collect()
    }

    fn next(&self, place: Place, follow: Follow) -> impl Iterator<Item = (Place, Edge)> + '_ {
        let (node, is_commit) = (place / 2, place % 2 == 1);
        let may_rw = !is_commit || follow.rw_in_a_row;
        self.edges[node].iter().filter_map(move |edge| {
            let to_commit = match edge.kind {
                Kind::Ww => false,
                Kind::Wr if follow.wr => false,
                Kind::Realtime if follow.realtime => false,
                Kind::Rw if follow.rw && may_rw => {
                    !follow.rw_in_a_row && !self.is_serializable[edge.to]
                }
                Kind::Wr | Kind::Realtime | Kind::Rw => return None,
            };
            Some((2 * edge.to + usize::from(to_commit), *edge))
        })
    }

    /// Returns the strongly connected components with more than one place (Tarjan 1972, iterative).
    fn groups(&self, follow: Follow) -> Vec<Vec<Place>> {
        const NEW: usize = usize::MAX;
        let count = 2 * self.edges.len();
        let (mut index, mut low) = (vec![NEW; count], vec![0; count]);
        let (mut open, mut is_open) = (Vec::new(), vec![false; count]);
        let (mut found, mut counter) = (Vec::new(), 0);
        for root in 0..count {
            if index[root] != NEW {
                continue;
            }
            let mut work: Vec<(Place, Vec<Place>)> = Vec::new();
            let mut entered = Some(root);
            loop {
                if let Some(place) = entered.take() {
                    (index[place], low[place]) = (counter, counter);
                    counter += 1;
                    open.push(place);
                    is_open[place] = true;
                    work.push((place, self.next(place, follow).map(|(to, _)| to).collect()));
                }
                let Some((place, left)) = work.last_mut() else { break };
                let place = *place;
                if let Some(to) = left.pop() {
                    if index[to] == NEW {
                        entered = Some(to);
                    } else if is_open[to] {
                        low[place] = low[place].min(index[to]);
                    }
                    continue;
                }
                work.pop();
                if let Some((parent, _)) = work.last() {
                    low[*parent] = low[*parent].min(low[place]);
                }
                if low[place] == index[place] {
                    let first = open.iter().rposition(|p| *p == place).expect("root is on stack");
                    let group = open.split_off(first);
                    group.iter().for_each(|p| is_open[*p] = false);
                    if group.len() > 1 {
                        found.push(group);
                    }
                }
            }
        }
        found
    }

    /// Returns the shortest cycle through a sample of the places in `group`.
    fn shortest(&self, group: &[Place], follow: Follow) -> Option<Cycle> {
        /// Number of starting places to try. Each yields a cycle; more may find a shorter one.
        const STARTS: usize = 32;
        let inside: std::collections::BTreeSet<Place> = group.iter().copied().collect();
        let around = |start: Place| {
            let mut came: BTreeMap<Place, (Place, Edge)> = BTreeMap::new();
            let mut queue = VecDeque::from([start]);
            while let Some(place) = queue.pop_front() {
                for (to, edge) in self.next(place, follow) {
                    if !inside.contains(&to) || came.contains_key(&to) {
                        continue;
                    }
                    came.insert(to, (place, edge));
                    if to == start {
                        return Some(walk_back(start, &came));
                    }
                    queue.push_back(to);
                }
            }
            None
        };
        let paths = inside.iter().take(STARTS).filter_map(|start| around(*start));
        paths.min_by_key(Vec::len).map(of_path)
    }
}

fn walk_back(start: Place, came: &BTreeMap<Place, (Place, Edge)>) -> Vec<(Node, Edge)> {
    let (mut path, mut place) = (Vec::new(), start);
    loop {
        let (from, edge) = came[&place];
        path.push((from / 2, edge));
        place = from;
        if place == start {
            path.reverse();
            return path;
        }
    }
}

fn of_path(path: Vec<(Node, Edge)>) -> Cycle {
    let is = |kind: Kind| move |(_, edge): &&(Node, Edge)| edge.kind == kind;
    let rw = path.iter().filter(is(Kind::Rw)).count();
    let follows_rw =
        |i: usize| path[i].1.kind == Kind::Rw && path[(i + 1) % path.len()].1.kind == Kind::Rw;
    let class = match rw {
        0 if path.iter().any(|(_, edge)| edge.kind == Kind::Wr) => Class::G1c,
        0 => Class::G0,
        1 => Class::GSingle,
        _ if (0..path.len()).any(follows_rw) => Class::G2Item,
        _ => Class::GNonadjacent,
    };
    let needs_realtime = path.iter().any(|(_, edge)| edge.kind == Kind::Realtime);
    Cycle { class, needs_realtime, path }
}

#[cfg(test)]
mod tests;
