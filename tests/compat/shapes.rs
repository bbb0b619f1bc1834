//! Macros that compile only while released types keep their shapes.

/// Expands to a struct literal of each type. It compiles only if the struct has exactly these public fields.
macro_rules! structs {
    ($($name:ident { $($field:ident: $type:ty),* })*) => {
        $(const _: fn($name) -> $name = |value| $name { $($field: std::convert::identity::<$type>(value.$field)),* };)*
    };
}

/// Expands to a match without a wildcard arm on each type. It compiles only if the enum has exactly these variants.
macro_rules! enums {
    ($($name:ident { $($variant:ident),* })*) => {
        $(const _: fn($name) = |value| match value { $($name::$variant => {})* };)*
    };
}

/// For `non_exhaustive` structs, which may gain fields but must keep these.
macro_rules! open_structs {
    ($($name:ty { $($field:ident: $type:ty),* })*) => {
        $(const _: fn(&$name) = |value| { $(let _: &$type = &value.$field;)* };)*
    };
}

/// For `non_exhaustive` enums, which may gain variants. Each of these must keep exactly its fields.
macro_rules! open_enums {
    ($($name:ident { $($variant:ident $(($($type:ty),*))?),* })*) => {
        $($(const _: $(fn($($type),*) ->)? $name = $name::$variant;)*)*
    };
}

/// Compiles only if each type implements the traits.
macro_rules! traits {
    ($([$($bounds:tt)*] $($type:ty),*;)*) => {
        $(const _: () = {
            const fn check<T: $($bounds)*>() {}
            $(check::<$type>();)*
        };)*
    };
}
