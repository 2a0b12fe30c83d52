//! Test vectors, and their exact neighbours.

use std::array::from_fn;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

pub const DIMENSIONS: usize = 384;
const SUBSPACE: usize = 64;

pub type Vector = [f32; DIMENSIONS];

/// Unit vectors around `clusters` centres in a subspace, with noise in all dimensions. Uniformly random vectors would
/// have no near neighbours.
pub fn clustered(clusters: usize) -> impl Iterator<Item = Vector> {
    let mut rng = StdRng::seed_from_u64(42);
    let mut points = |count| (0..count).map(|_| from_fn(|_| normal(&mut rng))).collect::<Vec<[f32; SUBSPACE]>>();
    let (basis, centres) = (points(DIMENSIONS), points(clusters));
    std::iter::repeat_with(move || {
        let point = centres[rng.random_range(0..clusters)].map(|x| x + 0.6 * normal(&mut rng));
        let vector: Vector = from_fn(|i| dot(&basis[i], &point) / (SUBSPACE as f32).sqrt() + 0.1 * normal(&mut rng));
        let length = dot(&vector, &vector).sqrt();
        vector.map(|x| x / length)
    })
}

/// The indices of the `count` vectors nearest to `query`, at full precision.
pub fn nearest(vectors: &[Vector], query: &Vector, count: usize) -> Vec<u64> {
    let mut all: Vec<_> = vectors.iter().map(|vector| dot(vector, query)).zip(0..).collect();
    all.select_nth_unstable_by(count, |a, b| b.0.total_cmp(&a.0)).0.iter().map(|(_, id)| *id).collect()
}

fn normal(rng: &mut StdRng) -> f32 {
    (-2.0 * (1.0 - rng.random::<f32>()).ln()).sqrt() * (std::f32::consts::TAU * rng.random::<f32>()).cos()
}

/// Sums in eight lanes, so that the compiler can vectorize it.
fn dot(a: &[f32], b: &[f32]) -> f32 {
    let pairs = a.as_chunks::<8>().0.iter().zip(b.as_chunks::<8>().0);
    pairs.fold([0.0; 8], |sums, (a, b)| from_fn(|lane| sums[lane] + a[lane] * b[lane])).iter().sum()
}
