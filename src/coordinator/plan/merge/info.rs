//! INFO of a coordinator: its own sections, with the sums over the nodes, and a line for each node.

use super::ListedNode;
use crate::inspect::info::{self, NODE_FIGURES, TO_CONCEAL, concealed, human};
use crate::resp::raw::{is_busy, text};
use crate::resp::{Output, Proto, Reply};
use crate::server::failure::NodeReply;
use bytes::{Bytes, BytesMut};
use std::collections::HashMap;

/// Fields that are summed over the nodes.
const SUMS: &[&str] = &[
    "used_memory",
    "used_memory_peak",
    "used_memory_dataset",
    "used_memory_overhead",
    "used_memory_startup",
    "maxmemory",
    "rdb_changes_since_last_save",
    "rdb_saves",
    "current_save_keys_total",
    "rdb_last_load_keys_loaded",
    "current_save_keys_processed",
    "aof_current_size",
    "aof_base_size",
    "aof_buffer_length",
    "aof_pending_bio_fsync",
    "aof_delayed_fsync",
    "expire_cycle_cpu_milliseconds",
    "expired_keys",
    "expired_subkeys",
    "evicted_keys",
    "keyspace_hits",
    "keyspace_misses",
    "active_defrag_hits",
    "active_defrag_key_hits",
    "lazyfree_pending_objects",
    "lazyfreed_objects",
    "tracking_total_keys",
    "tracking_total_items",
    "compression_values",
    "compression_saved_bytes",
    "compression_dictionaries",
    "compression_dictionary_bytes",
    "exempt_bytes",
    "exempt_ceiling",
    "maxdisk",
    "disk_file_bytes",
    "disk_values",
    "disk_values_bytes",
    "disk_capacity_bytes",
];
/// Fields that are summed over processes, as several nodes may share one.
const PROCESS_SUMS: [&str; 4] =
    ["used_memory_rss", "allocator_allocated", "allocator_active", "allocator_resident"];

/// The fields of one node.
type Fields = HashMap<String, String>;

fn parse(info: &str) -> Fields {
    let pairs = info.lines().filter_map(|line| line.split_once(':'));
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

fn number(fields: &Fields, name: &str) -> u64 {
    fields.get(name).and_then(|value| value.parse().ok()).unwrap_or(0)
}

/// Merges this server's text with those of the nodes.
pub(super) fn merge(
    own: &Bytes,
    sections: &[&str],
    addrs: &[String],
    all: &[ListedNode],
    replies: &[NodeReply],
    proto: Proto,
    out: &mut BytesMut,
) -> Option<()> {
    let own = String::from_utf8_lossy(text(own)?).into_owned();
    let (own, conceals) = own.strip_prefix(TO_CONCEAL).map_or((&*own, false), |own| (own, true));
    let mut nodes: Vec<(&String, Fields)> = Vec::new();
    let mut busy: Vec<&String> = Vec::new();
    for (addr, reply) in addrs.iter().zip(replies) {
        let Ok(reply) = reply else { continue };
        if let Some(info) = text(reply) {
            let info = String::from_utf8_lossy(info);
            nodes.push((addr, if conceals { parse(&concealed(&info)) } else { parse(&info) }));
        } else if is_busy(reply) {
            busy.push(addr);
        }
    }
    let mut merged = own_sections(own, &nodes);
    if sections.contains(&"nodes") {
        let line = |addr: &String| match nodes.iter().find(|(known, _)| *known == addr) {
            Some((_, fields)) => node_line(fields),
            // It responds, but a script prevents it from sending its INFO.
            None if busy.contains(&addr) => "state=up".to_owned(),
            None => "state=down".to_owned(),
        };
        info::add_nodes(&mut merged, all.iter().map(|it| (it.addr.as_str(), line(&it.addr))));
    }
    let mut output = Output::default();
    Reply::new(&mut output, proto).verbatim(&merged);
    out.extend_from_slice(&output.take());
    Some(())
}

fn node_line(fields: &Fields) -> String {
    let get = |name: &str| fields.get(name).cloned().unwrap_or_else(|| "0".to_owned());
    let keys: u64 = keyspaces(fields).map(|(_, [keys, ..])| keys).sum();
    let has_lease = fields.get("larder_cluster_serving").is_none_or(|serving| serving != "0");
    let state = if has_lease { "up" } else { "no-lease" };
    info::node_line(state, keys, NODE_FIGURES.map(|(_, name)| get(name)))
}

/// Returns the number of each database with its `keys`, `expires`, `avg_ttl` and `subexpiry`. A missing one is 0.
fn keyspaces(fields: &Fields) -> impl Iterator<Item = (u8, [u64; 4])> + '_ {
    (0..crate::store::DATABASES_MAX as u8).filter_map(|db| {
        let line = fields.get(&format!("db{db}"))?;
        let mut values = line.split(',').map(|item| item.split_once('=').map_or("0", |(_, v)| v));
        let next = |_| values.next().and_then(|value| value.parse().ok()).unwrap_or(0);
        Some((db, std::array::from_fn(next)))
    })
}

