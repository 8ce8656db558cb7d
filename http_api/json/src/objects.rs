//! A deserialiser wrapper that applies stricter JSON rules to any type.
//!
//! * A struct must be an object. Serde also accepts an array of its fields, which would turn a body
//!   such as `[[]]` into an unintended request.
//! * An enum must be an object with a single field, named after the variant.
//! * Errors carry a path, such as `then[0].put.ttl`. Serde reports only line and column.
//! * Array elements and fields are counted, because `{"key":""}` takes ten times its length in memory,
//!   and nested objects fifty times.
//! * String bytes are counted too. Everything else, such as whitespace, is dropped by decoding.
use serde::de::value::{MapAccessDeserializer, StrDeserializer};
use serde::de::{
    DeserializeSeed, Deserializer, Error, IgnoredAny, IntoDeserializer, MapAccess, SeqAccess,
    Visitor,
};
use std::cell::{Cell, RefCell};
use std::fmt::{self, Write as _};

/// The error for an enum object with no fields or more than one.
pub(super) const ONE_FIELD: &str = "must have exactly one field";

/// The decoder's current JSON path and size counters. After an error, the path is its location.
#[derive(Debug)]
pub(super) struct DecodeState {
    path: RefCell<String>,
    /// Remaining budget of array elements. Decoding fails when it reaches 0.
    left: Cell<usize>,
    /// The same for the fields of objects.
    fields_left: Cell<usize>,
    /// Approximate size in memory of the data decoded so far.
    bytes: Cell<u64>,
}

/// Estimated size of an array element, excluding its strings.
const ELEMENT_BYTES: usize = 128;
/// More fields than a row, step or condition has.
pub(super) const FIELDS_PER_ELEMENT: usize = 8;

impl DecodeState {
    /// Starts a document that may contain at most `max` array elements in total.
    pub(super) fn new(max: usize) -> Self {
        let left = Cell::new(max.saturating_add(1));
        let fields_left = Cell::new(max.saturating_mul(FIELDS_PER_ELEMENT).saturating_add(1));
        Self { path: RefCell::default(), left, fields_left, bytes: Cell::default() }
    }

    /// Returns whether the element limit was exceeded.
    pub(super) fn is_full(&self) -> bool {
        self.left.get() == 0
    }

    pub(super) fn has_too_many_fields(&self) -> bool {
        self.fields_left.get() == 0
    }

    /// Returns the approximate size in memory of the data decoded so far.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes.get()
    }

    fn count_bytes(&self, bytes: usize) {
        self.bytes.set(self.bytes.get() + bytes as u64);
    }

    fn count_element(&self) -> bool {
        self.count_bytes(ELEMENT_BYTES);
        self.left.set(self.left.get().saturating_sub(1));
        !self.is_full()
    }

    /// Returns the path in readable form. The root is the empty string.
    pub(super) fn into_text(self) -> String {
        let text = self.path.into_inner();
        text.strip_prefix('.').map(str::to_owned).unwrap_or(text)
    }

    fn len(&self) -> usize {
        self.path.borrow().len()
    }

    /// Returns to the enclosing path of length `len`.
    fn leave(&self, len: usize) {
        self.path.borrow_mut().truncate(len);
    }

    fn enter(&self, part: fmt::Arguments<'_>) {
        // Writing to a `String` cannot fail.
        let _ = self.path.borrow_mut().write_fmt(part);
    }
}

/// Wraps a deserialiser and everything it produces, so that the rules apply at every depth.
pub(super) struct AsJson<'p, T>(pub(super) T, pub(super) &'p DecodeState);

