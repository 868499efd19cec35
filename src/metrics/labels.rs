//! The labels of metrics that anybody may see. Both lists name what is allowed, so a new label or error code stays hidden
//! from a scrape without a login until it is added here.

use std::collections::BTreeMap;

/// Whether a response may contain what clients have named: keys, their prefixes, indexes and the errors of scripts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Names {
    Shown,
    Hidden,
}

/// The labels whose values only Larder or its operator chooses. `code` is among them because of [`public_errors`].
const PUBLIC_LABELS: [&str; 11] = [
    "code", "command", "kind", "machine", "memory", "node", "outcome", "reason", "role", "type",
    "version",
];

/// The codes of Larder's own errors.
const PUBLIC_CODES: &str = "BUSY BUSYGROUP BUSYKEY CLUSTERDOWN CROSSSLOT DENIED ERR EXECABORT INVALIDOBJ LOADING MASTERDOWN \
    MISCONF MOVED NOAUTH NOGROUP NOPERM NOPROTO NOREPLICAS NOSCRIPT NOTBUSY OOM READONLY SEARCH_INDEX_NOT_FOUND TRYAGAIN \
    UNBLOCKED UNKILLABLE WRONGPASS WRONGTYPE";

/// Returns whether the values of a label never contain the name, the prefix or the value of a key.
pub(super) fn is_public(label: &str) -> bool {
    PUBLIC_LABELS.contains(&label)
}

/// Returns the counts of errors by code, with all codes that are not Larder's own under `OTHER`. A script may begin its
/// error with any word, such as the name of a key.
pub(super) fn public_errors(errors: &BTreeMap<String, u64>) -> BTreeMap<String, u64> {
    let mut public = BTreeMap::new();
    for (code, count) in errors {
        let code = PUBLIC_CODES.split(' ').find(|known| known == code).unwrap_or("OTHER");
        *public.entry(code.to_owned()).or_default() += count;
    }
    public
}
