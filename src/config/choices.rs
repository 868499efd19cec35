//! The parameters whose value is one of a few words, as enums. A row of the table takes its words from the enum, so
//! that no reader depends on their positions.

use crate::dump::StreamFormat;
use crate::dump::rdb_writer::FieldTtls;
use crate::store::Policy;

pub(crate) trait Choice {
    /// Returns the value whose word has this position in the row.
    fn at(position: usize) -> Self;
}

macro_rules! choices {
    ($($(#[$about:meta])* enum $name:ident { $($(#[$of_variant:meta])* $variant:ident = $word:literal,)+ })+) => {$(
        $(#[$about])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum $name {
            $($(#[$of_variant])* $variant,)+
        }

        impl $name {
            pub(crate) const NAMES: &[&str] = &[$($word,)+];
        }

        impl Choice for $name {
            #[inline]
            fn at(position: usize) -> Self {
                [$($name::$variant,)+][position]
            }
        }
    )+};
}

choices! {
    /// `appendfsync`.
    enum SyncPolicy {
        EverySecond = "everysec",
        Always = "always",
        Never = "no",
    }

    /// `atomicity`: what is atomic across nodes.
    enum Atomicity {
        /// Nothing.
        Node = "node",
        /// Transactions, scripts, and commands with several keys except the batches of a cache.
        Transactions = "transactions",
        /// All commands, and a connection's requests keep their order.
        Strict = "strict",
    }

    /// `recovery`.
    #[derive(Default)]
    enum Recovery {
        /// [`Recovery::Latest`] for members that keep a log.
        #[default]
        Auto = "auto",
        Exact = "exact",
        Latest = "latest",
    }

    /// `enable-debug-command`.
    enum DebugAccess {
        Nobody = "no",
        Everybody = "yes",
        Local = "local",
    }

    /// `acl-pubsub-default`.
    enum NewChannels {
        All = "allchannels",
        None = "resetchannels",
    }

    /// `node-auth`.
    enum NodeAuth {
        Any = "any",
        Proof = "proof",
    }
}

impl Choice for Policy {
    fn at(position: usize) -> Self {
        Policy::from_index(position as u64)
    }
}

impl Choice for FieldTtls {
    fn at(position: usize) -> Self {
        FieldTtls::ALL[position]
    }
}

impl Choice for StreamFormat {
    fn at(position: usize) -> Self {
        StreamFormat::ALL[position]
    }
}
