//! Remembers some members in the data directory, so that a restarted node finds the realm without its bootstrap nodes.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use sinew_join::{FormerMember, LocalNodes};
use sinew_observe::wall_clock_ms;
use sinew_peers::{KeyStorage, Memory, Mesh, NodeInfo, Traits};
use sinew_store::atomic_file;
use sinew_wire::PeerId;
use tokio::sync::Mutex;
use tracing::warn;

/// The file's name in the data directory.
const NAME: &str = "members";

/// The version of its format.
const VERSION: u32 = 1;

/// Most members in the file. One that answers is enough.
const MEMBERS: usize = 32;

/// The time between a change and its write, which gathers the changes that follow.
const DELAY: Duration = Duration::from_secs(2);

/// The file, as JSON.
#[derive(Debug, Serialize, Deserialize)]
struct Content {
    version: u32,
    realm: String,
    members: Vec<Member>,
    /// When the node has shut down, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    stopped_ms: Option<u64>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Member {
    node: String,
    mesh: Vec<String>,
    /// See [`FormerMember`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    lost_epoch: Option<u64>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    gone: bool,
    /// Releases before 0.1.7 skip this field and the next two.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    name: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    saved_key: Option<bool>,
    /// It does not count towards half of the realm.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    uncounted: bool,
}

impl Member {
    fn new(info: NodeInfo, is_lost: bool) -> Self {
        let lost_epoch = is_lost.then_some(info.epoch);
        Self { node: info.peer.to_string(), mesh: info.mesh, lost_epoch, ..Self::default() }
    }

    /// With what the node knows of it now.
    fn updated(self, mesh: &Mesh) -> Self {
        let Some(Memory { traits, counts, .. }) = self.node.parse().ok().and_then(|peer| mesh.memory_of(&peer)) else {
            return Self { gone: true, ..self };
        };

        let saved_key = (traits.key != KeyStorage::Unknown).then_some(traits.key == KeyStorage::Saved);
        Self { gone: false, name: traits.name, saved_key, uncounted: !counts, ..self }
    }

    fn memory(&self, age: Duration) -> Memory {
        let key = match self.saved_key {
            Some(true) => KeyStorage::Saved,
            Some(false) => KeyStorage::Unsaved,
            None => KeyStorage::Unknown,
        };
        let traits = Traits { name: self.name.clone(), key, ..Traits::default() };
        Memory { traits, counts: !self.uncounted, is_gone: self.gone, age }
    }
}

/// The members that the file holds.
#[derive(Debug)]
pub(crate) struct Remembered {
    path: PathBuf,
    content: Content,
    /// Whether there has been a member in this run.
    had_members: bool,
    /// The other programs on this host, which the next run finds without this file.
    local_nodes: Option<Arc<dyn LocalNodes>>,
    /// The last write is done, and a mesh that has stopped has no members to remember.
    is_finished: bool,
}