/// This server's text, with fields about data replaced by those of the nodes.
fn own_sections(own: &str, nodes: &[(&String, Fields)]) -> String {
    let sums = totals(nodes);
    let divide = |part: u64, whole: u64| if whole == 0 { 0.0 } else { part as f64 / whole as f64 };
    let ratio = |part: &str, whole: &str| divide(sums[part], sums[whole]);
    let difference = |more: &str, less: &str| (sums[more] as i64 - sums[less] as i64).to_string();
    let mut out = String::new();
    for line in own.split_inclusive('\n') {
        let Some((name, value)) = line.split_once(':') else {
            out.push_str(line);
            if line.starts_with("# Keyspace") {
                out.push_str(&keyspace_lines(nodes));
            }
            continue;
        };
        let values = || nodes.iter().filter_map(|(_, fields)| fields.get(name));
        let numbers = || values().filter_map(|value| value.parse::<i64>().ok());
        let or_own =
            |number: Option<i64>| number.map_or(value.trim().to_owned(), |n| n.to_string());
        let value = match name {
            "rdb_last_save_time" | "aof_enabled" | "compression_enabled" => or_own(numbers().min()),
            "rdb_bgsave_in_progress"
            | "aof_rewrite_in_progress"
            | "aof_rewrite_scheduled"
            | "aof_pending_rewrite"
            | "aof_rewrites"
            | "aof_rewrites_consecutive_failures"
            | "aof_last_rewrite_time_sec"
            | "aof_current_rewrite_time_sec"
            | "rdb_last_bgsave_time_sec"
            | "rdb_current_bgsave_time_sec" => or_own(numbers().max()),
            "rdb_last_bgsave_status" | "aof_last_bgrewrite_status" | "aof_last_write_status"
                if values().any(|status| status == "err") =>
            {
                "err".to_owned()
            }
            // The client's database is exempt if this server has put the nodes' policy under another name.
            "maxmemory_policy" if !own.contains("\ncache_policy:") => common(nodes, name),
            "cache_policy" => common(nodes, "maxmemory_policy"),
            // Its own clients plus those of the nodes, which include this server.
            "mem_clients_normal" | "evicted_clients" => {
                let own: u64 = value.trim().parse().unwrap_or(0);
                let of_nodes = nodes.iter().map(|(_, fields)| number(fields, name));
                of_nodes.fold(own, u64::saturating_add).to_string()
            }
            "mem_fragmentation_ratio" => {
                format!("{:.2}", ratio("used_memory_rss", "allocator_allocated"))
            }
            "mem_fragmentation_bytes" => difference("used_memory_rss", "allocator_allocated"),
            "allocator_frag_bytes" => difference("allocator_active", "allocator_allocated"),
            "allocator_rss_bytes" => difference("allocator_resident", "allocator_active"),
            "rss_overhead_bytes" => difference("used_memory_rss", "allocator_resident"),
            "allocator_frag_ratio" => {
                format!("{:.2}", ratio("allocator_active", "allocator_allocated"))
            }
            "allocator_rss_ratio" => {
                format!("{:.2}", ratio("allocator_resident", "allocator_active"))
            }
            "rss_overhead_ratio" => {
                format!("{:.2}", ratio("used_memory_rss", "allocator_resident"))
            }
            "used_memory_peak_perc" => {
                format!("{:.2}%", 100.0 * ratio("used_memory", "used_memory_peak"))
            }
            "used_memory_dataset_perc" => {
                let filled = sums["used_memory"].saturating_sub(sums["used_memory_startup"]);
                format!("{:.2}%", 100.0 * divide(sums["used_memory_dataset"], filled))
            }
            _ => match (sums.get(name), name.strip_suffix("_human").and_then(|n| sums.get(n))) {
                (Some(sum), _) => sum.to_string(),
                (None, Some(sum)) => human(*sum),
                (None, None) => {
                    out.push_str(line);
                    continue;
                }
            },
        };
        out.push_str(&format!("{name}:{value}\r\n"));
    }
    out
}

