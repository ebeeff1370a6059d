//! Enums whose variants have names for programs and people.

/// Declares such an enum, with `Variant = "name"` for each variant. It gets `ALL`, `name` and `from_name`.
///
/// A variant after a semicolon has a name, but is not in `ALL`. So `from_name` never returns it.
macro_rules! named {
    (
        $(#[$attribute:meta])*
        pub enum $name:ident {
            $($(#[$doc:meta])* $variant:ident = $text:literal,)+
            $(; $(#[$unlisted_doc:meta])* $unlisted:ident = $unlisted_text:literal,)?
        }
    ) => {
        $(#[$attribute])*
        pub enum $name {
            $($(#[$doc])* $variant,)+
            $($(#[$unlisted_doc])* $unlisted,)?
        }

        impl $name {
            pub const ALL: [Self; [$($text),+].len()] = [$(Self::$variant),+];

            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $text,)+
                    $(Self::$unlisted => $unlisted_text,)?
                }
            }

            pub fn from_name(name: &str) -> Option<Self> {
                Self::ALL.into_iter().find(|variant| variant.name() == name)
            }
        }
    };
}
pub(crate) use named;
