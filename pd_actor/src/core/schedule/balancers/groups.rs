//! `group-leaders`: keeps the leaders of Regions that share transactions on one Store, until it is saturated.
//!
//! One Store commits such transactions in fewer rounds and messages than several. The other balancers
//! leave a group's leaders alone. `docs/internals/scheduling.md` explains why this comes to rest.
//!
//! | file | subject |
//! |---|---|
//! | `agenda.rs` | the transfers that have been decided, and what the scheduler has learnt |
//! | `round.rs` | where a group is, and what moving it would cost |
//! | `gather.rs` | brings a group together, and balances whole groups |
//! | `relieve.rs` | takes load off a saturated Store |
mod agenda;
mod gather;
mod relieve;
mod round;

pub(in crate::core::schedule) use agenda::Agenda;

use crate::core::schedule::Draft;
use round::Round;

/// A round stops looking for groups to gather or balance after this many Regions.
const REGIONS_PER_ROUND: usize = 1024;

pub(in crate::core::schedule) fn plan(draft: &mut Draft<'_>, agenda: &mut Agenda) {
    let groups = draft.view.groups.all();
    agenda.forget(draft.view);
    if groups.is_empty() {
        return draft.explain(|| "no small set of Regions shares many transactions".to_owned());
    }
    if !draft.knows_cluster() {
        return;
    }
    if agenda.may_decide(draft.view.now) {
        let mut round = Round::new(draft, agenda);
        relieve::plan(&mut round);
        let mut examined = 0;
        for _ in groups {
            round.agenda.cursor = (round.agenda.cursor + 1) % groups.len();
            let group = &groups[round.agenda.cursor];
            gather::plan(&mut round, group);
            examined += group.partners.len();
            if examined >= REGIONS_PER_ROUND {
                break;
            }
        }
    }
    agenda.carry_out(draft);
    draft.explain(|| {
        let regions: usize = groups.iter().map(|group| group.partners.len()).sum();
        let state = agenda.obstacle.as_deref().unwrap_or("their leaders are in place");
        let noun = if groups.len() == 1 { "group" } else { "groups" };
        format!("{regions} Regions share transactions in {} {noun}; {state}", groups.len())
    });
}
