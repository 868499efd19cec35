//! The fields of a note for a standby. Each follows its length: 8 bytes, little-endian.

/// Encodes fields.
pub(crate) fn join(fields: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(128);
    for field in fields {
        bytes.extend((field.as_ref().len() as u64).to_le_bytes());
        bytes.extend_from_slice(field.as_ref());
    }
    bytes
}

/// Decodes them.
pub(crate) fn split(mut bytes: &[u8]) -> Option<Vec<&[u8]>> {
    let mut fields = Vec::new();
    while !bytes.is_empty() {
        let len = usize::try_from(number(bytes.split_off(..8)?)?).ok()?;
        fields.push(bytes.split_off(..len)?);
    }
    Some(fields)
}

/// Decodes a little-endian number.
pub(crate) fn number(field: &[u8]) -> Option<u64> {
    field.try_into().ok().map(u64::from_le_bytes)
}
