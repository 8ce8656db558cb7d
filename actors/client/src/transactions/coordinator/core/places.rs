//! Which homes a transaction touches, and what that means for its primary and its stored response.
use troupe_types::pd::homes::{Area, Home, Homes, may_hold};
use troupe_types::txn::session::{OneShot, TxnOp, TxnOpResult};
use troupe_types::{Key, KeyRange};

/// The different homes of some keys. `None` stands for all keys without one.
#[derive(Debug, Default)]
pub struct Places<'a>(Vec<Option<&'a Home>>);

impl<'a> FromIterator<Option<&'a Home>> for Places<'a> {
    fn from_iter<I: IntoIterator<Item = Option<&'a Home>>>(homes: I) -> Self {
        let mut places = Self::default();
        homes.into_iter().for_each(|home| places.add(home));
        places
    }
}

impl<'a> Places<'a> {
    /// Returns the places in which `request` may read or leave locks.
    #[must_use]
    pub fn of(request: &OneShot, homes: &'a Homes) -> Self {
        let mut places: Self = request.conditions.iter().map(|it| homes.of(&it.key)).collect();
        for step in request.then.iter().chain(&request.otherwise) {
            match step.without_lease() {
                TxnOp::Scan { range, .. } | TxnOp::Take { range, .. } => {
                    places.add_range(range, homes)
                }
                _ => step.keys().iter().for_each(|key| places.add(homes.of(key))),
            }
            // A lease's list of bindings is shared.
            if matches!(step, TxnOp::Leased { .. }) {
                places.add(None);
            }
        }
        places
    }

    fn add(&mut self, home: Option<&'a Home>) {
        if !self.0.iter().any(|known| known.map(|it| it.area) == home.map(|it| it.area)) {
            self.0.push(home);
        }
    }

    fn add_range(&mut self, range: &KeyRange, homes: &'a Homes) {
        homes.live().filter(|it| it.touches(range)).for_each(|home| self.add(Some(home)));
        if !homes.live().any(|it| it.data()[0].covers(range)) {
            self.add(None);
        }
    }

    /// Returns whether `holder` may store what belongs to any of these places.
    #[must_use]
    pub fn fit_into(&self, holder: Option<&Home>) -> bool {
        self.0.iter().all(|owner| may_hold(holder, *owner))
    }

    /// Every lock names the primary. If some of the keys must not be named in some of the places, returns
    /// the area for a primary that names nothing.
    #[must_use]
    pub fn neutral_area(&self) -> Option<Area> {
        let is_confined = |owner: &&Home| self.0.iter().any(|it| !may_hold(*it, Some(owner)));
        self.0.iter().flatten().copied().find(is_confined).map(|home| home.area)
    }
}

/// Returns the key that decides where the records of `request` are. Every copy of it has the same.
#[must_use]
pub fn anchor(request: &OneShot) -> Option<&Key> {
    let steps = request.then.iter().chain(&request.otherwise);
    let written = steps.clone().find_map(TxnOp::written_key);
    let others = steps.flat_map(TxnOp::keys).chain(request.conditions.iter().map(|it| &it.key));
    written.into_iter().chain(others).next()
}

/// Results with their positions among the steps.
pub type Share = Vec<(usize, TxnOpResult)>;

/// Takes those results out that `holder` must not store, and returns them by the area that may. Returns
/// `None` if one result has rows that no single home may hold.
#[must_use]
pub fn take_shares(
    results: &mut [TxnOpResult],
    holder: Option<&Home>,
    homes: &Homes,
) -> Option<Vec<(Area, Share)>> {
    let mut shares: Vec<(Area, Share)> = Vec::new();
    for (at, result) in results.iter_mut().enumerate() {
        let places: Places<'_> = keys_in(result, homes).map(|key| homes.of(key)).collect();
        if places.fit_into(holder) {
            continue;
        }
        let area = places.0.iter().flatten().find(|it| places.fit_into(Some(it)))?.area;
        let taken = (at, std::mem::replace(result, TxnOpResult::Done));
        match shares.iter_mut().find(|(known, _)| *known == area) {
            Some((_, share)) => share.push(taken),
            None => shares.push((area, vec![taken])),
        }
    }
    Some(shares)
}

fn keys_in<'a>(result: &'a TxnOpResult, homes: &Homes) -> impl Iterator<Item = &'a Key> {
    let (rows, next) = match result {
        TxnOpResult::Done => (&[][..], [None; 2]),
        TxnOpResult::Value(row) => (row.as_slice(), [None; 2]),
        TxnOpResult::Rows { rows, rest } => {
            (&rows[..], rest.as_ref().map_or([None; 2], |it| [Some(&it.start), Some(&it.end)]))
        }
        TxnOpResult::Taken { rows, next, .. } => (&rows[..], [next.as_ref(), None]),
    };
    // A scan of one home may end at the prefix of the next, which is no secret.
    let is_private = |bound: &&Key| homes.live().all(|home| home.prefix != **bound);
    rows.iter()
        .map(|row| &row.key)
        .chain(next.map(|it| it.filter(is_private)).into_iter().flatten())
}
