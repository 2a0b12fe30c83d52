//! The index of one instance: an HNSW graph over 8-bit vectors.

use std::fs::{self, File};
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, ensure};
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use sinew_client::AppError;
use usearch::{IndexOptions, MetricKind, ScalarKind};

/// Threads that may use an index at once. usearch keeps a buffer for each.
pub const THREADS: usize = 16;

/// A vector near the query.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Neighbour {
    pub id: u64,
    pub distance: f32,
}

pub struct Index {
    /// usearch adds and searches concurrently. Growing, removing and saving take the write lock.
    graph: RwLock<usearch::Index>,
    dimensions: usize,
    max_vectors: usize,
    changed: AtomicBool,
}

impl Index {
    /// Loads `file` if it exists, and otherwise starts empty.
    pub fn open(dimensions: usize, max_vectors: usize, file: Option<&str>) -> anyhow::Result<Self> {
        let graph = usearch::Index::new(&IndexOptions {
            dimensions,
            metric: MetricKind::Cos,
            quantization: ScalarKind::I8,
            connectivity: 16,
            expansion_add: 200,
            expansion_search: 50,
            multi: false,
        })?;
        if let Some(file) = file
            && fs::exists(file)?
        {
            graph.load(file).with_context(|| format!("cannot load {file}"))?;
            ensure!(graph.dimensions() == dimensions, "{file} has {} dimensions, not {dimensions}", graph.dimensions());
        }
        grow(&graph)?;
        Ok(Self { graph: RwLock::new(graph), dimensions, max_vectors, changed: true.into() })
    }

    /// Adds or replaces a vector. Calls with the same `id` must not overlap.
    pub fn put(&self, id: u64, vector: &[f32]) -> Result<(), AppError> {
        let code = self.quantize(vector)?;
        // usearch marks free slots with this id.
        if id == u64::MAX {
            return Err(AppError::new(400, "the id must be below 2^64 - 1"));
        }
        self.remove(id)?;
        let size = self.graph.read().size();
        if size >= self.max_vectors {
            return Err(AppError::new(507, format!("the index is full with {size} vectors: raise --max-vectors")));
        }
        if size + THREADS >= self.graph.read().capacity() {
            grow(&self.graph.write())?;
        }
        self.graph.read().add(id, &code)?;
        self.changed.store(true, Ordering::Release);
        Ok(())
    }

    pub fn remove(&self, id: u64) -> Result<(), AppError> {
        if self.graph.read().contains(id) {
            self.graph.write().remove(id)?;
            self.changed.store(true, Ordering::Release);
        }
        Ok(())
    }

    /// Up to `count` neighbours, the nearest first.
    pub fn find(&self, vector: &[f32], count: usize) -> Result<Vec<Neighbour>, AppError> {
        let found = self.graph.read().search(&self.quantize(vector)?, count)?;
        Ok(found.keys.into_iter().zip(found.distances).map(|(id, distance)| Neighbour { id, distance }).collect())
    }

    /// Replaces `file` if the index has changed. A crash or a full disk leaves the previous file intact.
    pub fn save(&self, file: &str) -> anyhow::Result<()> {
        if !self.changed.swap(false, Ordering::AcqRel) {
            return Ok(());
        }
        let saved = self.write(file).inspect_err(|_| self.changed.store(true, Ordering::Release));
        saved.with_context(|| format!("cannot save {file}"))
    }

    fn write(&self, file: &str) -> anyhow::Result<()> {
        let (new, graph) = (format!("{file}.new"), self.graph.write());
        graph.save(&new)?;
        ensure!(
            fs::metadata(&new)?.len() >= graph.serialized_length() as u64,
            "{new} is incomplete; is the disk full?"
        );
        drop(graph);
        File::options().write(true).open(&new)?.sync_all()?;
        Ok(fs::rename(new, file)?)
    }

    /// Scales the largest component to 127, which uses all 8 bits. The cosine does not depend on the length.
    fn quantize(&self, vector: &[f32]) -> Result<Vec<i8>, AppError> {
        if vector.len() != self.dimensions {
            return Err(AppError::new(
                400,
                format!("the vector has {} dimensions, not {}", vector.len(), self.dimensions),
            ));
        }
        let largest = vector.iter().fold(0.0, |largest, x| x.abs().max(largest));
        if largest == 0.0 || !vector.iter().all(|x| x.is_finite()) {
            return Err(AppError::new(400, "the vector must be finite and not zero"));
        }
        Ok(vector.iter().map(|x| (x / largest * 127.0).round() as i8).collect())
    }
}

fn grow(graph: &usearch::Index) -> std::io::Result<()> {
    let capacity = graph.capacity().max(graph.size() * 5 / 4 + 1_024);
    graph.reserve_capacity_and_threads(capacity, THREADS).map_err(std::io::Error::other)
}
