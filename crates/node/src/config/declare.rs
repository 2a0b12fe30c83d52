//! The macro behind the table in `table.rs`.

/// Generates the configuration structs, their defaults and `KEYS`. The first struct is `Settings`. Each further
/// struct is a section, and becomes a field of `Settings`. `table.rs` describes the rows.
macro_rules! declare {
    (
        $(#[$root_meta:meta])* pub struct $Root:ident $root_rows:tt and { $($without_key:tt)* }
        $($(#[doc = $doc:literal])+ $(#[derive($derive:ident)])? $section:ident: pub struct $Section:ident $rows:tt)*
    ) => {
        declare!(@structs
            $({ [$(#[doc = $doc])+ $(#[derive($derive)])?] $Section [$section] $rows })*
            { [$(#[$root_meta])*] $Root [] $root_rows $($(#[doc = $doc])+ $section: $Section)* $($without_key)* }
        );
    };
    (@structs $({
        [$(#[$meta:meta])*] $Struct:ident $path:tt
        {$(
            $(#[doc = $help:literal])+
            $field:ident $(as $name:literal)?: $Type:ty = $default:expr, $kind:ident $(in $bounds:expr)?
            $(, alias $alias:literal)? $(, effective $effective:expr)? $(, set $set:expr, get $get:expr)?;
        )*}
        $($(#[doc = $doc:literal])+ $section:ident: $Section:ident)*
    })*) => {
        $(
            $(#[$meta])*
            #[derive(Debug, Clone, PartialEq, Eq)]
            pub struct $Struct {
                $($(#[doc = $help])+ pub $field: $Type,)*
                $($(#[doc = $doc])+ pub $section: $Section,)*
            }

            impl Default for $Struct {
                fn default() -> Self {
                    Self { $($field: $default,)* $($section: $Section::default(),)* }
                }
            }
        )*

        /// Every key. [`Key::by_section`] has them in display order.
        pub const KEYS: &[Key] = &[$($(Key {
            name: declare!(@first $($name,)? declare!(@name $path $field)),
            help: concat!($($help),+).trim_ascii(),
            alias: declare!(@first $(Some($alias),)? None),
            is_list: kinds::$kind.is_list(),
            scales_with_memory: kinds::$kind.scales_with_memory,
            set: declare!(@first $($set,)? |config, texts| {
                kinds::$kind.parse(texts).map(|value| declare!(@field config $path $field) = value)
            }),
            get: declare!(@first $($get,)? |config| {
                (kinds::$kind.show)(&declare!(@first $($effective(config),)? declare!(@field config $path $field)))
            }),
            check: |config| {
                (kinds::$kind.check)(&declare!(@field config $path $field))
                    $(.and_then(|()| kinds::$kind.check_bounds(&declare!(@field config $path $field), $bounds)))?
            },
            accepts: || declare!(@first $(kinds::$kind.describe($bounds),)? kinds::$kind.name.to_owned()),
        },)*)*];
    };
    (@name [$($section:ident)?] $field:ident) => { concat!($(stringify!($section), ".",)? stringify!($field)) };
    (@field $config:ident [$($section:ident)?] $field:ident) => { $config$(.$section)?.$field };
    (@first $first:expr $(, $fallback:expr)?) => { $first };
}

pub(super) use declare;
