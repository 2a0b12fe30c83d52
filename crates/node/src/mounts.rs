//! Tells whether the files in a directory last.

use std::path::Path;

#[cfg(target_os = "linux")]
pub(crate) use self::linux::{is_ephemeral, is_overlay_in_memory};

#[cfg(not(target_os = "linux"))]
pub(crate) fn is_ephemeral(_: &Path) -> bool {
    false
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn is_overlay_in_memory(_: &Path) -> bool {
    false
}

#[cfg(target_os = "linux")]
mod linux {
    use std::fs;

    use procfs_core::process::MountInfo;
    use rustix::fs::{StatFs, statfs};

    use super::Path;

    const TMPFS: u32 = 0x0102_1994;
    const RAMFS: u32 = 0x8584_58f6;
    const OVERLAYFS: u32 = 0x794c_7630;

    /// Whether the directory is in memory, or in a container's own layer.
    pub(crate) fn is_ephemeral(directory: &Path) -> bool {
        statfs(directory).is_ok_and(|found| matches!(found.f_type as u32, TMPFS | RAMFS | OVERLAYFS))
    }

    /// Whether a reboot brings back the earlier files of the directory, as with overlayroot.
    pub(crate) fn is_overlay_in_memory(directory: &Path) -> bool {
        let Some(overlay) = statfs(directory).ok().filter(|found| found.f_type as u32 == OVERLAYFS) else {
            return false;
        };

        match upper_layer(directory) {
            Some(upper) => matches!(upper.f_type as u32, TMPFS | RAMFS),
            // A container's upper layer is out of sight, and so is one that an initramfs has mounted. But an overlay
            // reports the sizes of that layer, and by default only a tmpfs has as many inodes as blocks.
            None => overlay.f_files == overlay.f_blocks,
        }
    }

    fn upper_layer(directory: &Path) -> Option<StatFs> {
        let directory = directory.canonicalize().ok()?;
        let mounts = fs::read_to_string("/proc/self/mountinfo").ok()?;
        let above = mounts.lines().filter_map(|line| MountInfo::from_line(line).ok());
        let above = above.filter(|mount| directory.starts_with(&mount.mount_point));

        // Of several mounts in one place, this takes the last, which hides the others.
        let mount = above.max_by_key(|mount| mount.mount_point.components().count())?;
        statfs(mount.super_options.get("upperdir")?.as_deref()?).ok().filter(|upper| upper.f_type as u32 != OVERLAYFS)
    }
}
