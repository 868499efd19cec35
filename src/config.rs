//! The parameters of a server, and their current values. Each parameter is defined once, in [`PARAMS`], for the command
//! line, the environment, CONFIG GET and SET, and `--help`. `docs/parameters.md` describes them.

mod address;
mod certificates;
mod choices;
pub(crate) mod file;
mod misuse;
mod param;
mod params;
pub(crate) mod pem;
mod precedence;
mod redis;
mod row;
mod secret;
mod text;
mod tls;
mod value;

pub(crate) use address::{
    DEFAULT_HOST, DEFAULT_PORT, canonical, check_address, join_address, port_of, split_addresses,
};
pub(crate) use choices::{Atomicity, DebugAccess, NewChannels, NodeAuth, Recovery, SyncPolicy};
pub(crate) use misuse::Misuse;
pub use param::{Access, Effect, Kind, Param, Scope};
pub(crate) use param::{BULK_BYTES_MAX, REQUEST_BYTES_MAX};
pub use params::PARAMS;
pub(crate) use params::{ROWS, Setting};
pub(crate) use precedence::{Given, Precedence, Refused};
pub(crate) use row::{Row, Trait};
pub(crate) use secret::{read_secret, read_secret_with};
pub(crate) use text::{decoded, read_text};
pub(crate) use value::{OutputLimit, format_size, parse_size};

use value::Value;

use crate::acl;
use crate::store::usage::{Separator, Settings};
use crate::store::{Classes, Exemptions, Policy, Store, TierSettings, ceiling_of};
use sha2::{Digest, Sha256};
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use subtle::ConstantTimeEq;

/// Returns whether a value turns the log on.
pub(crate) fn asks_for_log(param: &Param, text: &str) -> bool {
    Setting::Appendonly.is(param) && text.eq_ignore_ascii_case("yes")
}

/// The memory of a node's exempt keys and its `maxmemory`, in bytes.
#[derive(Clone, Copy)]
pub(crate) struct ExemptUse {
    pub(crate) bytes: u64,
    pub(crate) limit: u64,
}

impl ExemptUse {
    /// Returns whether the figures still hold after a change of these parameters. Another policy exempts other keys.
    pub(crate) fn outlasts<'a>(mut names: impl Iterator<Item = &'a str>) -> bool {
        names.all(|name| name != Setting::MaxmemoryPolicy.param().name)
    }

    /// Refuses a lower `maxmemory` under which the exempt keys would exceed their ceiling.
    pub(crate) fn check_limit(self, param: &Param, text: &str) -> Result<(), String> {
        let new = Setting::Maxmemory.is(param).then(|| parse_size(text)).flatten().unwrap_or(0);
        let is_lower = new != 0 && (self.limit == 0 || new < self.limit);
        if !is_lower || self.bytes <= ceiling_of(new) {
            return Ok(());
        }
        let least = (self.bytes / 7 * 8).next_multiple_of(1 << 20);
        Err(format!(
            "a server has exempt keys that need a maxmemory of {}: delete some of them, add a server, or let \
             them be evicted, by maxmemory-policy allkeys-lru and without noevict-prefixes and noevict-databases",
            format_size(least)
        ))
    }
}

/// A larger `maxmemory` is reduced to this, a petabyte.
const MAXMEMORY_MOST: u64 = 1 << 50;

/// The current values on one server. Numbers are read without a lock, because the hot path needs them, too.
pub(crate) struct Config {
    numbers: Vec<AtomicU64>,
    texts: Vec<Mutex<String>>,
    /// The SHA-256 digest of `requirepass`; `None` if no password is required.
    password: Arc<Mutex<Option<acl::Digest>>>,
    /// The `user` directives.
    users: Mutex<Vec<acl::Line>>,
    /// The memory to which percentages refer if there is no `maxmemory`.
    usable_memory: AtomicU64,
    /// The maximum value of `maxclients`, since each client needs a file descriptor.
    clients_max: AtomicU64,
    tls: certificates::Tls,
}

/// Minimum of the memory limit for all clients together. With less, nobody could connect to change it.
const CLIENTS_LIMIT_MIN: u64 = 128 << 10;

impl Default for Config {
    fn default() -> Self {
        let config = Config {
            numbers: PARAMS.iter().map(|_| AtomicU64::new(0)).collect(),
            texts: PARAMS.iter().map(|_| Mutex::default()).collect(),
            password: Arc::default(),
            users: Mutex::default(),
            usable_memory: AtomicU64::new(0),
            clients_max: AtomicU64::new(u64::MAX),
            tls: certificates::Tls::default(),
        };
        for param in &PARAMS {
            if let Err(reason) = config.set(param, param.default) {
                unreachable!("the default of {}: {reason}", param.name);
            }
        }
        config
    }
}