macro_rules! forward {
    ($($method:ident($($name:ident: $of:ty),*))*) => {$(
        fn $method<V: Visitor<'de>>(self, $($name: $of,)* visitor: V) -> Result<V::Value, D::Error> {
            self.0.$method($($name,)* AsJson(visitor, self.1))
        }
    )*};
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for AsJson<'_, D> {
    type Error = D::Error;

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        self.0.deserialize_map(AsJson(visitor, self.1))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        self.0.deserialize_map(OneField(visitor, self.1))
    }

    forward! {
        deserialize_any() deserialize_ignored_any() deserialize_identifier()
        deserialize_bool() deserialize_char() deserialize_f32() deserialize_f64()
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64()
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64()
        deserialize_str() deserialize_string() deserialize_bytes() deserialize_byte_buf()
        deserialize_option() deserialize_unit() deserialize_seq() deserialize_map()
        deserialize_unit_struct(name: &'static str)
        deserialize_newtype_struct(name: &'static str)
        deserialize_tuple(len: usize)
        deserialize_tuple_struct(name: &'static str, len: usize)
    }
}

macro_rules! visit {
    ($($method:ident($($value:ident: $of:ty)?))*) => {$(
        fn $method<E: Error>(self $(, $value: $of)?) -> Result<V::Value, E> {
            self.0.$method($($value)?)
        }
    )*};
}

macro_rules! visit_text {
    ($($method:ident($of:ty))*) => {$(
        fn $method<E: Error>(self, text: $of) -> Result<V::Value, E> {
            self.1.count_bytes(text.len());
            self.0.$method(text)
        }
    )*};
}

impl<'de, V: Visitor<'de>> Visitor<'de> for AsJson<'_, V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(f)
    }

    visit! {
        visit_bool(value: bool) visit_i64(value: i64) visit_u64(value: u64) visit_f64(value: f64)
        visit_none() visit_unit()
    }

    visit_text! { visit_str(&str) visit_borrowed_str(&'de str) visit_string(String) }

    fn visit_some<D: Deserializer<'de>>(self, inner: D) -> Result<V::Value, D::Error> {
        self.0.visit_some(AsJson(inner, self.1))
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, inner: D) -> Result<V::Value, D::Error> {
        self.0.visit_newtype_struct(AsJson(inner, self.1))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<V::Value, A::Error> {
        self.0.visit_seq(Inside::new(items, self.1))
    }

    fn visit_map<A: MapAccess<'de>>(self, fields: A) -> Result<V::Value, A::Error> {
        self.0.visit_map(Inside::new(fields, self.1))
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for AsJson<'_, S> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, inner: D) -> Result<S::Value, D::Error> {
        self.0.deserialize(AsJson(inner, self.1))
    }
}

/// Feeds a single-field object to an enum's visitor.
struct OneField<'p, V>(V, &'p DecodeState);

impl<'de, V: Visitor<'de>> Visitor<'de> for OneField<'_, V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(f)
    }

    fn visit_map<A: MapAccess<'de>>(self, fields: A) -> Result<V::Value, A::Error> {
        let mut fields = Inside::new(fields, self.1);
        let value = self.0.visit_enum(MapAccessDeserializer::new(&mut fields))?;
        let outside = fields.outside;
        if fields.next_key::<IgnoredAny>()?.is_some() {
            self.1.leave(outside);
            return Err(A::Error::custom(ONE_FIELD));
        }
        Ok(value)
    }
}

/// The items of an array or the fields of an object.
struct Inside<'p, A> {
    inner: A,
    place: &'p DecodeState,
    /// Length of the enclosing path.
    outside: usize,
    /// Number of items read so far.
    count: usize,
}

impl<'p, A> Inside<'p, A> {
    fn new(inner: A, place: &'p DecodeState) -> Self {
        Self { inner, place, outside: place.len(), count: 0 }
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Inside<'_, A> {
    type Error = A::Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, A::Error> {
        self.place.leave(self.outside);
        self.place.enter(format_args!("[{}]", self.count));
        self.count += 1;
        let next = self.inner.next_element_seed(AsJson(seed, self.place))?;
        if next.is_none() {
            self.place.leave(self.outside);
        } else if !self.place.count_element() {
            return Err(A::Error::custom("too many elements"));
        }
        Ok(next)
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Inside<'_, A> {
    type Error = A::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, A::Error> {
        self.place.leave(self.outside);
        if self.inner.next_key_seed(Name(self.place))?.is_none() {
            return Ok(None);
        }
        self.place.fields_left.update(|left| left.saturating_sub(1));
        if self.place.has_too_many_fields() {
            return Err(A::Error::custom("too many fields"));
        }
        let known = {
            let place = self.place.path.borrow();
            let name: StrDeserializer<'_, A::Error> = place[self.outside + 1..].into_deserializer();
            seed.deserialize(name)
        };
        if known.is_err() {
            self.place.leave(self.outside);
        }
        known.map(Some)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        self.inner.next_value_seed(AsJson(seed, self.place))
    }
}

/// Reads a field name and appends it to the path.
struct Name<'p>(&'p DecodeState);

impl<'de> DeserializeSeed<'de> for Name<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, name: D) -> Result<(), D::Error> {
        name.deserialize_str(self)
    }
}

impl Visitor<'_> for Name<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a field name")
    }

    fn visit_str<E: Error>(self, name: &str) -> Result<(), E> {
        self.0.enter(format_args!(".{name}"));
        Ok(())
    }
}
