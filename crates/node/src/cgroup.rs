//! Reads the control group limits that container runtimes and service managers put on this process.

use std::fs;
use std::path::{Path, PathBuf};

use procfs_core::process::MountInfo;
use procfs_core::{FromRead, ProcessCGroups};

/// A control group controller and its limit files, for cgroup v2 and v1.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Controller {
    pub(crate) name: &'static str,
    pub(crate) v2: &'static [&'static str],
    pub(crate) v1: &'static [&'static str],
}

impl Controller {
    /// The contents of the limit files that exist.
    pub(crate) fn read(&self) -> Vec<String> {
        let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
        let files = self.files(&read("/proc/self/mountinfo"), &read("/proc/self/cgroup"));
        files.iter().filter_map(|file| fs::read_to_string(file).ok()).collect()
    }

    /// Paths of the limit files of this process's control groups and their mounted ancestors.
    fn files(&self, mounts: &str, groups: &str) -> Vec<PathBuf> {
        let mut files = Vec::new();
        let groups = ProcessCGroups::from_read(groups.as_bytes()).map(|groups| groups.0).unwrap_or_default();
        for mount in mounts.lines().filter_map(|line| MountInfo::from_line(line).ok()) {
            let (names, group) = match mount.fs_type.as_str() {
                "cgroup2" => (self.v2, groups.iter().find(|group| group.controllers.is_empty())),
                "cgroup" if mount.super_options.contains_key(self.name) => {
                    (self.v1, groups.iter().find(|group| group.controllers.iter().any(|one| one == self.name)))
                }
                _ => continue,
            };
            // In a container the root of the mount is the group itself, or one above it.
            let group = Path::new(group.map_or("", |group| &group.pathname));
            let below = group.strip_prefix(&mount.root).unwrap_or_else(|_| Path::new(""));
            let below = if below.starts_with("..") { Path::new("") } else { below };
            for group in below.ancestors() {
                files.extend(names.iter().map(|name| mount.mount_point.join(group).join(name)));
            }
        }
        files
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMORY: Controller =
        Controller { name: "memory", v2: &["memory.max", "memory.high"], v1: &["memory.limit_in_bytes"] };

    fn found(mounts: &str, groups: &str) -> Vec<String> {
        MEMORY.files(mounts, groups).iter().map(|file| file.display().to_string()).collect()
    }

    #[test]
    fn a_service_of_systemd_is_limited_by_its_group_and_those_above() {
        let mounts = "24 30 0:22 / /proc rw,nosuid - proc proc rw\n\
                      35 24 0:30 / /sys/fs/cgroup rw,nosuid shared:9 - cgroup2 cgroup2 rw,nsdelegate\n";
        let files = found(mounts, "0::/system.slice/sinew.service\n");
        assert_eq!(
            files,
            [
                "/sys/fs/cgroup/system.slice/sinew.service/memory.max",
                "/sys/fs/cgroup/system.slice/sinew.service/memory.high",
                "/sys/fs/cgroup/system.slice/memory.max",
                "/sys/fs/cgroup/system.slice/memory.high",
                "/sys/fs/cgroup/memory.max",
                "/sys/fs/cgroup/memory.high",
            ]
        );
    }

    #[test]
    fn a_container_is_limited_by_the_group_that_it_sees_as_the_root() {
        let v2 = "612 611 0:30 / /sys/fs/cgroup ro,nosuid - cgroup2 cgroup rw\n";
        let own = ["/sys/fs/cgroup/memory.max", "/sys/fs/cgroup/memory.high"];
        assert_eq!(found(v2, "0::/\n"), own);
        assert_eq!(found(v2, "0::/../other\n"), own, "a group outside of what the container sees");

        let v1 = "33 32 0:30 /docker/4c1d /sys/fs/cgroup/cpu,cpuacct ro - cgroup cgroup rw,cpu,cpuacct\n\
                  36 32 0:33 /docker/4c1d /sys/fs/cgroup/memory ro master:17 - cgroup cgroup rw,memory\n";
        let groups = "5:cpu,cpuacct:/docker/4c1d\n4:memory:/docker/4c1d\n1:name=systemd:/docker/4c1d\n0::/x\n";
        assert_eq!(found(v1, groups), ["/sys/fs/cgroup/memory/memory.limit_in_bytes"]);
    }

    #[test]
    fn no_limit_files_without_cgroup_information() {
        assert_eq!(found("", ""), [""; 0]);
        assert_eq!(found("x - \n - cgroup2\n", "0"), [""; 0]);
    }
}
