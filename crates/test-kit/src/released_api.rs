//! Macros that restate a library's released API, and fail to compile when the library breaks it.
//!
//! Each expands to code that uses the items as the most demanding caller could. None of it runs.

use std::panic::{RefUnwindSafe, UnwindSafe};

/// All auto traits, as a type of plain data has them.
pub trait Plain: Send + Sync + Unpin + UnwindSafe + RefUnwindSafe {}

impl<T: Send + Sync + Unpin + UnwindSafe + RefUnwindSafe> Plain for T {}

/// Stands for any value of a type, in code that is only compiled.
pub fn any<T>() -> T {
    unreachable!("the checks of an API are never run")
}

/// Checks that the types have the traits in brackets.
#[macro_export]
macro_rules! implements {
    ([$($traits:tt)*] $($name:ty),*) => {
        const _: () = {
            const fn implements<T: $($traits)*>() {}
            $(implements::<$name>();)*
        };
    };
}

/// Checks that the structs have the traits in brackets and exactly these fields, or after
/// `non_exhaustive` at least these.
#[macro_export]
macro_rules! structs {
    (non_exhaustive $traits:tt $($name:ty { $($field:ident: $type:ty),* $(,)? })*) => {
        $crate::implements!($traits $($name),*);
        $(const _: fn($name) = |value| {
            $(let _moved: $type = value.$field;)*
        };)*
    };
    ($traits:tt $($name:ty { $($field:ident: $type:ty),* $(,)? })*) => {
        $crate::structs!(non_exhaustive $traits $($name { $($field: $type),* })*);
        $(const _: fn() -> $name = || {
            type Struct = $name;
            Struct { $($field: $crate::released_api::any::<$type>()),* }
        };)*
    };
}

/// Checks that the enums have the traits in brackets and exactly these variants, or after
/// `non_exhaustive` at least these.
#[macro_export]
macro_rules! enums {
    (non_exhaustive $traits:tt $($name:ident {
        $($variant:ident $(($($item:ty),*))? $({ $($field:ident: $type:ty),* })?
            $(= $number:literal)?),* $(,)?
    })*) => {
        $crate::implements!($traits $($name),*);
        $($(
            const _: fn() -> $name = || $name::$variant
                $(($($crate::released_api::any::<$item>()),*))?
                $({ $($field: $crate::released_api::any::<$type>()),* })?;
            $(const _: [(); $number] = [(); $name::$variant as usize];)?
        )*)*
    };
    (@exhaustive $name:ident {
        $($variant:ident $(($($item:tt)*))? $({ $($field:tt)* })? $(= $number:literal)?),* $(,)?
    }) => {
        const _: fn($name) = |value| match value {
            $($name::$variant { .. } => {})*
        };
    };
    ($traits:tt $($name:ident $variants:tt)*) => {
        $crate::enums!(non_exhaustive $traits $($name $variants)*);
        $($crate::enums!(@exhaustive $name $variants);)*
    };
}

/// Checks the signatures of the functions of a type or a module. A method's receiver is its first
/// argument. After `async`, all of the functions are asynchronous.
#[macro_export]
macro_rules! functions {
    (async $($owner:ident {
        $(fn $name:ident($($argument:ident: $type:ty),*) $(-> $result:ty)?;)*
    })*) => {
        $($(const _: () = {
            async fn _call($($argument: $type),*) $(-> $result)? {
                $owner::$name($($argument),*).await
            }
        };)*)*
    };
    ($($owner:ident {
        $(fn $name:ident $(<$life:lifetime>)? ($($argument:ident: $type:ty),*) $(-> $result:ty)?;)*
    })*) => {
        $($(const _: () = {
            fn _call $(<$life>)? ($($argument: $type),*) $(-> $result)? {
                $owner::$name($($argument),*)
            }
        };)*)*
    };
}
