//! Clusters of real processes that join, leave, crash, freeze and are disconnected, and what clients see meanwhile.

mod caches;
mod channels;
mod clients;
mod clusters;
mod coordinators;
mod cuts;
mod disks;
mod failing;
mod faults;
mod fixed;
mod forming;
mod full;
mod gate;
mod group;
pub mod harness;
mod history;
mod keys;
mod kinds;
mod leaving;
mod libraries;
mod load;
mod losses;
mod mixed;
mod moving;
mod partition;
mod peers;
mod ports;
mod queue_history;
mod queues;
mod rebalancing;
mod scanning;
mod scripts;
mod usage;
mod versions;
mod waiting;

use harness::Member;
