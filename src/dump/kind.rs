//! The encodings of values.

pub(super) const STRING: u8 = 0;
pub(super) const LIST: u8 = 1;
pub(super) const SET: u8 = 2;
pub(super) const ZSET: u8 = 3;
pub(super) const HASH: u8 = 4;
pub(super) const ZSET_2: u8 = 5;
pub(super) const MODULE: u8 = 7;
pub(super) const HASH_ZIPMAP: u8 = 9;
pub(super) const LIST_ZIPLIST: u8 = 10;
pub(super) const SET_INTSET: u8 = 11;
pub(super) const ZSET_ZIPLIST: u8 = 12;
pub(super) const HASH_ZIPLIST: u8 = 13;
pub(super) const LIST_QUICKLIST: u8 = 14;
pub(super) const STREAM: u8 = 15;
pub(super) const HASH_LISTPACK: u8 = 16;
pub(super) const ZSET_LISTPACK: u8 = 17;
pub(super) const LIST_QUICKLIST_2: u8 = 18;
pub(super) const STREAM_2: u8 = 19;
pub(super) const SET_LISTPACK: u8 = 20;
pub(super) const STREAM_3: u8 = 21;
pub(super) const VALKEY_HASH_EXPIRING: u8 = 22;
pub(super) const VALKEY_PATH_HASH: u8 = 23;
pub(super) const HASH_EXPIRING: u8 = 24;
pub(super) const HASH_LISTPACK_EXPIRING: u8 = 25;
pub(super) const STREAM_4: u8 = 26;
pub(super) const STREAM_5: u8 = 27;
pub(super) const ARRAY: u8 = 28;
/// Hashes whose names stand apart from their values: in the payload, or in a template of the file.
pub(super) const HASH_NAMED_LISTPACK: u8 = 29;
pub(super) const HASH_TEMPLATE_LISTPACK: u8 = 30;
pub(super) const HASH_NAMED: u8 = 31;
pub(super) const HASH_TEMPLATE: u8 = 32;
pub(super) const LIBRARY: u8 = 245;
