//! Networks as they are outside a data centre. The mesh has to work while they last.

use std::time::Duration;

use anyhow::Result;
use rand::RngExt;
use rand::rngs::StdRng;
use sinew_system_tests::{Line, Network};
use sinew_tests::Site;

/// What the network is like.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Condition {
    /// One host is behind this line.
    Behind(Line),
    /// One host has no IPv4.
    OnlyIpv6,
}

impl Condition {
    pub(crate) const SLOW: Self = Self::Behind(Line { kilobits: 256, ..Line::CLEAR });
    pub(crate) const FAR: Self = Self::Behind(Line { round_trip: Duration::from_secs(2), ..Line::CLEAR });
    pub(crate) const LOSSY: Self = Self::Behind(Line { loss: 10, ..Line::CLEAR });

    /// Holds from now on, at the host `at` if it is about one host.
    pub(super) fn begin(self, network: &Network, sites: &[Site], at: usize, chance: &mut StdRng) -> Result<()> {
        match self {
            Self::Behind(line) => network.put_behind(&sites[at], line, chance.random()),
            Self::OnlyIpv6 => sites.iter().try_for_each(|other| {
                network.cut_ipv4(other, &sites[at])?;
                network.cut_ipv4(&sites[at], other)
            }),
        }
    }

    pub(super) fn end(self, network: &Network, sites: &[Site], at: usize) -> Result<()> {
        match self {
            Self::Behind(_) => network.remove_line(&sites[at]),
            Self::OnlyIpv6 => network.heal(sites),
        }
    }
}
