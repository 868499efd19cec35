//! Simulates how thousands of members find each other, with libp2p's routing tables, but without a network. Members
//! join one after another through a random member, and look up their own ids. Then some members look up random keys.
//!
//! libp2p provides the routing tables (k-buckets of 20 entries, which refuse new entries when full) and the reply to
//! "who is closest to this key". The lookup is implemented here, as in the paper (alpha 3, k 20, in rounds), since that
//! of libp2p needs a swarm. Both sides of a request learn of each other, as `src/membership/network.rs` does with
//! identify. No member fails or leaves, and open connections have no effect.

use anyhow::Result;
use clap::Args;
use libp2p::kad::store::MemoryStore;
use libp2p::kad::{ALPHA_VALUE, Behaviour, Config, K_VALUE, KBucketDistance, KBucketKey};
use libp2p::{Multiaddr, PeerId, StreamProtocol, identity::Keypair};
use serde_json::json;
use std::collections::{BTreeMap, HashMap};
use std::time::Instant;

#[derive(Args)]
pub(crate) struct Routing {
    /// Number of members.
    #[arg(long, default_value_t = 1000)]
    members: usize,
    /// Number of random keys to look up, each by a random member.
    #[arg(long, default_value_t = 2000)]
    lookups: usize,
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

struct Member {
    peer: PeerId,
    address: Multiaddr,
    kad: Behaviour<MemoryStore>,
}

/// A member that a lookup has learned of.
struct LastHeartbeat {
    member: usize,
    /// Number of members to ask one after another to reach it, including itself.
    hops: usize,
    is_asked: bool,
}

/// The result of a lookup.
struct Found {
    closest: Vec<usize>,
    /// The hops of the closest member, or 0 if that is the member that looks up the key.
    hops: usize,
    asked: Vec<usize>,
    rounds: usize,
}

struct Network {
    members: Vec<Member>,
    numbers: HashMap<PeerId, usize>,
}

impl Network {
    fn add(&mut self, random: &mut fastrand::Rng) -> Result<()> {
        let mut secret = [0; 32];
        random.fill(&mut secret);
        let peer = Keypair::ed25519_from_bytes(secret)?.public().to_peer_id();
        let mut config = Config::new(StreamProtocol::new("/larder/kad/1"));
        // Disable all periodic actions.
        config.set_periodic_bootstrap_interval(None);
        config.set_provider_publication_interval(None);
        config.set_publication_interval(None).set_replication_interval(None);
        let kad = Behaviour::with_config(peer, MemoryStore::new(peer), config);
        let number = self.members.len();
        let address =
            format!("/ip4/10.{}.{}.{}/tcp/7946", number >> 16, number >> 8 & 255, number & 255);
        self.numbers.insert(peer, number);
        self.members.push(Member { peer, address: address.parse()?, kad });
        Ok(())
    }

    /// Connects two members, which tell each other their addresses.
    fn meet(&mut self, one: usize, other: usize) {
        for (who, whom) in [(one, other), (other, one)] {
            let (peer, address) = (self.members[whom].peer, self.members[whom].address.clone());
            // If the bucket is full, the member is dropped, as intended.
            let _ = self.members[who].kad.add_address(&peer, address);
        }
    }

