//! Tests the catalog of indexes.
use super::world::World;
use super::*;
use troupe_types::Timestamp;
use troupe_types::pd::indexes::{
    Catalog, CatalogChange, Duplicate, IndexDefinition, IndexState, MAX_INDEXES,
};

fn change(world: &mut World, change: CatalogChange) -> String {
    world.pd.code(PdRequest::ChangeCatalog(Box::new(change))).to_string()
}

fn create(world: &mut World, name: &str, prefix: &'static str) -> String {
    let definition =
        IndexDefinition { name: name.to_owned(), prefix: prefix.into(), fields: Vec::new() };
    change(world, CatalogChange::Create(definition))
}

fn catalog(world: &mut World) -> Catalog {
    let Ok(PdReply::Catalog(catalog)) = world.pd.ask(PdRequest::Catalog) else { panic!() };
    catalog
}

#[test]
fn a_late_builder_cannot_revive_a_dropped_index() {
    let world = &mut World::new();
    assert_eq!(
        ["a", "a", "b"].map(|prefix| create(world, "x", prefix)),
        ["ok", "ok", "INDEX_EXISTS"]
    );
    let id = catalog(world).indexes[0].id;
    let advance = |from, to| CatalogChange::Advance { id, from, to: Some(to), at: Timestamp(9) };
    change(world, CatalogChange::Drop { id });
    assert_eq!(
        change(world, advance(IndexState::DeleteOnly, IndexState::WriteOnly)),
        "WRITE_CONFLICT"
    );
    change(world, advance(IndexState::Retiring, IndexState::Abandoned));
    change(world, CatalogChange::Drop { id });
    world.fail_over();
    assert_eq!(create(world, "x", "b"), "ok");
    let Catalog { indexes, floor } = catalog(world);
    assert_eq!((&indexes[0].state, floor), (&IndexState::Abandoned, Timestamp(9)));
    assert!(indexes[1].id > id);
}

#[test]
fn a_failed_index_is_dropped_and_its_record_stays_until_the_name_is_dropped_or_reused() {
    let world = &mut World::new();
    let plain = IndexDefinition { name: "x".to_owned(), prefix: "a".into(), fields: Vec::new() };
    let duplicate = Duplicate { value: "1".to_owned(), keys: ["a1".into(), "a2".into()] };
    let failed = IndexState::Failed(duplicate.into());
    let states =
        |world: &mut World| Vec::from_iter(catalog(world).indexes.into_iter().map(|it| it.state));
    for attempts in 1..=2 {
        assert_eq!(change(world, CatalogChange::Create(plain.clone().into_unique())), "ok");
        assert_eq!(create(world, "x", "a"), "INDEX_EXISTS");
        let (id, to) = (catalog(world).named("x").unwrap().id, Some(failed.clone()));
        change(
            world,
            CatalogChange::Advance { id, from: IndexState::DeleteOnly, to, at: Timestamp(9) },
        );
        world.fail_over();
        assert_eq!(
            states(world),
            [vec![IndexState::Retiring; attempts], vec![failed.clone()]].concat()
        );
    }
    let id = catalog(world).indexes[2].id;
    change(world, CatalogChange::Drop { id });
    assert_eq!(states(world), [IndexState::Retiring, IndexState::Retiring]);
}

#[test]
fn the_number_of_indexes_is_limited() {
    let world = &mut World::new();
    assert!((0..MAX_INDEXES).all(|number| create(world, &number.to_string(), "a") == "ok"));
    assert_eq!(create(world, "x", "a"), "TOO_LARGE");
}
