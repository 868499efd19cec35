//! Redis's command tips, as further flags of a row. They tell cluster-aware clients where to send a request and how to
//! merge the replies. Clients are written against Redis's choice, so they do not follow from what a coordinator does.

pub(crate) const ANY_OUTPUT: u64 = 1 << 52;
pub(crate) const TO_NODES: u64 = 1 << 53;
pub(crate) const TO_SHARDS: u64 = 1 << 54;
pub(crate) const BY_KEY: u64 = 1 << 55;
/// A row has one request policy at most, so this policy needs no bit of its own.
pub(crate) const BY_CURSOR: u64 = TO_NODES | TO_SHARDS;
pub(crate) const ALL_OK: u64 = 1 << 57;
pub(crate) const ONE_OK: u64 = 1 << 58;
pub(crate) const AGG_AND: u64 = 1 << 59;
pub(crate) const AGG_MIN: u64 = 1 << 60;
pub(crate) const AGG_SUM: u64 = 1 << 61;
pub(crate) const AGG_SPECIAL: u64 = 1 << 62;
pub(crate) const ANY_ORDER: u64 = 1 << 63;

/// The tips with their names in COMMAND INFO.
const NAMED: [(u64, &str); 12] = [
    (ANY_OUTPUT, "nondeterministic_output"),
    (TO_NODES, "request_policy:all_nodes"),
    (TO_SHARDS, "request_policy:all_shards"),
    (BY_KEY, "request_policy:multi_shard"),
    (BY_CURSOR, "request_policy:special"),
    (ALL_OK, "response_policy:all_succeeded"),
    (ONE_OK, "response_policy:one_succeeded"),
    (AGG_AND, "response_policy:agg_logical_and"),
    (AGG_MIN, "response_policy:agg_min"),
    (AGG_SUM, "response_policy:agg_sum"),
    (AGG_SPECIAL, "response_policy:special"),
    (ANY_ORDER, "nondeterministic_output_order"),
];

/// Returns the names of the tips among the flags of a row.
pub(crate) fn names(flags: u64) -> Vec<&'static str> {
    let mask = |tip: u64| if tip & BY_CURSOR == 0 { tip } else { BY_CURSOR };
    NAMED.into_iter().filter(|&(tip, _)| flags & mask(tip) == tip).map(|(_, name)| name).collect()
}
