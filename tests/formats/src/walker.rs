//! A deserializer that invents its input and records what the type asks for.
//!
//! `serde-reflection` does the same for one enum at a time and identifies types by name. This one
//! finds nested enums itself and keeps instances of a generic type apart, as Raft's messages need.

use crate::registry::{Registry, Variant};
use serde::de::{
    self, DeserializeOwned, DeserializeSeed, Deserializer, Error as _, IntoDeserializer, Visitor,
    value::Error,
};
use std::any::type_name;

/// Maximum number of values built while searching for every variant.
const PASSES_MAX: usize = 200_000;
/// Prefix of the error for a variant from a later format version.
const LATER_VERSION: &str = "requires cluster version";
/// The error of an enum without variants, such as `Infallible`.
const UNINHABITED: &str = "no value exists";
/// Ends a pass that reached a later-version or uninhabited variant.
const RETRY: &str = "retry";

/// Walks a type. Every `Option` is `Some`, collections have one element, and numbers and strings
/// count up.
#[derive(Debug)]
pub struct Walker {
    human_readable: bool,
    /// Values by the name of a field or newtype that validates its input. `NAME[]` gives the
    /// length of a list or map.
    values: &'static [(&'static str, &'static str)],
    registry: Registry,
    /// The layouts of finished values that their parent has not taken yet.
    finished: Vec<String>,
    /// The enums that enclose the current value.
    enums: Vec<String>,
    /// The structs that enclose the current value.
    structs: Vec<String>,
    /// The name of the innermost field, variant or newtype.
    place: &'static str,
    counter: u64,
    random: u64,
}

impl Walker {
    /// Creates a walker for a binary format.
    pub fn binary(values: &'static [(&'static str, &'static str)]) -> Self {
        Self {
            human_readable: false,
            values,
            registry: Registry::default(),
            finished: Vec::new(),
            enums: Vec::new(),
            structs: Vec::new(),
            place: "",
            counter: 0,
            random: 1,
        }
    }

    /// Creates a walker for JSON.
    pub fn json(values: &'static [(&'static str, &'static str)]) -> Self {
        Self { human_readable: true, ..Self::binary(values) }
    }

    /// Returns the layout of `T`: every field and variant that it reaches, in order, with types.
    pub fn layout<T: DeserializeOwned>(mut self) -> String {
        let root = self.walk::<T>().1;
        self.registry.print(&root)
    }

    /// Returns values of `T` that together contain every variant of every enum that it reaches.
    pub fn samples<T: DeserializeOwned>(mut self) -> Vec<T> {
        self.walk().0
    }

    fn walk<T: DeserializeOwned>(&mut self) -> (Vec<T>, String) {
        let (mut samples, mut covered) = (Vec::new(), None);
        for _ in 0..PASSES_MAX {
            (self.finished, self.enums, self.structs) = Default::default();
            match T::deserialize(&mut *self) {
                Ok(value) => {
                    let visited = |variant: &Variant| matches!(variant, Variant::Visited(_));
                    let now = Some(self.registry.enums_where(visited).len());
                    if now > covered {
                        samples.push(value);
                        covered = now;
                    }
                }
                Err(error) if error.to_string() == RETRY => continue,
                Err(error) => {
                    panic!("cannot walk {} at `{}`: {error}", type_name::<T>(), self.place)
                }
            }
            if self.unvisited().is_empty() {
                return (samples, self.finished.concat());
            }
        }
        panic!("variants of {:?} were never reached", self.unvisited())
    }

    fn unvisited(&self) -> Vec<&str> {
        self.registry.enums_where(|variant| *variant == Variant::Unvisited)
    }

    /// Records a primitive of type `kind`, and returns the value given for this place, if any.
    fn primitive(&mut self, kind: &str) -> Option<&'static str> {
        self.finished.push(kind.to_owned());
        self.counter += 1;
        self.given(self.place)
    }

    /// Returns the number of elements of the list or map at this place.
    fn length(&self) -> Result<usize, Error> {
        self.given(&format!("{}[]", self.place)).map_or(Ok(1), str::parse).map_err(Error::custom)
    }

    fn given(&self, place: &str) -> Option<&'static str> {
        self.values.iter().find(|(name, _)| *name == place).map(|(_, value)| *value)
    }

    /// Runs `walk`, and records the values that it finished between `open` and `close`.
    fn enclose<T>(
        &mut self,
        [open, close]: [&str; 2],
        walk: impl FnOnce(&mut Self) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mark = self.finished.len();
        let value = walk(self)?;
        let inner = self.finished.split_off(mark).join(", ");
        self.finished.push(format!("{open}{inner}{close}"));
        Ok(value)
    }

    /// Prefers a variant that has not been visited. An enum within itself takes its first variant.
    fn choose_variant(&mut self, label: &str, count: usize) -> usize {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        if self.enums.iter().any(|open| open == label) {
            return 0;
        }
        let variants = self.registry.variants(label, count);
        let present: Vec<usize> =
            (0..count).filter(|at| variants[*at] != Variant::Absent).collect();
        let unvisited = variants.iter().position(|variant| *variant == Variant::Unvisited);
        unvisited.unwrap_or(present[(self.random >> 33) as usize % present.len()])
    }
}

macro_rules! numbers {
    ($($method:ident $visit:ident $kind:ty, $limit:literal;)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            let given = self.primitive(stringify!($kind)).map(str::to_owned);
            let text = given.unwrap_or_else(|| (1 + self.counter % $limit).to_string());
            visitor.$visit(text.parse::<$kind>().map_err(Error::custom)?)
        }
    )*};
}

impl<'de> Deserializer<'de> for &mut Walker {
    type Error = Error;