impl Remembered {
    /// Reads the file. It only saves a search, so one that is missing, damaged or of another realm counts as empty.
    pub(crate) async fn load(data_dir: &Path, realm: &str) -> Self {
        let (path, realm) = (data_dir.join(NAME), realm.to_owned());
        let file = path.clone();
        let empty = Content { version: VERSION, realm, members: Vec::new(), stopped_ms: None };
        let content = match blocking(move || read(&file)).await {
            Ok(content) if content.realm == empty.realm => content,
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                warn!(path = %path.display(), %error, "the remembered members are ignored");
                empty
            }
            _ => empty,
        };
        Self { path, content, had_members: false, local_nodes: None, is_finished: false }
    }

    pub(crate) fn leaving_out(self, local_nodes: Option<Arc<dyn LocalNodes>>) -> Self {
        Self { local_nodes, ..self }
    }

    /// The members with their multiaddresses.
    pub(crate) fn members(&self) -> Vec<(PeerId, Vec<String>)> {
        let members = self.content.members.iter().take(MEMBERS);
        members.filter_map(|member| Some((member.node.parse().ok()?, member.mesh.clone()))).collect()
    }

    /// What had become of the members.
    pub(crate) fn former(&self) -> Vec<FormerMember> {
        let stopped_ms = self.content.stopped_ms.unwrap_or(u64::MAX);
        let age = Duration::from_millis(wall_clock_ms().saturating_sub(stopped_ms));
        let former = |member: &Member| {
            Some(FormerMember {
                peer: member.node.parse().ok()?,
                lost_epoch: member.lost_epoch,
                memory: member.memory(age),
            })
        };
        self.content.members.iter().take(MEMBERS).filter_map(former).collect()
    }

    /// Keeps the file up to date. Never returns.
    pub(crate) async fn follow(file: Arc<Mutex<Self>>, mesh: Mesh) {
        let mut changes = mesh.members_changed();
        let mut conclusions = mesh.conclusions_changed();
        loop {
            tokio::time::sleep(DELAY).await;
            changes.mark_unchanged();
            conclusions.mark_unchanged();
            file.lock().await.update(&mesh, None).await;

            // The mesh is held here, so neither channel closes.
            tokio::select! {
                _ = changes.changed() => {}
                _ = conclusions.changed() => {}
            }
        }
    }

    /// The last write, when the node shuts down.
    pub(crate) async fn finish(&mut self, mesh: &Mesh) {
        self.update(mesh, Some(wall_clock_ms())).await;
        self.is_finished = true;
    }

    /// Writes the present members. Up to half of the places are kept for the lost ones.
    async fn update(&mut self, mesh: &Mesh, stopped_ms: Option<u64>) {
        if self.is_finished {
            return;
        }

        let local = self.local_nodes.as_ref().map(|nodes| nodes.list()).unwrap_or_default();

        // The members of the file keep their places, so that the joins of a large realm cause no writes.
        let listed: Vec<_> = self.content.members.iter().filter_map(|member| member.node.parse().ok()).collect();
        let mut up = mesh.some_members(&listed, MEMBERS + local.len());
        up.retain(|info| !local.contains(&info.peer));
        up.truncate(MEMBERS);
        up.sort_unstable_by_key(|info| info.peer);

        let up: Vec<_> = up.into_iter().map(|info| Member::new(info, false).updated(mesh)).collect();
        let mut lost: Vec<_> =
            mesh.lost_peers().into_iter().map(|peer| Member::new(peer.info, true).updated(mesh)).collect();
        let mut earlier: Vec<_> = self.content.members.iter().map(|member| member.clone().updated(mesh)).collect();

        let is_alone = up.is_empty() && lost.is_empty();
        self.had_members |= !is_alone;
        let stopped_ms = if self.had_members { stopped_ms } else { self.content.stopped_ms };

        let members = if is_alone {
            earlier
        } else {
            // Otherwise a restart would end a partition. The mesh no longer has the addresses of these members.
            let is_listed = |member: &Member| up.iter().chain(&lost).any(|other| other.node == member.node);
            earlier.retain(|member| !member.gone && !member.uncounted && !is_listed(member));
            lost.extend(earlier);
            lost.sort_by_key(|member| member.uncounted);

            let room = MEMBERS - lost.len().min(MEMBERS / 2);
            up.into_iter().take(room).chain(lost).take(MEMBERS).collect()
        };

        if let Err(error) = self.save(members, stopped_ms).await {
            warn!(path = %self.path.display(), %error, "the members could not be remembered");
        }
    }

    /// A node that is alone keeps what it has: that is when it needs it.
    async fn save(&mut self, members: Vec<Member>, stopped_ms: Option<u64>) -> io::Result<()> {
        if members.is_empty() || (members == self.content.members && stopped_ms == self.content.stopped_ms) {
            return Ok(());
        }
        let content = Content { version: VERSION, realm: self.content.realm.clone(), members, stopped_ms };
        let (path, bytes) = (self.path.clone(), serde_json::to_vec(&content)?);
        blocking(move || atomic_file::replace(&path, |file| file.write_all(&bytes))).await?;
        self.content = content;
        Ok(())
    }
}

