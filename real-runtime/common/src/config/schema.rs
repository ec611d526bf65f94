//! Declares a section of the configuration once, as a struct and as a table of its options.
//!
//! The first paragraph of a field's doc comment is the description that operators read in
//! `quorate config`. Further paragraphs appear only in the API documentation. The same holds for
//! the doc comment of the struct, which introduces the section.

/// A type that holds one section of the file.
pub(super) trait HasSection {
    const SECTION: SectionDoc;
}

impl<T: HasSection> HasSection for Option<T> {
    const SECTION: SectionDoc = T::SECTION;
}

impl<T: HasSection> HasSection for Vec<T> {
    const SECTION: SectionDoc = SectionDoc { is_repeated: true, ..T::SECTION };
}

/// The documentation of one section.
#[derive(Debug)]
pub(super) struct SectionDoc {
    /// The name of the TOML table. Empty for the top level of the file.
    pub(super) name: &'static str,
    /// The lines of the struct's doc comment.
    pub(super) doc: &'static [&'static str],
    pub(super) options: &'static [OptionDoc],
    /// Whether the section is an array of tables.
    pub(super) is_repeated: bool,
}

/// The documentation of one option.
#[derive(Debug)]
pub(super) struct OptionDoc {
    /// The option's key within its section.
    pub(super) name: &'static str,
    /// The lines of the field's doc comment.
    pub(super) doc: &'static [&'static str],
    pub(super) shown: DocumentedValue,
}

/// The value that the documentation shows for an option.
#[derive(Clone, Copy, Debug)]
pub(super) enum DocumentedValue {
    /// The option's default value, serialized as TOML.
    Default,
    /// The option's default value, as TOML text that is shorter than the serialized form.
    Shorthand(&'static str),
    /// An example in TOML, for an option that has no default.
    Example(&'static str),
}

/// The key of a field, which may be a raw identifier.
pub(super) const fn key_of(field: &str) -> &str {
    match field.as_bytes() {
        [b'r', b'#', ..] => field.split_at(2).1,
        _ => field,
    }
}

/// Joins the first paragraph of a doc comment into one line, without rustdoc's bracket escapes.
pub(super) fn description(doc: &[&str]) -> String {
    let lines: Vec<&str> = doc.iter().map(|line| line.trim()).take_while(|line| !line.is_empty()).collect();
    lines.join(" ").replace("\\[", "[").replace("\\]", "]")
}

/// Defines a struct, and implements [`HasSection`] for it.
///
/// ```text
/// section! {
///     name = "audit";
///
///     /// Introduces the section.
///     #[derive(Serialize, Deserialize)]
///     #[serde(default, deny_unknown_fields)]
///     pub struct AuditOptions {
///         /// Describes an option with a default.
///         pub files_max: u32 = 4,
///         /// Describes an option without a default.
///         #[example = "\"./audit.log\""]
///         pub file: Option<PathBuf> = None,
///     }
///     other_fields {
///         /// A field that is not an option of this section.
///         #[serde(skip)]
///         pub is_open: bool = false,
///     }
/// }
/// ```
///
/// Either all fields have `= value`, which implements `Default`, or none has. `#[example]` and
/// `#[shorthand]` select the [`DocumentedValue`]. The top level ends with a block `sections`, whose fields
/// hold the other sections.
macro_rules! section {
    (
        name = $section:literal;

        $(#[doc = $intro:literal])+
        #[derive $derives:tt]
        #[serde $container:tt]
        $vis:vis struct $name:ident {$(
            $(#[doc = $doc:literal])+
            $(#[serde $serde:tt])?
            $(#[example = $example:literal])?
            $(#[shorthand = $shorthand:literal])?
            $field_vis:vis $field:ident: $type:ty $(= $default:expr)?,
        )+}
        $(other_fields {$(
            $(#[$other_meta:meta])*
            $other_vis:vis $other:ident: $other_type:ty $(= $other_default:expr)?,
        )+})?
        $(sections {$(
            $(#[$child_meta:meta])*
            pub $child:ident: $child_type:ty = $child_default:expr,
        )+})?
    ) => {
        $(#[doc = $intro])+
        #[derive $derives]
        #[serde $container]
        #[allow(rustdoc::bare_urls, reason = "the URLs are example values")]
        $vis struct $name {
            $($(#[doc = $doc])+ $(#[serde $serde])? $field_vis $field: $type,)+
            $($($(#[$other_meta])* $other_vis $other: $other_type,)+)?
            $($($(#[$child_meta])* pub $child: $child_type,)+)?
        }

        $(impl $name {
            /// The named sections, in the order of their fields.
            const SECTIONS: &[$crate::config::schema::SectionDoc] =
                &[$(<$child_type as $crate::config::schema::HasSection>::SECTION),+];

            /// Serializes every named section, including those that `Serialize` omits.
            pub fn serialize_sections<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                use serde::ser::SerializeMap as _;
                let mut map = serializer.serialize_map(None)?;
                $(map.serialize_entry(stringify!($child), &self.$child)?;)+
                map.end()
            }
        })?

        impl $crate::config::schema::HasSection for $name {
            const SECTION: $crate::config::schema::SectionDoc = {
                use $crate::config::schema::{OptionDoc, SectionDoc, DocumentedValue};
                SectionDoc {
                    name: $section,
                    doc: &[$($intro),+],
                    options: &[$(OptionDoc {
                        name: $crate::config::schema::key_of(stringify!($field)),
                        doc: &[$($doc),+],
                        shown: [
                            $(DocumentedValue::Example($example),)?
                            $(DocumentedValue::Shorthand($shorthand),)?
                            DocumentedValue::Default,
                        ][0],
                    }),+],
                    is_repeated: false,
                }
            };
        }

        section!(@default $name {
            $($field $(= $default)?,)+
            $($($other $(= $other_default)?,)+)?
            $($($child = $child_default,)+)?
        });
    };
    (@default $name:ident { $($field:ident = $default:expr,)+ }) => {
        impl Default for $name {
            fn default() -> Self {
                $name { $($field: $default),+ }
            }
        }
    };
    (@default $name:ident { $($field:ident,)+ }) => {};
}

/// The [`SectionDoc`] for a struct of another crate. Does not compile unless it lists exactly the
/// fields of that struct.
macro_rules! external_section {
    (
        name = $section:literal;

        $(#[doc = $intro:literal])+
        $name:ident { $($(#[doc = $doc:literal])+ $field:ident,)+ }
    ) => {{
        use $crate::config::schema::{OptionDoc, SectionDoc, DocumentedValue};
        const _: fn($name) = |$name { $($field: _),+ }| ();
        SectionDoc {
            name: $section,
            doc: &[$($intro),+],
            options: &[$(OptionDoc { name: stringify!($field), doc: &[$($doc),+], shown: DocumentedValue::Default }),+],
            is_repeated: false,
        }
    }};
}

pub(super) use {external_section, section};
