//! The `wire!` macro: one declaration generates a type, its encoder and decoder, and the table that a test compares
//! with `docs/internals/formats-wire.md`.

use super::error::DecodeError;
#[cfg(test)]
use super::page::Page;
use super::reader::Reader;
use super::sink::Sink;

/// Selects a type's default encoding.
pub(crate) struct Usual;

/// A type with a binary encoding. Some types have a second one, selected by the type parameter, such as
/// [`Fixed`](super::Fixed).
pub(crate) trait Wire<Encoding = Usual>: Sized {
    /// The minimum encoded size of a value. It bounds how much memory a list's length field can make the decoder
    /// reserve.
    const BYTES_MIN: usize;

    /// Appends the value.
    fn put(&self, out: &mut impl Sink);

    /// Decodes one value and advances the reader. `what` names the value in errors, unless it has named fields.
    fn take(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError>;

    /// Returns the type's name in `docs/internals/formats-wire.md`, and adds its table to `page`.
    #[cfg(test)]
    fn draw(page: &mut Page) -> String;
}

/// The minimum of some numbers, as a `const fn`.
pub(crate) const fn least(numbers: &[usize]) -> usize {
    let (mut least, mut at) = (usize::MAX, 0);
    while at < numbers.len() {
        if numbers[at] < least {
            least = numbers[at];
        }
        at += 1;
    }
    least
}

/// Decodes a value that must use up the input.
pub(crate) fn only<T: Wire>(mut reader: Reader<'_>, what: &'static str) -> Result<T, DecodeError> {
    let value = T::take(&mut reader, what)?;
    reader.finish(what)?;
    Ok(value)
}

/// Declares types together with their encoding. A struct is encoded as its fields in the order of the declaration. An
/// enum is encoded as the variant's tag byte, followed by its fields.
///
/// ```text
/// wire! {
///     /// How it goes.
///     pub enum Progress {
///         Begun = 1,
///         Acknowledged { id: u64, next: Option<u32> } = 2,
///         Stored(Checksum) = 3,
///     }
///
///     pub struct Checksum { pub crc: u32 as Fixed }
/// }
/// ```
///
/// - `as Fixed`: the field uses another encoding than its type's default (see [`Wire`]).
/// - `= 1 by set`: the variant's fields are encoded and decoded by the module `set`.
/// - `wire! { extern: .. }`: generates only the encoding, for types of another crate. A missing field or variant is a
///   compile error.
/// - `wire! { listed: .. }`: an enum without fields, which also gets a list of its variants, `ALL`.
#[cfg_attr(
    not(test),
    allow(unused_macro_rules, reason = "some only draw the page, for a test")
)]
macro_rules! wire {
    (extern: $($kind:ident $name:ident { $($body:tt)+ })+) => {
        $($crate::codec::wire!(@$kind $name { $($body)+ });)+
    };

    (
        listed:
        $(#[$meta:meta])*
        $vis:vis enum $name:ident { $($(#[$variant_meta:meta])* $variant:ident = $tag:tt),+ $(,)? }
    ) => {
        impl $name {
            /// Every kind.
            pub const ALL: &[Self] = &[$(Self::$variant),+];
        }
        $crate::codec::wire! {
            $(#[$meta])*
            $vis enum $name { $($(#[$variant_meta])* $variant = $tag),+ }
        }
    };

    ($($(#[$meta:meta])* $vis:vis $kind:ident $name:ident { $($body:tt)+ })+) => {
        $($crate::codec::wire!(@type $(#[$meta])* $vis $kind $name { $($body)+ });)+
    };

    (
        @type $(#[$meta:meta])* $vis:vis struct $name:ident {
            $($(#[$field_meta:meta])* $field_vis:vis $field:ident: $type:ty $(as $form:ty)?),+ $(,)?
        }
    ) => {
        $(#[$meta])*
        $vis struct $name {
            $($(#[$field_meta])* $field_vis $field: $type,)+
        }
        $crate::codec::wire!(@struct $name { $($field: $type $(as $form)?),+ });
    };

    (
        @type $(#[$meta:meta])* $vis:vis enum $name:ident {
            $(
                $(#[$variant_meta:meta])* $variant:ident
                $(($inner:ty $(as $inner_form:ty)?))?
                $({ $($(#[$field_meta:meta])* $field:ident: $type:ty $(as $form:ty)?),+ $(,)? })?
                = $tag:tt $(by $by:ident)?
            ),+ $(,)?
        }
    ) => {
        $(#[$meta])*
        $vis enum $name {
            $(
                $(#[$variant_meta])* $variant
                $(($inner))?
                $({ $($(#[$field_meta])* $field: $type),+ })?,
            )+
        }
        $crate::codec::wire!(@enum $name {
            $(
                $variant
                $(($inner $(as $inner_form)?))?
                $({ $($field: $type $(as $form)?),+ })?
                = $tag $(by $by)?
            ),+
        });
    };

    (@struct $name:ident { $($field:ident: $type:ty $(as $form:ty)?),+ $(,)? }) => {
        impl $crate::codec::Wire for $name {
            const BYTES_MIN: usize = 0 $(+ <$type as $crate::codec::Wire<$($form)?>>::BYTES_MIN)+;

            fn put(&self, out: &mut impl $crate::codec::Sink) {
                let Self { $($field),+ } = self;
                $(<$type as $crate::codec::Wire<$($form)?>>::put($field, out);)+
            }

            fn take(
                reader: &mut $crate::codec::Reader<'_>,
                _: &'static str,
            ) -> Result<Self, $crate::codec::DecodeError> {
                Ok(Self {
                    $($field: <$type as $crate::codec::Wire<$($form)?>>::take(
                        reader,
                        concat!(stringify!($name), ".", stringify!($field)),
                    )?,)+
                })
            }

            #[cfg(test)]
            fn draw(page: &mut $crate::codec::Page) -> String {
                page.draw_struct(stringify!($name), &[
                    $((stringify!($field), <$type as $crate::codec::Wire<$($form)?>>::draw)),+
                ])
            }
        }
    };

    (
        @enum $name:ident {
            $(
                $variant:ident
                $(($inner:ty $(as $inner_form:ty)?))?
                $({ $($field:ident: $type:ty $(as $form:ty)?),+ $(,)? })?
                = $tag:tt $(by $by:ident)?
            ),+ $(,)?
        }
    ) => {
        // Treat the field of a tuple variant as a field named `0`, so that all variants look alike from here on.
        $crate::codec::wire!(@variants $name {
            $(
                $variant {
                    $(0 inner: $inner $(as $inner_form)?)?
                    $($($field $field: $type $(as $form)?),+)?
                } = $tag $(by $by)?
            ),+
        });
    };

    (
        @variants $name:ident {
            $(
                $variant:ident { $($key:tt $field:ident: $type:ty $(as $form:ty)?),* }
                = $tag:tt $(by $by:ident)?
            ),+
        }
    ) => {
        impl $crate::codec::Wire for $name {
            const BYTES_MIN: usize = 1 + $crate::codec::least(&[
                $($crate::codec::wire!(@bytes_min $($by)?; $($type $(as $form)?),*)),+
            ]);

            fn put(&self, out: &mut impl $crate::codec::Sink) {
                match self {
                    $(Self::$variant { $($key: $field),* } => {
                        out.push($tag);
                        $crate::codec::wire!(@put $($by)?; out; $($field: $type $(as $form)?),*);
                    })+
                }
            }

            fn take(
                reader: &mut $crate::codec::Reader<'_>,
                _: &'static str,
            ) -> Result<Self, $crate::codec::DecodeError> {
                Ok(match reader.byte(stringify!($name))? {
                    $($tag => $crate::codec::wire!(
                        @take $($by)?; reader; $name::$variant { $($key: $type $(as $form)?),* }
                    ),)+
                    tag => return Err(reader.unknown_tag(stringify!($name), tag)),
                })
            }

            #[cfg(test)]
            fn draw(page: &mut $crate::codec::Page) -> String {
                page.draw_enum(stringify!($name), &[
                    $((
                        $tag,
                        stringify!($variant),
                        $crate::codec::wire!(@draw $($by)?; $($key: $type $(as $form)?),*),
                    )),+
                ])
            }
        }
    };

    (@bytes_min; $($type:ty $(as $form:ty)?),*) => {
        0 $(+ <$type as $crate::codec::Wire<$($form)?>>::BYTES_MIN)*
    };
    (@bytes_min $by:ident; $($rest:tt)*) => { 0 };

    (@put; $out:ident; $($field:ident: $type:ty $(as $form:ty)?),*) => {
        $(<$type as $crate::codec::Wire<$($form)?>>::put($field, $out);)*
    };
    (@put $by:ident; $out:ident; $($field:ident: $type:ty),*) => { $by::put($out, $($field),*) };

    (@take; $reader:ident; $name:ident::$variant:ident { $($key:tt: $type:ty $(as $form:ty)?),* }) => {
        $name::$variant {
            $($key: <$type as $crate::codec::Wire<$($form)?>>::take(
                $reader,
                concat!(stringify!($name), "::", stringify!($variant), ".", stringify!($key)),
            )?),*
        }
    };
    (@take $by:ident; $reader:ident; $name:ident::$variant:ident { $($field:tt: $type:ty),* }) => {{
        let ($($field),*) = $by::take($reader)?;
        $name::$variant { $($field),* }
    }};

    (@draw; $($key:tt: $type:ty $(as $form:ty)?),*) => {
        $crate::codec::page::Fields::Declared(&[
            $((stringify!($key), <$type as $crate::codec::Wire<$($form)?>>::draw)),*
        ])
    };
    (@draw $by:ident; $($rest:tt)*) => { $crate::codec::page::Fields::ByHand($by::DRAWN) };
}
pub(crate) use wire;
