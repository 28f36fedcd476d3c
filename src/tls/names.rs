//! Distinguished names: the subject and the issuer of a certificate.
//!
//! Source: RFC 5280, sections 4.1.2.4 and 7.1.

use crate::der_elements::{
    BMP_STRING, COMMON_NAME_OID, TEXT_TAGS, der_children, der_content, value_for_oid,
};

/// Normalizes a distinguished name into sets of attributes, ignoring encoding, case and spacing.
pub(crate) fn canonical_name(name: &[u8]) -> Vec<Vec<Vec<u8>>> {
    let plain = |attribute: &[u8]| {
        let [identifier, value] = der_children(attribute)?[..] else { return None };
        let words = decode_string(value)?.split_ascii_whitespace().collect::<Vec<_>>().join(" ");
        Some([identifier, words.to_ascii_lowercase().as_bytes()].concat())
    };
    let within = |element| der_children(element).unwrap_or_else(|| vec![element]);
    let parts = within(name).into_iter().map(|part| {
        let mut attributes: Vec<_> =
            within(part).into_iter().map(|it| plain(it).unwrap_or_else(|| it.to_vec())).collect();
        attributes.sort();
        attributes
    });
    parts.collect()
}

/// The values of a name's attributes with this identifier.
pub(crate) fn attribute_values<'a>(
    name: &'a [u8],
    identifier: &[u8],
) -> impl Iterator<Item = &'a [u8]> {
    name_attributes(name).filter_map(move |it| value_for_oid(it, identifier))
}

/// Returns a distinguished name's CN, or else its last attribute, for use in messages.
pub(crate) fn display_name(name: &[u8]) -> String {
    let value = attribute_values(name, COMMON_NAME_OID)
        .last()
        .or_else(|| der_children(name_attributes(name).last()?)?.pop());
    value.and_then(decode_string).unwrap_or_default().chars().take(64).collect()
}

pub(crate) fn decode_string(value: &[u8]) -> Option<String> {
    let (tag, bytes) = (*value.first()?, der_content(value)?);
    if tag == BMP_STRING {
        let units = bytes.as_chunks().0.iter().copied().map(u16::from_be_bytes);
        return char::decode_utf16(units).map(Result::ok).collect();
    }
    let latin_1 = |_| bytes.iter().copied().map(char::from).collect();
    TEXT_TAGS.contains(&tag).then(|| str::from_utf8(bytes).map_or_else(latin_1, str::to_owned))
}

fn name_attributes(name: &[u8]) -> impl Iterator<Item = &[u8]> {
    der_children(name).into_iter().flatten().filter_map(der_children).flatten()
}
