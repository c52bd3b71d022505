//! The errors of postcard in words. Its own texts are only the names of its variants.

use alloc::string::String;
use core::convert::Infallible;

use postcard::{DecodeError, DeserializerError, SerializerError, UnexpectedEnd};

use crate::codec::WriteError;

/// Error of postcard when it reads from memory.
pub(super) type ReadError = DeserializerError<UnexpectedEnd, Infallible>;

/// Returns the reason for which postcard could not encode a value.
pub(super) fn why_unwritable(error: &WriteError) -> String {
    match error {
        SerializerError::SeqLengthUnknown => "a sequence or map does not tell its length",
        _ => "the type's `Serialize` has failed",
    }
    .into()
}

/// Returns the reason for which postcard could not decode a value.
pub(super) fn why_unreadable(error: &ReadError) -> String {
    match error {
        DeserializerError::Decode(DecodeError::Pop(_)) => "the bytes end within a value",
        DeserializerError::Decode(DecodeError::BadVarint) => "a number is too large for its type",
        DeserializerError::Decode(DecodeError::BadBool) => "a `bool` is neither 0 nor 1",
        DeserializerError::Decode(DecodeError::BadOption) => "an `Option` has an unknown tag",
        DeserializerError::Decode(_) => "a text or character is not UTF-8",
        DeserializerError::UnsupportedDeserAny
        | DeserializerError::UnsupportedDeserIdent
        | DeserializerError::UnsupportedDeserIgnoredAny => {
            "the type needs names or types in the bytes, which postcard does not write"
        }
        _ => "the type's `Deserialize` has refused a value, such as an unknown variant",
    }
    .into()
}
