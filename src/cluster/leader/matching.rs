//! Chooses a standby for each primary: a pure function of where they run.

use crate::cluster::failover::pairs::{Disk, Report};
use crate::cluster::table::Member;

/// The costs of a choice. Each outweighs those before it.
const SAME_ZONE: u32 = 1;
const SAME_HOST: u32 = 3;
const UNFIT: u32 = 9;
const NO_STANDBY: u32 = 27;
/// A standby may lack one part in so many of its primary's memory: the defaults on equal machines differ slightly.
const TOLERANCE: u64 = 32;

/// A primary or a standby.
#[derive(Clone, Debug, Default, PartialEq)]
pub(in crate::cluster) struct Site {
    pub(in crate::cluster) host: String,
    /// Its `larder server`, if any.
    pub(in crate::cluster) machine: String,
    pub(in crate::cluster) zone: String,
    pub(in crate::cluster) capacity: u64,
    /// Its disk fails, or streams to it keep failing.
    pub(in crate::cluster) is_failing: bool,
}

impl Site {
    pub(in crate::cluster) fn of(node: &Member, report: &Report) -> Self {
        Site {
            host: node.host_and_port().0.to_ascii_lowercase(),
            machine: report.machine.clone(),
            zone: report.zone.clone(),
            capacity: node.capacity,
            is_failing: report.disk == Disk::Failing,
        }
    }
}

/// The nodes to pair.
#[derive(Clone, Debug, Default, PartialEq)]
pub(in crate::cluster) struct Market {
    pub(in crate::cluster) primaries: Vec<Site>,
    pub(in crate::cluster) standbys: Vec<Site>,
    /// The index of each primary's standby.
    pub(in crate::cluster) current: Vec<Option<usize>>,
}

impl Market {
    /// Returns the standby that each primary should have. A pair is broken up only for a better result.
    pub(in crate::cluster) fn matched(&self) -> Vec<Option<usize>> {
        let mut chosen = self.current.clone();
        for may_take in [false, true] {
            while (0..chosen.len()).filter(|&at| self.improve(&mut chosen, at, may_take)).count()
                > 0
            {}
        }
        chosen
    }

    /// Gives a primary a better standby: an idle one, or that of another primary if both together gain by it.
    fn improve(&self, chosen: &mut [Option<usize>], primary: usize, may_take: bool) -> bool {
        let (own, cost) = (chosen[primary], self.cost(primary, chosen[primary]));
        if cost == 0 {
            return false;
        }
        let mut idle: Vec<Option<usize>> = (0..self.standbys.len()).map(Some).collect();
        chosen.iter().flatten().for_each(|&taken| idle[taken] = None);
        idle.retain(Option::is_some);
        let best = |primary: usize| {
            let size = |standby: Option<usize>| standby.map(|at| self.standbys[at].capacity);
            let free = [own, None].into_iter().chain(idle.iter().copied());
            free.min_by_key(|&standby| (self.cost(primary, standby), size(standby))).flatten()
        };
        if self.cost(primary, best(primary)) < cost {
            chosen[primary] = best(primary);
            return true;
        }
        let gain = |other: usize| {
            let gain = cost.checked_sub(self.cost(primary, chosen[other])).filter(|&it| it > 0)?;
            let gain = (gain + self.cost(other, chosen[other]))
                .checked_sub(self.cost(other, best(other)))?;
            (gain > 0).then_some((gain, other))
        };
        let Some((_, other)) = (0..chosen.len()).filter(|_| may_take).filter_map(gain).max() else {
            return false;
        };
        (chosen[primary], chosen[other]) = (chosen[other], best(other));
        true
    }

    fn cost(&self, primary: usize, standby: Option<usize>) -> u32 {
        let is_current = self.current[primary] == standby;
        let Some(standby) = standby.map(|at| &self.standbys[at]) else { return NO_STANDBY };
        let primary = &self.primaries[primary];
        let is_small = standby.capacity < primary.capacity - primary.capacity / TOLERANCE;
        // A small one is better than none: the default is lower at a restart, when other nodes have filled their memory.
        // And CONFIG SET does not reach both at the same time.
        let is_sibling = !primary.machine.is_empty() && primary.machine == standby.machine;
        if (standby.capacity <= primary.capacity / 2 || is_sibling) && !is_current {
            return u32::MAX;
        }
        SAME_ZONE * u32::from(!primary.zone.is_empty() && primary.zone == standby.zone)
            + SAME_HOST * u32::from(primary.host == standby.host)
            + UNFIT * u32::from(is_small || standby.is_failing)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn site(host: usize, zone: &str, capacity: u64) -> Site {
        Site { host: host.to_string(), zone: zone.to_owned(), capacity, ..Site::default() }
    }

    #[test]
    fn no_pair_shares_a_machine_whatever_the_roles_and_the_order() {
        let mut rng = fastrand::Rng::with_seed(1);
        for machines in (2..6).cycle().take(2000) {
            let mut hosts: Vec<usize> = (0..machines).chain(0..machines).collect();
            rng.shuffle(&mut hosts);
            let mut nodes: Vec<_> =
                hosts.into_iter().zip([true, false].into_iter().cycle()).collect();
            rng.shuffle(&mut nodes);
            let mut market = Market::default();
            for (host, is_primary) in nodes {
                let sites = if is_primary { &mut market.primaries } else { &mut market.standbys };
                sites.push(site(host, "", 100));
                market.current.resize(market.primaries.len(), None);
                market.current = market.matched();
            }
            for (primary, standby) in market.primaries.iter().zip(&market.current) {
                assert_ne!(primary.host, market.standbys[standby.unwrap()].host, "{market:?}");
            }
            assert_eq!(market.matched(), market.current);
        }
    }

    #[test]
    fn another_zone_is_preferred_and_an_equal_standby_is_not() {
        let standbys = vec![site(1, "a", 100), site(2, "a", 200)];
        let mut market =
            Market { primaries: vec![site(0, "a", 100)], standbys, current: vec![Some(1)] };
        assert_eq!(market.matched(), [Some(1)]);
        market.standbys.push(site(3, "b", 100));
        assert_eq!(market.matched(), [Some(2)]);
        market.standbys[2].is_failing = true;
        assert_eq!(market.matched(), [Some(1)]);
    }

    #[test]
    fn a_large_standby_goes_to_the_primary_that_needs_it() {
        let primaries = vec![site(0, "", 100), site(1, "", 200)];
        let standbys = vec![site(2, "", 200), site(3, "", 50)];
        let mut market = Market { primaries, standbys, current: vec![Some(0), None] };
        assert_eq!(market.matched(), [Some(0), None]);
        market.standbys[1].capacity = 99;
        assert_eq!(market.matched(), [Some(1), Some(0)]);
        market.standbys[1].capacity = 70;
        assert_eq!(market.matched(), [Some(1), Some(0)], "better than none");
    }
}
