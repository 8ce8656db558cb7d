//! A model of joining with a one-time token (`docs/internals/threats.md`). It visits every state of two machines that
//! hold the same token, an impostor, and PD, with crashes, a change of leader, and lost or repeated messages.
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    SyncKeyFirst,
    CheckFingerprint,
    BindTokenWithNode,
    AcceptSameKey,
    RefuseOtherKeys,
    ReplyWhenDurable,
    SyncCertificateFirst,
}

const MAX_CRASHES: u8 = 2;
const IMPOSTOR: Key = Key(u8::MAX);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key(u8);

/// A node's id and key: a row of PD, a reply, or a certificate.
type Node = (usize, Key);

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Machine {
    key: Option<Key>,
    reply: Option<Node>,
    synced_key: Option<Key>,
    synced_certificate: Option<Node>,
    /// Once it is set, the machine never asks to join again.
    synced_id: Option<usize>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Rows {
    /// By id.
    nodes: Vec<Key>,
    token_user: Option<Key>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct State {
    machines: [Machine; 2],
    /// PD's rows as its leader sees them, and as a successor would.
    staged: Rows,
    durable: Rows,
    /// A message arrives any number of times, until it is lost.
    requests: BTreeSet<Key>,
    replies: BTreeSet<Node>,
    keys_made: u8,
    crashes: u8,
}

/// The protocol, with at most one rule removed.
struct Protocol(Option<Rule>);

impl Protocol {
    fn has(&self, rule: Rule) -> bool {
        self.0 != Some(rule)
    }

    fn successors(&self, state: &State) -> Vec<State> {
        let mut all = Vec::new();
        let mut step = |change: &dyn Fn(&mut State)| {
            let mut next = state.clone();
            change(&mut next);
            all.push(next);
        };
        for machine in 0..2 {
            step(&|it| self.advance(it, machine));
            step(&|it| self.meet_impostor(it, machine));
            step(&|it| it.crash(|it| it.machines[machine].restart()));
            for reply in &state.replies {
                step(&|it| it.machines[machine].receive(*reply));
            }
        }
        step(&|it| it.replies.clear());
        for key in &state.requests {
            step(&|it| self.serve(it, *key));
        }
        step(&|it| self.commit(it));
        step(&|it| it.crash(|it| it.staged = it.durable.clone()));
        all
    }

    fn advance(&self, state: &mut State, machine: usize) {
        let it = &mut state.machines[machine];
        match (it.key, it.reply) {
            (None, _) => {
                (it.key, state.keys_made) = (Some(Key(state.keys_made)), state.keys_made + 1)
            }
            (key, None) if self.has(Rule::SyncKeyFirst) && it.synced_key != key => {
                it.synced_key = key
            }
            (Some(key), None) if it.synced_id.is_none() => drop(state.requests.insert(key)),
            (_, None) => {}
            (key, Some((id, _))) => {
                it.synced_key = key;
                let is_ids_turn = match self.has(Rule::SyncCertificateFirst) {
                    true => it.synced_certificate.is_some(),
                    false => it.synced_id.is_none(),
                };
                if is_ids_turn { it.synced_id = Some(id) } else { it.synced_certificate = it.reply }
            }
        }
    }

    /// An impostor that gets the token uses it with its own key.
    fn meet_impostor(&self, state: &mut State, machine: usize) {
        if !self.has(Rule::CheckFingerprint) && state.machines[machine].key.is_some() {
            state.requests.insert(IMPOSTOR);
        }
    }

    fn serve(&self, state: &mut State, key: Key) {
        let is_refused = match state.staged.token_user {
            None => false,
            Some(user) if user == key => !self.has(Rule::AcceptSameKey),
            Some(_) => self.has(Rule::RefuseOtherKeys),
        };
        if is_refused {
            return;
        }
        let rows = &mut state.staged;
        rows.token_user = Some(key);
        let id = rows.nodes.iter().position(|known| *known == key).unwrap_or(rows.nodes.len());
        rows.nodes.extend((id == rows.nodes.len()).then_some(key));
        if state.staged == state.durable || !self.has(Rule::ReplyWhenDurable) {
            state.replies.insert((id, key));
        }
    }

    /// Makes the staged rows durable. Then sends the reply that waited for them.
    fn commit(&self, state: &mut State) {
        if state.staged.nodes != state.durable.nodes && !self.has(Rule::BindTokenWithNode) {
            state.durable.nodes.clone_from(&state.staged.nodes);
        } else if state.staged != state.durable {
            state.durable = state.staged.clone();
            state.replies.extend(state.durable.nodes.iter().copied().enumerate().next_back());
        }
    }

    /// Returns the first promise that some state breaks.
    fn check(&self) -> Result<(), &'static str> {
        let mut predecessors = BTreeMap::from([(State::default(), Vec::new())]);
        let mut open = vec![State::default()];
        while let Some(state) = open.pop() {
            state.check()?;
            for next in self.successors(&state).into_iter().filter(|next| *next != state) {
                if !predecessors.contains_key(&next) {
                    open.push(next.clone());
                }
                predecessors.entry(next).or_default().push(state.clone());
            }
        }
        // Remove every state from which a machine can finish.
        open.extend(predecessors.keys().filter(|state| state.has_member()).cloned());
        while let Some(state) = open.pop() {
            open.extend(predecessors.remove(&state).unwrap_or_default());
        }
        if predecessors.is_empty() {
            Ok(())
        } else {
            Err("a holder of the token can always finish")
        }
    }
}

impl Machine {
    fn receive(&mut self, reply: Node) {
        if self.key == Some(reply.1) && self.synced_id.is_none() {
            self.reply = Some(reply);
        }
    }

    fn restart(&mut self) {
        (self.key, self.reply) = (self.synced_key, None);
    }
}

impl State {
    fn crash(&mut self, effect: impl FnOnce(&mut Self)) {
        if self.crashes < MAX_CRASHES {
            self.crashes += 1;
            effect(self);
        }
    }

    fn has_member(&self) -> bool {
        self.machines.iter().any(|it| it.synced_id.is_some())
    }

    fn check(&self) -> Result<(), &'static str> {
        let is_known = |(id, key): &Node| self.durable.nodes.get(*id) == Some(key);
        let can_start = |it: &Machine| {
            it.synced_id.is_none() || it.synced_certificate == it.synced_id.zip(it.synced_key)
        };
        let promises = [
            (self.durable.nodes.len() <= 1, "a token admits one node"),
            (!self.durable.nodes.contains(&IMPOSTOR), "only a holder of the token is admitted"),
            (self.replies.iter().all(is_known), "PD knows every certified node"),
            (self.machines.iter().all(can_start), "a member has its certificate and key"),
        ];
        promises
            .into_iter()
            .find(|(is_kept, _)| !is_kept)
            .map_or(Ok(()), |(_, promise)| Err(promise))
    }
}

#[test]
fn the_rules_keep_every_promise() {
    assert_eq!(Protocol(None).check(), Ok(()));
}

#[test]
fn every_rule_is_needed() {
    for (rule, broken) in [
        (Rule::SyncKeyFirst, "a holder of the token can always finish"),
        (Rule::CheckFingerprint, "only a holder of the token is admitted"),
        (Rule::BindTokenWithNode, "a token admits one node"),
        (Rule::AcceptSameKey, "a holder of the token can always finish"),
        (Rule::RefuseOtherKeys, "a token admits one node"),
        (Rule::ReplyWhenDurable, "PD knows every certified node"),
        (Rule::SyncCertificateFirst, "a member has its certificate and key"),
    ] {
        assert_eq!(Protocol(Some(rule)).check(), Err(broken), "without {rule:?}");
    }
}