fn read(path: &Path) -> io::Result<Content> {
    let content: Content = serde_json::from_slice(&std::fs::read(path)?)?;
    if content.version != VERSION {
        return Err(io::Error::other(format!("its format is version {}, and not {VERSION}", content.version)));
    }
    Ok(content)
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await?
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: &str = "12D3KooWPjceQrSwdWXPyLLeABRXmuqt69Rg3sBYbU1Nft9HyQ6X";
    const ADDRESS: &str = "/ip4/10.0.0.1/tcp/4500";

    /// A file as the first release with this format writes it. Every later one must read it.
    const VERSION_1: &str = r#"{"version":1,"realm":"plant","members":[{"node":"12D3KooWPjceQrSwdWXPyLLeABRXmuqt69Rg3sBYbU1Nft9HyQ6X","mesh":["/ip4/10.0.0.1/tcp/4500"]}]}"#;

    async fn members_in(text: &str, realm: &str) -> Vec<(PeerId, Vec<String>)> {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(NAME), text).unwrap();
        Remembered::load(dir.path(), realm).await.members()
    }

    #[tokio::test]
    async fn version_1_is_read() {
        assert_eq!(members_in(VERSION_1, "plant").await, [(NODE.parse().unwrap(), vec![ADDRESS.to_owned()])]);
    }

    #[tokio::test]
    async fn the_fields_of_0_1_3_are_read() {
        let dir = tempfile::tempdir().unwrap();
        let text = VERSION_1.replace("]}]}", r#"],"lost_epoch":7,"gone":true}]}"#);
        std::fs::write(dir.path().join(NAME), text).unwrap();

        let former = Remembered::load(dir.path(), "plant").await.former();
        assert_eq!(former[0].lost_epoch, Some(7));
        assert!(former[0].memory.is_gone);
    }

    #[tokio::test]
    async fn the_fields_of_0_1_7_are_read() {
        let dir = tempfile::tempdir().unwrap();
        let text = VERSION_1.replace("]}]}", r#"],"name":"hall","saved_key":true,"uncounted":true}]}"#);
        std::fs::write(dir.path().join(NAME), text).unwrap();

        let memory = Remembered::load(dir.path(), "plant").await.former().remove(0).memory;
        assert_eq!((memory.traits.name.as_str(), memory.traits.key, memory.counts), ("hall", KeyStorage::Saved, false));
    }

    #[tokio::test]
    async fn the_time_since_the_shutdown_is_read() {
        let dir = tempfile::tempdir().unwrap();
        let text = VERSION_1.replace("]}]}", &format!(r#"]}}],"stopped_ms":{}}}"#, wall_clock_ms() - 3_600_000));
        std::fs::write(dir.path().join(NAME), text).unwrap();

        let former = Remembered::load(dir.path(), "plant").await.former();
        assert!(former[0].memory.age >= Duration::from_secs(3_600));
    }

    #[tokio::test]
    async fn a_file_that_is_damaged_newer_or_of_another_realm_counts_as_empty() {
        assert_eq!(members_in(VERSION_1, "office").await, []);
        for text in ["", &VERSION_1[..60], &VERSION_1.replace(":1,", ":2,")] {
            assert_eq!(members_in(text, "plant").await, [], "{text}");
        }
    }

    #[tokio::test]
    async fn being_alone_erases_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let mut remembered = Remembered::load(dir.path(), "plant").await;
        remembered
            .save(vec![Member { node: NODE.to_owned(), mesh: vec![ADDRESS.to_owned()], ..Member::default() }], None)
            .await
            .unwrap();
        remembered.save(Vec::new(), None).await.unwrap();
        assert_eq!(std::fs::read_to_string(dir.path().join(NAME)).unwrap(), VERSION_1);
    }
}
