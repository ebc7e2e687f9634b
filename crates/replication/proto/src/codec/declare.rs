//! One declaration for a type with bytes: the type, how it is written, how it is read, and how
//! `docs/internals/formats-wire.md` draws it.

use super::error::DecodeError;
#[cfg(test)]
use super::page::Page;
use super::reader::Reader;

/// The usual form of a type.
pub(crate) struct Usual;

/// A type with a byte form. Some types have a second one, which `Form` names, such as [`Fixed`](super::Fixed).
pub(crate) trait Wire<Form = Usual>: Sized {
    /// The least number of bytes a value takes: bounds what a list's length field may make us reserve.
    const BYTES_MIN: usize;

    /// Appends the value.
    fn put(&self, out: &mut Vec<u8>);

    /// Reads one value and leaves the reader behind it. Errors about a value that has no fields name it `what`.
    fn take(reader: &mut Reader<'_>, what: &'static str) -> Result<Self, DecodeError>;

    /// What `docs/internals/formats-wire.md` calls the type; draws its fields on the page.
    #[cfg(test)]
    fn draw(page: &mut Page) -> String;
}

/// The least of some numbers.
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

/// Reads a value with which the input ends.
pub(crate) fn only<T: Wire>(mut reader: Reader<'_>, what: &'static str) -> Result<T, DecodeError> {
    let value = T::take(&mut reader, what)?;
    reader.finish(what)?;
    Ok(value)
}

/// Declares types with bytes. A struct's fields lie one behind the other, in the order of the declaration; an enum's
/// variant begins with the byte that it is given.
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
/// - `as Fixed`: the field has a form that is not the usual one of its type (see [`Wire`]).
/// - `= 1 by set`: what follows the byte is written and read by the module `set`.
/// - `wire! { extern: .. }`: the types are another crate's, and only get their bytes. The compiler says if a field or
///   variant is missing.
/// - `wire! { listed: .. }`: an enum without fields, with a list of its variants, `ALL`.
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

            fn put(&self, out: &mut Vec<u8>) {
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
        // The field of a variant with parentheses is its field `0`: from here on all variants look alike.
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

            fn put(&self, out: &mut Vec<u8>) {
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