    /// Looks up the members closest to a key. Returns the result, and which members were asked.
    fn look_up<T: Clone + AsRef<[u8]>>(&mut self, who: usize, target: &KBucketKey<T>) -> Found {
        let own = self.members[who].peer;
        let mut heard: BTreeMap<KBucketDistance, LastHeartbeat> = BTreeMap::new();
        let first: Vec<_> =
            self.members[who].kad.get_closest_local_peers(target).take(K_VALUE.get()).collect();
        for key in first {
            let member = self.numbers[key.preimage()];
            heard.insert(key.distance(target), LastHeartbeat { member, hops: 1, is_asked: false });
        }
        let (mut asked, mut rounds) = (Vec::new(), 0);
        loop {
            let nearest = heard.values_mut().take(K_VALUE.get()).filter(|heard| !heard.is_asked);
            let now: Vec<_> = nearest
                .take(ALPHA_VALUE.get())
                .map(|heard| {
                    heard.is_asked = true;
                    (heard.member, heard.hops)
                })
                .collect();
            if now.is_empty() {
                break;
            }
            rounds += 1;
            for (member, hops) in now {
                asked.push(member);
                let told: Vec<_> =
                    self.members[member].kad.find_closest_local_peers(target, &own).collect();
                for peer in told {
                    let found = LastHeartbeat {
                        member: self.numbers[&peer.node_id],
                        hops: hops + 1,
                        is_asked: false,
                    };
                    heard.entry(KBucketKey::from(peer.node_id).distance(target)).or_insert(found);
                }
            }
        }
        let own_distance = KBucketKey::from(own).distance(target);
        let is_self = heard.keys().next().is_none_or(|nearest| own_distance < *nearest);
        let hops =
            heard.values().next().map_or(0, |nearest| if is_self { 0 } else { nearest.hops });
        let mut closest: Vec<_> =
            heard.values().take(K_VALUE.get()).map(|heard| heard.member).collect();
        if is_self {
            closest.insert(0, who);
        }
        Found { closest, hops, asked, rounds }
    }

    /// Returns how many others a member knows.
    fn size(&mut self, who: usize) -> usize {
        self.members[who].kad.kbuckets().map(|bucket| bucket.num_entries()).sum()
    }
}

impl Routing {
    /// Runs the simulation, and prints the results as JSON.
    pub(crate) fn run(&self) -> Result<()> {
        let began = Instant::now();
        let mut random = fastrand::Rng::with_seed(self.seed);
        let mut network = Network { members: Vec::new(), numbers: HashMap::new() };
        let mut joined = Vec::new();
        for number in 0..self.members {
            network.add(&mut random)?;
            if number == 0 {
                continue;
            }
            network.meet(number, random.usize(..number));
            let target = KBucketKey::new(network.members[number].peer.to_bytes());
            let found = network.look_up(number, &target);
            for &other in &found.asked {
                network.meet(number, other);
            }
            joined.push(found.asked.len());
        }
        let mut sizes: Vec<_> = (0..self.members).map(|who| network.size(who)).collect();
        let (mut hops, mut asked, mut rounds, mut right) = (Vec::new(), Vec::new(), Vec::new(), 0);
        for _ in 0..self.lookups {
            let mut key = [0; 32];
            random.fill(&mut key);
            let target = KBucketKey::new(key);
            let who = random.usize(..self.members);
            let found = network.look_up(who, &target);
            let distance = |member: &Member| KBucketKey::from(member.peer).distance(&target);
            let nearest =
                (0..self.members).min_by_key(|&number| distance(&network.members[number]));
            right += usize::from(found.closest.first().copied() == nearest);
            hops.push(found.hops);
            asked.push(found.asked.len());
            rounds.push(found.rounds);
        }
        println!(
            "{}",
            json!({
                "members": self.members,
                "lookups": self.lookups,
                "found_closest": right as f64 / self.lookups as f64,
                "hops": told(&mut hops),
                "rounds": told(&mut rounds),
                "asked": told(&mut asked),
                "table": told(&mut sizes),
                "asked_at_join": told(&mut joined),
                "seconds": began.elapsed().as_secs_f64(),
            })
        );
        Ok(())
    }
}

/// Returns the mean, the 99th percentile and the maximum.
fn told(values: &mut [usize]) -> serde_json::Value {
    values.sort_unstable();
    let mean = values.iter().sum::<usize>() as f64 / values.len().max(1) as f64;
    let p99 = values.get((values.len() * 99 / 100).min(values.len().saturating_sub(1)));
    json!({ "mean": mean, "p99": p99, "max": values.last() })
}
