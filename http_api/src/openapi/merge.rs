//! Flattens derived schemas for the benefit of clients and code generators.
//!
//! An enum of objects derives to `oneOf`, which is awkward: a missing row also matches the row
//! schema, and generators emit unions of anonymous classes. A single object with the fields of all
//! variants is easier to use.
use std::collections::BTreeMap;
use utoipa::openapi::schema::{AdditionalProperties, Object, ObjectBuilder, SchemaType, Type};
use utoipa::openapi::{RefOr, Schema};

pub(super) type ByName = BTreeMap<String, RefOr<Schema>>;

/// Merges each `oneOf` of objects into one object, and exposes descriptions of nullable fields.
pub(super) fn merge(schemas: &ByName) -> ByName {
    let merged = |(name, schema): (&String, &RefOr<Schema>)| {
        let schema = one_object(schema, schemas).map_or_else(|| schema.clone(), RefOr::from);
        (name.clone(), describe_nullable_fields(schema))
    };
    schemas.iter().map(merged).collect()
}

/// Moves the description of each nullable reference up to its enclosing `oneOf`, where generators
/// look for it.
fn describe_nullable_fields(mut schema: RefOr<Schema>) -> RefOr<Schema> {
    if let RefOr::T(Schema::Object(object)) = &mut schema {
        for field in object.properties.values_mut() {
            if let RefOr::T(Schema::OneOf(one_of)) = field
                && let Some(RefOr::Ref(reference)) = one_of.items.first_mut()
                && one_of.description.is_none()
            {
                one_of.description = Some(std::mem::take(&mut reference.description));
            }
        }
    }
    schema
}

fn one_object(schema: &RefOr<Schema>, all: &ByName) -> Option<Object> {
    let RefOr::T(Schema::OneOf(one_of)) = schema else { return None };
    let parts: Vec<Object> =
        one_of.items.iter().map(|item| object(item, all)).collect::<Option<_>>()?;
    let mut whole = ObjectBuilder::new().description(one_of.description.clone());
    for (name, field) in parts.iter().flat_map(|part| &part.properties) {
        whole = whole.property(name, field.clone());
    }
    for name in &parts.first()?.required {
        if parts.iter().all(|part| part.required.contains(name)) {
            whole = whole.required(name);
        }
    }
    // An externally tagged enum: each variant is identified by its only field.
    if parts.iter().all(|part| part.properties.len() == 1 && part.required.len() == 1) {
        let closed = AdditionalProperties::<Schema>::FreeForm(false);
        whole = whole.min_properties(Some(1)).max_properties(Some(1));
        whole = whole.additional_properties(Some(closed));
    }
    Some(whole.build())
}

fn object(schema: &RefOr<Schema>, all: &ByName) -> Option<Object> {
    match schema {
        RefOr::T(Schema::Object(object)) => {
            let is_object = object.schema_type == SchemaType::new(Type::Object);
            is_object.then(|| object.clone())
        }
        RefOr::T(_) => one_object(schema, all),
        RefOr::Ref(reference) => object(all.get(reference.ref_location.rsplit('/').next()?)?, all),
    }
}