fn totals(nodes: &[(&String, Fields)]) -> HashMap<&'static str, u64> {
    let mut sums: HashMap<&str, u64> = SUMS
        .iter()
        .map(|name| (*name, nodes.iter().map(|(_, fields)| number(fields, name)).sum()))
        .collect();
    // 0 means that there is no limit.
    if nodes.iter().any(|(_, fields)| number(fields, "maxmemory") == 0) {
        sums.insert("maxmemory", 0);
    }
    let mut seen = Vec::new();
    for name in PROCESS_SUMS {
        sums.insert(name, 0);
    }
    for (addr, fields) in nodes {
        // Only a Larder has a random id of its process.
        let process = fields.get("larder_process").map_or_else(
            || {
                let host = addr.rsplit_once(':').map_or(addr.as_str(), |(host, _)| host);
                (host, fields.get("process_id"))
            },
            |id| ("", Some(id)),
        );
        if !seen.contains(&process) {
            seen.push(process);
            for name in PROCESS_SUMS {
                *sums.entry(name).or_default() += number(fields, name);
            }
        }
    }
    sums
}

/// Returns the common value of all nodes, or `mixed`.
fn common(nodes: &[(&String, Fields)], name: &str) -> String {
    let mut values = nodes.iter().map(|(_, fields)| fields.get(name).cloned().unwrap_or_default());
    let first = values.next().unwrap_or_default();
    if values.all(|value| value == first) { first } else { "mixed".to_owned() }
}

