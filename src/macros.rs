//! Macros that implement `Debug` and `Clone` from a list of fields.

/// Implements `Debug` with a selection of a type's values: `[generics] Type[parameters] { name: value }`, where the
/// value is a field or the result of a method.
macro_rules! debug_shows {
    ($([$($generics:tt)*] $name:ident[$($of:tt)*] { $($field:ident: $value:tt$(.$part:ident)*$(($($none:tt)?))?),* })+) => { $(
        impl<$($generics)*> std::fmt::Debug for $name<$($of)*> {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.debug_struct(stringify!($name))
                    $(.field(stringify!($field), &self.$value$(.$part)*$(($($none)?))?))*
                    .finish_non_exhaustive()
            }
        }
    )+ };
}
pub(crate) use debug_shows;

/// Implements `Clone` by cloning each field: `[generics] Type[parameters] { fields }`. A derive would require `Clone`
/// for every type parameter, even those that are only held behind a shared pointer.
macro_rules! clone_fields {
    ($([$($generics:tt)*] $name:ident[$($of:tt)*] { $($field:tt),+ })+) => { $(
        impl<$($generics)*> Clone for $name<$($of)*> {
            fn clone(&self) -> Self {
                Self { $($field: self.$field.clone()),+ }
            }
        }
    )+ };
}
pub(crate) use clone_fields;
