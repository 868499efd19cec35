//! The former path of `report`.

#![allow(deprecated, reason = "so is this module")]

pub use crate::report::{
    Ages, BigKey, Cache, CommandReport, Curve, CurvePoint, Form, HotKey, Latency, NodeReport,
    PrefixReport, Prefixes, Report, ReportingServer as Answering, SECTIONS, Traffic,
};
