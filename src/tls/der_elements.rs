//! Reads and builds DER elements. An element includes its tag and length.

use der::asn1::AnyRef;
use der::{Decode, Encode, Length, Reader, SliceReader};

/// Returns the value of an extension or attribute if its OID is `identifier`.
pub(crate) fn value_for_oid<'a>(element: &'a [u8], identifier: &[u8]) -> Option<&'a [u8]> {
    match der_children(element)?[..] {
        [found, .., value] if found == identifier => Some(value),
        _ => None,
    }
}

pub(crate) fn der_children(element: &[u8]) -> Option<Vec<&[u8]>> {
    let (mut reader, mut items) = (SliceReader::new(der_content(element)?).ok()?, Vec::new());
    while !reader.is_finished() {
        items.push(reader.tlv_bytes().ok()?);
    }
    Some(items)
}

pub(crate) fn der_content(element: &[u8]) -> Option<&[u8]> {
    AnyRef::from_der(element).ok().map(AnyRef::value)
}

pub(crate) fn encode_der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let length = Length::try_from(content.len()).and_then(|length| length.to_der());
    [&[tag][..], &length.expect("a certificate has at most a few megabytes"), &content].concat()
}

// DER tags.
/// The tags of the ASCII-compatible string types: UTF-8, printable, Teletex and IA5.
pub(crate) const TEXT_TAGS: [u8; 4] = [0x0c, 0x13, 0x14, 0x16];
pub(crate) const OCTET_STRING: u8 = 0x04;
pub(crate) const UTC_TIME: u8 = 0x17;
pub(crate) const GENERALIZED_TIME: u8 = 0x18;
pub(crate) const BMP_STRING: u8 = 0x1e;
pub(crate) const SEQUENCE: u8 = 0x30;
pub(crate) const DNS_NAME_TAG: u8 = 0x82;
pub(crate) const IP_ADDRESS_TAG: u8 = 0x87;
pub(crate) const EXTENSIONS_TAG: u8 = 0xa3;

// Complete DER elements, including tag and length.
pub(crate) const DER_TRUE: &[u8] = &[0x01, 1, 0xff];
pub(crate) const VERSION_3: &[u8] = &[0xa0, 3, 0x02, 1, 2];
pub(crate) const COMMON_NAME_OID: &[u8] = &[0x06, 3, 0x55, 4, 3];
pub(crate) const KEY_USAGE_OID: &[u8] = &[0x06, 3, 0x55, 29, 15];
pub(crate) const SUBJECT_ALT_NAME_OID: &[u8] = &[0x06, 3, 0x55, 29, 17];
pub(crate) const BASIC_CONSTRAINTS_OID: &[u8] = &[0x06, 3, 0x55, 29, 19];
pub(crate) const NAME_CONSTRAINTS_OID: &[u8] = &[0x06, 3, 0x55, 29, 30];
pub(crate) const CERT_POLICIES_OID: &[u8] = &[0x06, 3, 0x55, 29, 32];
