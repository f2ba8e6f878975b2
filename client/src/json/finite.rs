//! Finds NaN and infinities in a value. `serde_json` would write them as `null` without an error.

use serde::ser::{self, Error as _, Serialize, Serializer};
use serde_json::{Error, Result};

/// A serializer without output, which fails at a number that is not finite.
pub(super) struct FiniteCheck;

type Name = &'static str;

/// Defines methods that accept their arguments.
macro_rules! accept {
    ($($method:ident($($argument:ty),*)),*) => {
        $(fn $method(self, $(_: $argument),*) -> Result<()> {
            Ok(())
        })*
    };
}

/// Defines methods that begin a compound value.
macro_rules! begin {
    ($($compound:ident: $method:ident($($argument:ty),*)),*) => {
        $(type $compound = Self;

        fn $method(self, $(_: $argument),*) -> Result<Self> {
            Ok(self)
        })*
    };
}

/// Implements the trait of a compound value by checking each of its elements.
macro_rules! check_elements {
    ($compound:ident: $($method:ident($($argument:ty)?)),*) => {
        impl ser::$compound for FiniteCheck {
            type Ok = ();
            type Error = Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $(_: $argument,)? value: &T) -> Result<()> {
                value.serialize(Self)
            })*

            accept!(end());
        }
    };
}

impl Serializer for FiniteCheck {
    type Ok = ();
    type Error = Error;

    fn serialize_f64(self, number: f64) -> Result<()> {
        if number.is_finite() {
            Ok(())
        } else {
            Err(Error::custom(format!("JSON has no number {number}")))
        }
    }

    fn serialize_f32(self, number: f32) -> Result<()> {
        self.serialize_f64(number.into())
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<()> {
        value.serialize(self)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: Name, value: &T) -> Result<()> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: Name,
        _: u32,
        _: Name,
        value: &T,
    ) -> Result<()> {
        value.serialize(self)
    }

    accept! {
        serialize_i8(i8), serialize_i16(i16), serialize_i32(i32), serialize_i64(i64), serialize_i128(i128),
        serialize_u8(u8), serialize_u16(u16), serialize_u32(u32), serialize_u64(u64), serialize_u128(u128),
        serialize_bool(bool), serialize_char(char), serialize_str(&str), serialize_bytes(&[u8]),
        serialize_none(), serialize_unit(), serialize_unit_struct(Name), serialize_unit_variant(Name, u32, Name)
    }

    begin! {
        SerializeSeq: serialize_seq(Option<usize>),
        SerializeTuple: serialize_tuple(usize),
        SerializeTupleStruct: serialize_tuple_struct(Name, usize),
        SerializeTupleVariant: serialize_tuple_variant(Name, u32, Name, usize),
        SerializeMap: serialize_map(Option<usize>),
        SerializeStruct: serialize_struct(Name, usize),
        SerializeStructVariant: serialize_struct_variant(Name, u32, Name, usize)
    }
}

check_elements!(SerializeSeq: serialize_element());
check_elements!(SerializeTuple: serialize_element());
check_elements!(SerializeTupleStruct: serialize_field());
check_elements!(SerializeTupleVariant: serialize_field());
check_elements!(SerializeMap: serialize_key(), serialize_value());
check_elements!(SerializeStruct: serialize_field(Name));
check_elements!(SerializeStructVariant: serialize_field(Name));
