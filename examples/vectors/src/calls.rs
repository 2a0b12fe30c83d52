//! The caller's side: spreads vectors over the instances, and merges their answers.

use std::collections::HashSet;

use sinew_client::{CallError, Client, Error};

use crate::index::Neighbour;

pub const PUT: &str = "vectors.put";
pub const FIND: &str = "vectors.find";

/// Stores a vector on the instance that its id maps to.
pub async fn put(client: &Client, id: u64, vector: &[f32]) -> Result<(), CallError> {
    client.calling(PUT).header("id", id.to_string()).key(id.to_string()).send(encode(vector)).await.map(drop)
}

/// Deletes a vector on all instances, because its id may have mapped to another one when it was stored.
pub async fn remove(client: &Client, id: u64) -> Result<(), CallError> {
    let mut answers = client.calling(PUT).header("id", id.to_string()).gather("").await?;
    while let Some(answer) = answers.next().await {
        answer?.result?;
    }
    Ok(())
}

/// The `count` nearest vectors of all instances. Fails if one of them fails.
pub async fn find(client: &Client, vector: &[f32], count: usize) -> Result<Vec<Neighbour>, Error> {
    let mut answers = client.calling(FIND).header("count", count.to_string()).gather(encode(vector)).await?;
    let mut all = Vec::new();
    while let Some(answer) = answers.next().await {
        all.extend(serde_json::from_slice::<Vec<Neighbour>>(&answer?.result?)?);
    }
    all.sort_by(|a, b| a.distance.total_cmp(&b.distance));
    let mut seen = HashSet::new();
    Ok(all.into_iter().filter(|neighbour| seen.insert(neighbour.id)).take(count).collect())
}

fn encode(vector: &[f32]) -> Vec<u8> {
    vector.iter().flat_map(|x| x.to_le_bytes()).collect()
}