impl Config {
    /// Returns the value of a number, size, boolean (0 or 1) or choice (its index).
    #[inline(always)]
    pub(crate) fn number_of(&self, setting: Setting) -> u64 {
        self.numbers[setting as usize].load(Relaxed)
    }

    /// Returns the value of a parameter that is one of a few words.
    #[inline]
    pub(crate) fn choice_of<T: choices::Choice>(&self, setting: Setting) -> T {
        T::at(self.number_of(setting) as usize)
    }

    /// Returns how many standbys must be in sync for a write.
    #[inline(always)]
    pub(crate) fn min_replicas_to_write(&self) -> u64 {
        self.number_of(Setting::MinReplicasToWrite)
    }

    /// Applies the parameters of a store.
    pub(crate) fn apply_to(&self, store: &Store) {
        let budget = &store.budget;
        let policy = self.choice_of::<Policy>(Setting::MaxmemoryPolicy);
        let before = (budget.limit(), budget.policy());
        // First, so that a lower limit in the same request evicts none of these keys.
        let [prefixes, databases] =
            [Setting::NoevictPrefixes, Setting::NoevictDatabases].map(|id| self.text_of(id));
        let rules = Exemptions::new(&prefixes, &databases, policy);
        if policy != store.tier.settings().policy
            || budget.exemptions().as_deref() != rules.as_ref()
        {
            store.tier.note_protection();
        }
        budget.set_exemptions(rules);
        budget.configure(self.number_of(Setting::Maxmemory).min(MAXMEMORY_MOST), policy);
        let tier = TierSettings {
            maxdisk: self.text_of(Setting::Maxdisk).parse().unwrap_or(0),
            maxmemory: budget.limit(),
            policy,
            daily_bytes: self.number_of(Setting::DiskWritesPerDay),
            is_eager: self.is_yes(Setting::DiskAtOnce),
        };
        let has_other_disk = tier.maxdisk != store.tier.maxdisk();
        store.tier.configure(tier, budget);
        if before != (budget.limit(), budget.policy()) || has_other_disk {
            // Reads with the old memory or policy say nothing about the new one.
            store.usage.restart_curve();
        }
        // The maximum of each of them fits into 32 bits.
        let lfu = [Setting::MaxmemorySamples, Setting::LfuLogFactor, Setting::LfuDecayTime];
        let [samples, log_factor, decay_minutes] = lfu.map(|id| self.number_of(id) as u32);
        budget.configure_lfu(samples, log_factor, decay_minutes);
        store.compression.configure(self.is_yes(Setting::Compression));
        let classes = Classes::from_bits(self.number_of(Setting::NotifyKeyspaceEvents));
        store.events.configure(classes, self.number_of(Setting::TrackingTableMaxKeys));
        store.watch(Settings {
            sampled: self.number_of(Setting::StatsSampleEvery) as u32,
            curve: self.is_yes(Setting::StatsCurve),
            separator: Separator::new(self.text_of(Setting::StatsSeparator).as_bytes()),
        });
    }

    /// Returns whether a boolean is `yes`.
    pub(crate) fn is_yes(&self, setting: Setting) -> bool {
        self.number_of(setting) != 0
    }

    /// Returns the value of a text.
    pub(crate) fn text_of(&self, setting: Setting) -> String {
        lock(&self.texts[setting as usize]).clone()
    }

    /// Returns whether a value asks for snapshots or other files, although there is no directory for them.
    pub(crate) fn lacks_snapshot_dir(&self, param: &Param, text: &str) -> bool {
        let is_of_stop =
            Setting::ShutdownOnSigint.is(param) || Setting::ShutdownOnSigterm.is(param);
        let asks = |word: &str| {
            Setting::Save.is(param)
                || asks_for_log(param, word)
                || Setting::Maxdisk.is(param)
                    && parse_size(word) != Some(0)
                    && self.text_of(Setting::DiskDir).is_empty()
                || is_of_stop && word.eq_ignore_ascii_case("save")
        };
        text.split_whitespace().any(asks) && self.text_of(Setting::SnapshotDir).is_empty()
    }

    /// Returns the limits for unsent output: those of normal clients, and those of subscribers.
    pub(crate) fn output_limits(&self) -> [OutputLimit; 2] {
        let text = lock(&self.texts[Setting::ClientOutputBufferLimit as usize]);
        ["normal", "pubsub"].map(|class| value::class_limit(&text, class))
    }

