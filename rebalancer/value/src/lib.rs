//! The codec of column values. What a server prints is not always what it stores: it rounds `FLOAT`,
//! converts character sets, and omits the types inside JSON. No I/O.

mod codec;
mod fetched;
mod json;

pub use codec::{
    ColumnCodec, NOT_ASCII, SESSION, bytes_of, is_ascii, is_utf8, push_hex, push_quoted, set_equals,
};
pub use json::push_json;