fn keyspace_lines(nodes: &[(&String, Fields)]) -> String {
    let mut sums = [(0u64, 0u64, 0u128, 0u64); crate::store::DATABASES_MAX];
    let all = nodes.iter().flat_map(|(_, fields)| keyspaces(fields));
    for (db, [keys, expires, avg_ttl, subexpiry]) in all {
        let sum = &mut sums[usize::from(db)];
        sum.0 += keys;
        sum.1 += expires;
        sum.2 += u128::from(avg_ttl) * u128::from(expires);
        sum.3 += subexpiry;
    }
    let lines = sums.iter().enumerate().filter(|(_, sum)| sum.0 > 0);
    let lines = lines.map(|(db, (keys, expires, ttl, subexpiry))| {
        let mean = ttl.checked_div(u128::from(*expires)).unwrap_or(0);
        format!("db{db}:keys={keys},expires={expires},avg_ttl={mean},subexpiry={subexpiry}\r\n")
    });
    lines.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(text: &'static str) -> NodeReply {
        let mut output = Output::default();
        Reply::new(&mut output, Proto::Resp2).verbatim(text);
        Ok(output.take())
    }

    /// In containers, processes with the same number may have the same host.
    #[test]
    fn resident_memory_counts_once_a_process() {
        let sum = |nodes: [&str; 3]| {
            let addrs = ["h:1", "h:2", "h:3"].map(String::from);
            let fields = nodes.map(|node| parse(&format!("used_memory_rss:100\r\n{node}\r\n")));
            totals(&addrs.iter().zip(fields).collect::<Vec<_>>())["used_memory_rss"]
        };
        let ids = ["a", "b", "b"].map(|id| format!("process_id:1\r\nlarder_process:{id}"));
        assert_eq!(sum(ids.each_ref().map(String::as_str)), 200);
        assert_eq!(sum(["process_id:1", "process_id:1", "process_id:2"]), 200);
    }

    #[test]
    fn one_node_without_a_memory_limit_means_no_limit() {
        let sum = |limits: [u64; 2]| {
            let addrs = ["h:1", "h:2"].map(String::from);
            let fields = limits.map(|limit| parse(&format!("maxmemory:{limit}\r\n")));
            totals(&addrs.iter().zip(fields).collect::<Vec<_>>())["maxmemory"]
        };
        assert_eq!([sum([100, 200]), sum([100, 0])], [300, 0]);
    }

    #[test]
    fn sums_merges_and_names_the_dead() {
        let own = node(
            "# Memory\r\nused_memory:0\r\nused_memory_human:0B\r\nused_memory_rss:7\r\nmaxmemory_policy:x\r\nmem_clients_normal:5\r\n\r\n\
             # Stats\r\nkeyspace_hits:0\r\ntotal_commands_processed:9\r\n\r\n# Keyspace\r\n",
        );
        let one = node(
            "process_id:5\r\nmem_clients_normal:30\r\nused_memory:1024\r\nused_memory_rss:4096\r\nmaxmemory_policy:allkeys-lru\r\n\
             keyspace_hits:3\r\ndb0:keys=2,expires=1,avg_ttl=100\r\ndb3:keys=1,expires=0,avg_ttl=0\r\n",
        );
        let two = node(
            "process_id:5\r\nlarder_cluster_serving:0\r\nused_memory:2048\r\nused_memory_rss:4096\r\nmaxmemory_policy:noeviction\r\n\
             keyspace_hits:4\r\ndb0:keys=5,expires=3,avg_ttl=200,subexpiry=2\r\n",
        );
        let all: Vec<String> = ["h:1", "h:2", "h:3", "h:4"].map(String::from).to_vec();
        let addrs = [&all[..2], &all[3..]].concat();
        let busy = Ok(Bytes::from_static(b"-BUSY Redis is busy running a script.\r\n"));
        let all: Vec<ListedNode> =
            all.into_iter().map(|addr| ListedNode { addr, ..ListedNode::default() }).collect();
        let sections = ["memory", "stats", "keyspace", "nodes"];
        let mut out = BytesMut::new();
        let replies = [one, two, busy];
        merge(&own.unwrap(), &sections, &addrs, &all, &replies, Proto::Resp2, &mut out).unwrap();
        let text = String::from_utf8(text(&out).unwrap().to_vec()).unwrap();
        for line in [
            "used_memory:3072",
            "used_memory_human:3.00K",
            "used_memory_rss:4096",
            "mem_clients_normal:35",
            "maxmemory_policy:mixed",
            "keyspace_hits:7",
            "total_commands_processed:9",
            "db0:keys=7,expires=4,avg_ttl=175,subexpiry=2",
            "db3:keys=1,expires=0,avg_ttl=0,subexpiry=0",
            "node2:addr=h:3,state=down",
            "node3:addr=h:4,state=up",
        ] {
            assert!(text.lines().any(|found| found == line), "{line} in {text}");
        }
        assert!(text.contains("node0:addr=h:1,state=up,keys=3,memory=1024,"));
        assert!(text.contains("node1:addr=h:2,state=no-lease,keys=5,memory=2048,"));
    }
}
