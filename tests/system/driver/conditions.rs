//! Networks as they are outside a data centre. The mesh has to work while they last.

use std::time::Duration;

use anyhow::Result;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use sinew_system_tests::{Line, Network};
use sinew_tests::Site;

/// What the network is like.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Condition {
    /// One host is behind this line.
    Behind(Line),
    /// So many pairs of hosts do not reach each other. Some host still reaches both of each pair.
    PairsCut(usize),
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
            Self::PairsCut(count) => pairs(sites.len(), count, chance).into_iter().try_for_each(|(one, other)| {
                println!("cut between nodes {one} and {other}");
                network.part(&sites[one..=one], &sites[other..=other])
            }),
            Self::OnlyIpv6 => sites.iter().try_for_each(|other| {
                network.cut_ipv4(other, &sites[at])?;
                network.cut_ipv4(&sites[at], other)
            }),
        }
    }

    pub(super) fn end(self, network: &Network, sites: &[Site], at: usize) -> Result<()> {
        match self {
            Self::Behind(_) => network.remove_line(&sites[at]),
            Self::PairsCut(_) | Self::OnlyIpv6 => network.heal(sites),
        }
    }
}

/// Random pairs, each with a third host that is cut from neither.
fn pairs(hosts: usize, count: usize, chance: &mut StdRng) -> Vec<(usize, usize)> {
    let mut all: Vec<_> = (0..hosts).flat_map(|other| (0..other).map(move |one| (one, other))).collect();
    loop {
        all.shuffle(chance);
        let cut = &all[..count];
        let reaches = |one: usize, other: usize| one != other && !cut.contains(&(one.min(other), one.max(other)));
        if cut.iter().all(|&(one, other)| (0..hosts).any(|third| reaches(one, third) && reaches(other, third))) {
            return cut.to_vec();
        }
    }
}