    numbers! {
        deserialize_u8 visit_u8 u8, 255;
        deserialize_u16 visit_u16 u16, 16_000;
        deserialize_u32 visit_u32 u32, 1_000_000;
        deserialize_u64 visit_u64 u64, 1_000_000;
        deserialize_u128 visit_u128 u128, 1_000_000;
        deserialize_i8 visit_i8 i8, 127;
        deserialize_i16 visit_i16 i16, 16_000;
        deserialize_i32 visit_i32 i32, 1_000_000;
        deserialize_i64 visit_i64 i64, 1_000_000;
        deserialize_i128 visit_i128 i128, 1_000_000;
        deserialize_f32 visit_f32 f32, 1_000;
        deserialize_f64 visit_f64 f64, 1_000;
        deserialize_char visit_char char, 9;
    }

    serde::forward_to_deserialize_any! { bytes byte_buf identifier ignored_any }

    fn is_human_readable(&self) -> bool {
        self.human_readable
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.primitive("any");
        visitor.visit_unit()
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.primitive("bool");
        visitor.visit_bool(self.counter.is_multiple_of(2))
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let given = self.primitive("string").map(str::to_owned);
        visitor.visit_string(given.unwrap_or_else(|| format!("{}{}", self.place, self.counter)))
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        // A struct that contains itself through an `Option` ends at the second level.
        if let [.., outer, inner] = self.structs.as_slice()
            && outer == inner
        {
            return visitor.visit_none();
        }
        self.enclose(["option<", ">"], |walker| visitor.visit_some(walker))
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.primitive("unit");
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.place = name;
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.enclose(["list<", ">"], |walker| {
            let (mark, elements) = (walker.finished.len(), walker.length()?);
            let value = visitor.visit_seq(Items::unnamed(walker, elements))?;
            walker.finished.truncate(mark + 1);
            Ok(value)
        })
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Error> {
        self.enclose(["(", ")"], |walker| visitor.visit_seq(Items::unnamed(walker, len)))
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_tuple(len, visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.enclose(["map<", ">"], |walker| {
            let mark = walker.finished.len();
            let entries = walker.length()?;
            walker.place = "key";
            let value = visitor.visit_map(Items::unnamed(walker, entries))?;
            walker.finished.truncate(mark + 2);
            Ok(value)
        })
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let (label, mark) =
            (self.registry.label(type_name::<V::Value>(), name), self.finished.len());
        self.structs.push(label.clone());
        let value = visitor.visit_seq(Items::named(self, fields))?;
        self.structs.pop();
        let fields = self.finished.split_off(mark);
        self.registry.set_fields(&label, fields);
        self.finished.push(label);
        Ok(value)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let (label, mark) =
            (self.registry.label(type_name::<V::Value>(), name), self.finished.len());
        if variants.is_empty() {
            return Err(Error::custom(UNINHABITED));
        }
        let index = self.choose_variant(&label, variants.len());
        self.place = variants[index];
        self.enums.push(label.clone());
        let outcome = visitor.visit_enum(Chosen { walker: self, index });
        self.enums.pop();
        let variant = &mut self.registry.variants(&label, variants.len())[index];
        match outcome {
            Ok(value) => {
                let fields = self.finished.split_off(mark).concat();
                *variant = Variant::Visited(format!("{}{fields}", variants[index]));
                self.finished.push(label);
                Ok(value)
            }
            Err(error)
                if [LATER_VERSION, UNINHABITED]
                    .iter()
                    .any(|it| error.to_string().starts_with(it)) =>
            {
                *variant = Variant::Absent;
                Err(Error::custom(RETRY))
            }
            Err(error) => Err(error),
        }
    }
}

/// The elements of a list, a tuple or a map, or the fields of a struct.
struct Items<'a> {
    walker: &'a mut Walker,
    left: usize,
    /// The names of the fields that are left; empty for unnamed elements.
    names: &'static [&'static str],
}

impl<'a> Items<'a> {
    fn unnamed(walker: &'a mut Walker, left: usize) -> Self {
        Self { walker, left, names: &[] }
    }

    fn named(walker: &'a mut Walker, names: &'static [&'static str]) -> Self {
        Self { walker, left: names.len(), names }
    }
}

impl<'de> de::SeqAccess<'de> for Items<'_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        let Some(left) = self.left.checked_sub(1) else { return Ok(None) };
        self.left = left;
        let Some((name, rest)) = self.names.split_first() else {
            return seed.deserialize(&mut *self.walker).map(Some);
        };
        (self.names, self.walker.place) = (rest, name);
        let mark = self.walker.finished.len();
        let value = seed.deserialize(&mut *self.walker)?;
        // A field of a later format version reads nothing, and is not part of the layout.
        if let Some(layout) = self.walker.finished.get_mut(mark) {
            *layout = format!("{name}: {layout}");
        }
        Ok(Some(value))
    }
}

impl<'de> de::MapAccess<'de> for Items<'_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        de::SeqAccess::next_element_seed(self, seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        self.walker.place = "value";
        seed.deserialize(&mut *self.walker)
    }
}

/// The variant that a pass takes.
struct Chosen<'a> {
    walker: &'a mut Walker,
    index: usize,
}

impl<'de> de::EnumAccess<'de> for Chosen<'_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        Ok((seed.deserialize(self.index.into_deserializer())?, self))
    }
}

impl<'de> de::VariantAccess<'de> for Chosen<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        self.walker.enclose(["(", ")"], |walker| seed.deserialize(walker))
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Error> {
        self.walker.deserialize_tuple(len, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.walker.enclose([" { ", " }"], |walker| visitor.visit_seq(Items::named(walker, fields)))
    }
}
