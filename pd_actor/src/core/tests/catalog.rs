//! Tests the catalog of indexes.
use super::world::World;
use super::*;
use troupe_types::Timestamp;
use troupe_types::pd::indexes::{Catalog, CatalogChange, IndexDefinition, IndexState, MAX_INDEXES};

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
fn the_number_of_indexes_is_limited() {
    let world = &mut World::new();
    assert!((0..MAX_INDEXES).all(|number| create(world, &number.to_string(), "a") == "ok"));
    assert_eq!(create(world, "x", "a"), "TOO_LARGE");
}