    /// Returns the memory limit for all clients together, in bytes; 0 means no limit.
    pub(crate) fn clients_limit(&self) -> u64 {
        let limit = match self.number_of(Setting::MaxmemoryClients) as i64 {
            0 => return 0,
            bytes @ 1.. => bytes as u64,
            percent => {
                let whole = match self.number_of(Setting::Maxmemory) {
                    0 => self.usable_memory.load(Relaxed),
                    maxmemory => maxmemory,
                };
                if whole == 0 {
                    return 0;
                }
                (u128::from(whole) * u128::from(percent.unsigned_abs()) / 100) as u64
            }
        };
        limit.max(CLIENTS_LIMIT_MIN)
    }

    /// Sets the memory to which percentages refer if there is no `maxmemory`.
    pub(crate) fn set_usable_memory(&self, bytes: u64) {
        self.usable_memory.store(bytes, Relaxed);
    }

    /// Sets a number that the server itself has determined at start.
    pub(crate) fn set_number_of(&self, setting: Setting, value: u64) {
        self.numbers[setting as usize].store(value, Relaxed);
    }

    /// Sets a parameter from text. Errors have the wording of Redis.
    pub(crate) fn set(&self, param: &Param, text: &str) -> Result<(), String> {
        match &param.kind {
            Kind::Secret => {
                self.set_password(text);
            }
            Kind::OutputLimits => {
                let mut current = lock(&self.texts[param.index]);
                *current = value::output_limits(&current, text)?;
            }
            kind => match value::parse(kind, text)? {
                Value::Number(number) => self.numbers[param.index].store(number, Relaxed),
                Value::Text(text) => *lock(&self.texts[param.index]) = text,
            },
        }
        Ok(())
    }

    /// Sets the number of clients that the system allows. Lowers `maxclients` if necessary. Returns whether it did.
    pub(crate) fn set_clients_max(&self, most: u64) -> bool {
        self.clients_max.store(most, Relaxed);
        let is_lowered = self.number_of(Setting::Maxclients) > most;
        if is_lowered {
            self.set_number_of(Setting::Maxclients, most);
        }
        is_lowered
    }

    /// Checks whether a client may set the parameter to `text`.
    pub(crate) fn check(&self, param: &Param, text: &str) -> Result<(), String> {
        let is_in_force = match &param.kind {
            Kind::Secret => return Ok(()),
            Kind::OutputLimits => return value::output_limits("", text).map(drop),
            kind => match value::parse(kind, text)? {
                Value::Number(number) => self.numbers[param.index].load(Relaxed) == number,
                Value::Text(text) => *lock(&self.texts[param.index]) == text,
            },
        };
        let most = self.clients_max.load(Relaxed);
        if param.index == Setting::Maxclients as usize
            && text.parse().is_ok_and(|wanted: u64| wanted > most)
        {
            return Err(format!(
                "The operating system is not able to handle the specified number of clients, try with {most}"
            ));
        }
        match param.effect {
            Effect::Refused(why) if !is_in_force => Err(why.to_owned()),
            _ => Ok(()),
        }
    }

    /// Returns the value for CONFIG GET. A password is never shown.
    pub(crate) fn get(&self, param: &Param) -> String {
        let number = self.numbers[param.index].load(Relaxed);
        match &param.kind {
            Kind::Text | Kind::Form(_) | Kind::Separator | Kind::OutputLimits => {
                lock(&self.texts[param.index]).clone()
            }
            Kind::Secret => String::new(),
            Kind::Bool => (if number != 0 { "yes" } else { "no" }).to_owned(),
            Kind::Choice(names) => names[number as usize].to_owned(),
            Kind::Number { .. } => (number as i64).to_string(),
            Kind::SizeOrPercent if (number as i64) < 0 => {
                format!("{}%", (number as i64).unsigned_abs())
            }
            Kind::Size { .. } | Kind::SizeOrPercent => number.to_string(),
            Kind::Events => Classes::from_bits(number).to_string(),
        }
    }

    /// Uses the password and the certificates of another member from now on, so that a change holds for both at once.
    pub(crate) fn share_credentials(&mut self, other: &Config) {
        self.password = other.password.clone();
        self.tls.loaded = other.tls.loaded.clone();
        self.tls.is_shared = true;
    }

    /// Sets `requirepass`. An empty text means that no password is required.
    pub(crate) fn set_password(&self, text: &str) {
        *lock(&self.password) = (!text.is_empty()).then(|| digest(text.as_bytes()));
    }

    pub(crate) fn set_users(&self, lines: Vec<acl::Line>) {
        *lock(&self.users) = lines;
    }

    /// Returns the `user` directives.
    pub(crate) fn users(&self) -> Vec<acl::Line> {
        lock(&self.users).clone()
    }

    /// Returns whether `requirepass` is set.
    pub(crate) fn has_password(&self) -> bool {
        lock(&self.password).is_some()
    }

