use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::mend::Damage;
use super::pieces::{Layout, read};

fn framed(content: &[u8]) -> Vec<u8> {
    let front = [content.len() as u32, crc32c::crc32c(content)].map(u32::to_be_bytes);
    [front.as_flattened(), content].concat()
}

/// Eight pieces, which take 100 bytes each in the file.
fn journal(random: &mut StdRng) -> (Vec<Vec<u8>>, Vec<u8>) {
    let pieces: Vec<Vec<u8>> = (0..8).map(|_| (0..92).map(|_| random.random_range(1..=255)).collect()).collect();
    let file = pieces.iter().flat_map(|piece| framed(piece)).collect();
    (pieces, file)
}

fn pieces_of(file: &[u8]) -> (Vec<Vec<u8>>, Damage) {
    let mut pieces = Vec::new();
    let mut damage = Damage::default();
    let keep = |piece: &[u8]| {
        pieces.push(piece.to_vec());
        true
    };
    read(file, Layout { number: u32::from_be_bytes, may_be_torn: true }, &mut damage, keep).unwrap();
    (pieces, damage)
}

#[test]
fn every_flipped_bit_is_mended() {
    let (pieces, file) = journal(&mut StdRng::seed_from_u64(1));
    for bit in 0..file.len() * 8 {
        let mut damaged = file.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        assert_eq!(pieces_of(&damaged), (pieces.clone(), Damage { mended: 1, lost_bytes: 0 }), "bit {bit}");
    }
}

#[test]
fn a_hole_costs_only_the_pieces_that_it_touches() {
    for seed in 0..500 {
        let mut random = StdRng::seed_from_u64(seed);
        let (pieces, mut file) = journal(&mut random);
        let first = random.random_range(0..600);
        let last = first + random.random_range(16..200);
        file[first..=last].fill(0);

        let (found, damage) = pieces_of(&file);
        assert!(found.starts_with(&pieces[..first / 100]) && found.ends_with(&pieces[last / 100 + 1..]), "seed {seed}");
        assert!(found.iter().all(|piece| pieces.contains(piece)), "seed {seed}");
        assert_eq!(damage.lost_bytes as usize, 100 * (pieces.len() - found.len()), "seed {seed}");
    }
}

#[test]
fn a_payload_in_a_torn_piece_is_not_taken_for_a_piece() {
    let file = framed(&[b"before", &framed(b"payload")[..], b"after"].concat());
    for cut in 0..file.len() {
        assert_eq!(pieces_of(&file[..cut]), (Vec::new(), Damage { mended: 0, lost_bytes: cut as u64 }));
    }
}
