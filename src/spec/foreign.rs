//! The commands of Redis 8.12 and Valkey 9.1 that Larder may lack. Files for those servers name them, and must load.

const COMMANDS: &str = "\
    arcount ardel ardelrange arget argetrange argrep arinfo arinsert arlastitems arlen armget armset arnext arop \
    arring arscan arseek arset vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem vsetattr \
    vsim clusterscan commandlog failover lolwut migrate restore-asking sentinel trimslots xcfgset xidmprecord \
    backup blmovem himport lmovem sdiffcard sunioncard \
    bitconvert bitrangeintarray bitroarop bless bzmove saddex sexpire sexpireat sexpiretime spersist spexpire \
    spexpireat spexpiretime spttl sttl zmove zmovemember";

/// Each container with subcommands.
const SUBCOMMANDS: [(&str, &str); 5] = [
    ("client", "capa import-source"),
    (
        "cluster",
        "addslots addslotsrange bumpepoch cancelslotmigrations delslots delslotsrange failover flushslot flushslots \
         forget getslotmigrations meet migrateslots migration replicate reset saveconfig set-config-epoch setslot \
         slaves slot-stats syncslots",
    ),
    ("commandlog", "get help len reset"),
    ("module", "load loadex unload"),
    ("script", "show"),
];

/// What precedes the dot in the commands of the modules that come with these servers.
const MODULES: &str = "bf cf cms ft _ft json search tdigest timeseries topk ts";

/// Returns whether a name in lower case is one of them: `vadd`, `json.set`, `cluster|meet`.
pub(crate) fn is_foreign(name: &str) -> bool {
    let has = |list: &str, name| list.split(' ').any(|known| known == name);
    match (name.split_once('.'), name.split_once('|')) {
        (Some((module, rest)), _) => has(MODULES, module) && !rest.is_empty(),
        (_, Some((container, name))) => {
            SUBCOMMANDS.iter().any(|&(known, names)| known == container && has(names, name))
        }
        _ => has(COMMANDS, name),
    }
}