    /// Returns the SHA-256 digest of the password, if one is required.
    pub(crate) fn password_digest(&self) -> Option<[u8; 32]> {
        *lock(&self.password)
    }

    /// Checks a password in constant time. Returns `None` if no password is required.
    pub(crate) fn password_matches(&self, password: &[u8]) -> Option<bool> {
        Some(digest(password).ct_eq(&self.password_digest()?).into())
    }
}

impl Param {
    /// Returns whether all members must have the same value, so that only the metadata of a cluster sets it.
    pub(crate) fn is_uniform(&self) -> bool {
        self.has(Trait::Uniform)
    }

    /// Returns whether CONFIG GET at a coordinator shows the value of the nodes. Most scripts run there.
    pub(crate) fn is_read_from_nodes(&self) -> bool {
        let of_scripts = [Setting::BusyReplyThreshold as usize, Setting::ScriptMemoryMax as usize];
        self.scope == Scope::Node || of_scripts.contains(&self.index)
    }

    /// Returns a value as CONFIG GET would show it.
    pub(crate) fn normalize(&self, text: &str) -> Result<String, String> {
        let config = Config::default();
        config.set(self, text).map(|()| config.get(self))
    }
}

/// Finds a parameter by its name or its older name, in any case.
pub fn find(name: &[u8]) -> Option<&'static Param> {
    find_named(name).map(|(param, _)| param)
}

/// Does the same, and also returns the name as it is spelled in the table.
pub(crate) fn find_named(name: &[u8]) -> Option<(&'static Param, &'static str)> {
    static INDEX: LazyLock<HashMap<&str, &Param>> = LazyLock::new(|| {
        let names = |param: &'static Param| param.names().map(move |name| (name, param));
        PARAMS.iter().flat_map(names).collect()
    });
    let name = str::from_utf8(name).ok()?.to_ascii_lowercase();
    INDEX.get_key_value(name.as_str()).map(|(name, param)| (*param, *name))
}

/// Returns the digest in which a password is stored.
pub fn digest(bytes: &[u8]) -> [u8; 32] {
    Sha256::digest(bytes).into()
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_in_order_and_its_names_are_unique() {
        for (position, param) in PARAMS.iter().enumerate() {
            assert_eq!(param.index, position, "{}", param.name);
            for name in param.names() {
                let same = PARAMS.iter().flat_map(Param::names).filter(|other| *other == name);
                assert_eq!(same.count(), 1, "{name}");
            }
            assert_eq!(param.is_flag(), !param.help.is_empty(), "{}", param.name);
        }
    }

    #[test]
    fn values_read_back_as_they_were_set() {
        let config = Config::default();
        for (name, text, shown) in [
            ("maxmemory", "1gb", "1073741824"),
            ("maxmemory-policy", "noeviction", "noeviction"),
            ("timeout", "30", "30"),
            ("protected-mode", "no", "no"),
            ("maxmemory-clients", "100mb", "104857600"),
            ("maxmemory-clients", "0%", "0"),
            ("maxmemory-clients", "5%", "5%"),
        ] {
            let param = find(name.as_bytes()).unwrap();
            config.set(param, text).unwrap();
            assert_eq!(config.get(param), shown);
        }
        assert!(config.set(find(b"TIMEOUT").unwrap(), "x").is_err());
        assert_eq!(config.number_of(Setting::Timeout), 30);
    }

    #[test]
    fn the_limit_of_all_clients_is_a_size_or_a_percentage() {
        let config = Config::default();
        let param = find(b"maxmemory-clients").unwrap();
        let limit = |text: &str| config.set(param, text).map(|()| config.clients_limit());
        assert_eq!((config.clients_limit(), limit("5%")), (0, Ok(0)));
        config.set_usable_memory(1 << 30);
        assert_eq!((limit("50%"), limit("1gb")), (Ok(1 << 29), Ok(1 << 30)));
        config.set_number_of(Setting::Maxmemory, 100 << 20);
        assert_eq!((limit("100%"), limit("1")), (Ok(100 << 20), Ok(CLIENTS_LIMIT_MIN)));
        for wrong in ["101%", "-1", "abc", "5%%", "%", "-5%", "5 %"] {
            assert!(limit(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_password_is_kept_as_a_digest_only() {
        let config = Config::default();
        assert_eq!(config.password_matches(b""), None);
        config.set(find(b"requirepass").unwrap(), "secret").unwrap();
        assert_eq!(config.password_matches(b"secret"), Some(true));
        assert_eq!(config.password_matches(b"Secret"), Some(false));
        assert_eq!(config.get(find(b"requirepass").unwrap()), "");
        config.set(find(b"requirepass").unwrap(), "").unwrap();
        assert!(!config.has_password());
    }
}
