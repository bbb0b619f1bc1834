//! One decoder for the identifiers of all fields and variants.
//!
//! rmp-serde's parser takes several kilobytes, and is compiled again for each type of visitor. Serde derives a separate visitor for
//! the identifiers of each struct and enum, so sharing one saves a copy of the parser for each of those types.

use serde::de::{DeserializeSeed, Deserializer, EnumAccess, Error, Expected, MapAccess, SeqAccess, VariantAccess, Visitor};
use std::fmt;

/// Wraps a deserializer of a slice, and reads all identifiers with one visitor. To reach those of nested values, the wrapper also
/// goes around each visitor, seed and accessor on the way there, and passes their calls on unchanged.
pub(crate) struct SharedIdentifiers<T>(pub(crate) T);

type Names = &'static [&'static str];

/// Forwards methods of `Deserializer`, and passes their visitors through `$wrap`.
macro_rules! forward {
    ($wrap:path => $($method:ident($($argument:ident: $type:ty),*))*) => {$(
        fn $method<V: Visitor<'de>>(self, $($argument: $type,)* visitor: V) -> Result<V::Value, D::Error> {
            self.0.$method($($argument,)* $wrap(visitor))
        }
    )*};
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for SharedIdentifiers<D> {
    type Error = D::Error;

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        let identifier = self.0.deserialize_identifier(IdentifierVisitor { expected: &visitor })?;
        match identifier {
            Identifier::Index(index) => visitor.visit_u64(index),
            Identifier::Name(name) => visitor.visit_borrowed_bytes(name),
        }
    }

    fn is_human_readable(&self) -> bool {
        self.0.is_human_readable()
    }

    forward! { SharedIdentifiers =>
        deserialize_option()
        deserialize_seq()
        deserialize_map()
        deserialize_tuple(length: usize)
        deserialize_newtype_struct(name: &'static str)
        deserialize_tuple_struct(name: &'static str, length: usize)
        deserialize_struct(name: &'static str, fields: Names)
        deserialize_enum(name: &'static str, variants: Names)
    }

    forward! { std::convert::identity =>
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_u128()
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_i128()
        deserialize_bool() deserialize_f32() deserialize_f64()
        deserialize_char() deserialize_str() deserialize_string() deserialize_bytes() deserialize_byte_buf()
        deserialize_unit() deserialize_unit_struct(name: &'static str)
        deserialize_any() deserialize_ignored_any()
    }
}

enum Identifier<'de> {
    Index(u64),
    Name(&'de [u8]),
}

struct IdentifierVisitor<'a> {
    expected: &'a dyn Expected,
}

impl<'de> Visitor<'de> for IdentifierVisitor<'_> {
    type Value = Identifier<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Expected::fmt(self.expected, f)
    }

    fn visit_u64<E: Error>(self, index: u64) -> Result<Identifier<'de>, E> {
        Ok(Identifier::Index(index))
    }

    fn visit_borrowed_str<E: Error>(self, name: &'de str) -> Result<Identifier<'de>, E> {
        Ok(Identifier::Name(name.as_bytes()))
    }

    fn visit_borrowed_bytes<E: Error>(self, name: &'de [u8]) -> Result<Identifier<'de>, E> {
        Ok(Identifier::Name(name))
    }
}

// Only the visitors of containers are wrapped, and they accept no number or string.
impl<'de, V: Visitor<'de>> Visitor<'de> for SharedIdentifiers<V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(f)
    }

    fn visit_none<E: Error>(self) -> Result<V::Value, E> {
        self.0.visit_none()
    }

    fn visit_some<D: Deserializer<'de>>(self, value: D) -> Result<V::Value, D::Error> {
        self.0.visit_some(SharedIdentifiers(value))
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, value: D) -> Result<V::Value, D::Error> {
        self.0.visit_newtype_struct(SharedIdentifiers(value))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, elements: A) -> Result<V::Value, A::Error> {
        self.0.visit_seq(SharedIdentifiers(elements))
    }

    fn visit_map<A: MapAccess<'de>>(self, entries: A) -> Result<V::Value, A::Error> {
        self.0.visit_map(SharedIdentifiers(entries))
    }

    fn visit_enum<A: EnumAccess<'de>>(self, variant: A) -> Result<V::Value, A::Error> {
        self.0.visit_enum(SharedIdentifiers(variant))
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for SharedIdentifiers<S> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, value: D) -> Result<S::Value, D::Error> {
        self.0.deserialize(SharedIdentifiers(value))
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for SharedIdentifiers<A> {
    type Error = A::Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.0.next_element_seed(SharedIdentifiers(seed))
    }

    fn size_hint(&self) -> Option<usize> {
        self.0.size_hint()
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for SharedIdentifiers<A> {
    type Error = A::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.0.next_key_seed(SharedIdentifiers(seed))
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        self.0.next_value_seed(SharedIdentifiers(seed))
    }

    fn size_hint(&self) -> Option<usize> {
        self.0.size_hint()
    }
}

impl<'de, A: EnumAccess<'de>> EnumAccess<'de> for SharedIdentifiers<A> {
    type Error = A::Error;
    type Variant = SharedIdentifiers<A::Variant>;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self::Variant), A::Error> {
        let (identifier, contents) = self.0.variant_seed(SharedIdentifiers(seed))?;
        Ok((identifier, SharedIdentifiers(contents)))
    }
}

impl<'de, A: VariantAccess<'de>> VariantAccess<'de> for SharedIdentifiers<A> {
    type Error = A::Error;

    fn unit_variant(self) -> Result<(), A::Error> {
        self.0.unit_variant()
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, A::Error> {
        self.0.newtype_variant_seed(SharedIdentifiers(seed))
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, A::Error> {
        self.0.tuple_variant(length, SharedIdentifiers(visitor))
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: Names, visitor: V) -> Result<V::Value, A::Error> {
        self.0.struct_variant(fields, SharedIdentifiers(visitor))
    }
}

#[cfg(test)]
mod tests {
    use crate::base::msgpack::decode_prechecked;
    use serde::{Deserialize, Serialize};
    use std::collections::BTreeMap;

    #[derive(PartialEq, Debug, Serialize, Deserialize)]
    struct Id(u128);

    #[derive(PartialEq, Debug, Serialize, Deserialize)]
    enum Shape {
        Unit,
        Newtype(Result<Id, String>),
        Tuple(i8, Vec<u8>),
        Struct { flag: Option<bool>, nested: BTreeMap<u8, Shape> },
    }

    #[test]
    fn the_wrapper_agrees_with_rmp_serde_after_any_change_of_one_byte() {
        let shapes = vec![
            Shape::Newtype(Ok(Id(7))),
            Shape::Tuple(-1, vec![1, 2]),
            Shape::Struct { flag: Some(true), nested: BTreeMap::from([(1, Shape::Unit)]) },
        ];

        for encoded in [rmp_serde::to_vec(&shapes).unwrap(), rmp_serde::to_vec_named(&shapes).unwrap()] {
            assert_eq!(decode_prechecked::<Vec<Shape>>(&encoded).unwrap(), shapes);

            for (index, byte) in (0..encoded.len()).flat_map(|index| (0..=u8::MAX).map(move |byte| (index, byte))) {
                let mut changed = encoded.clone();
                changed[index] = byte;
                let expected = rmp_serde::from_slice::<Vec<Shape>>(&changed).ok();
                assert_eq!(decode_prechecked::<Vec<Shape>>(&changed).ok(), expected, "{changed:02x?}");
            }
        }
    }
}
