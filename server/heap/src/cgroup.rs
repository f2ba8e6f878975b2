//! The memory limits of Linux's control groups, in both of their versions.
//!
//! A limit applies to a group with all its descendants. At the limit the kernel drops cached files, and then kills a
//! process. So a group's use is the memory that cannot be dropped. It includes other processes, and files in `tmpfs`.

use std::{
    fs::read_to_string,
    path::{Path, PathBuf},
};

/// Version 1 shows a missing limit as a number near `i64::MAX`.
const UNLIMITED_FROM: u64 = 1 << 62;

/// The fields of `memory.stat` that the kernel cannot drop.
const V1_FIELDS: &[&str] = &["total_rss", "total_shmem"];
const V2_FIELDS: &[&str] = &[
    "anon",
    "shmem",
    "sock",
    "kernel_stack",
    "pagetables",
    "sec_pagetables",
    "percpu",
    "vmalloc",
    "slab_unreclaimable",
];

/// Version 1 has one figure for the kernel's memory: descriptors and page tables, but also caches. At most this
/// fraction of the limit counts. The buffers of TCP do not count against a limit of version 1.
const V1_KERNEL_DIVISOR: u64 = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Version {
    One,
    Two,
}

/// A control group with a memory limit.
#[derive(Debug)]
pub(crate) struct Group {
    directory: PathBuf,
    version: Version,
    limit: u64,
}

impl Group {
    /// Returns `None` for a group without a limit.
    fn open(directory: &Path, version: Version) -> Option<Self> {
        let read = |file| read_number(&directory.join(file));
        let limits = match version {
            // The second one includes the ancestors that a container cannot see.
            Version::One => [
                read("memory.limit_in_bytes"),
                sum_of_fields(directory, &["hierarchical_memory_limit"]).filter(|bytes| *bytes > 0),
            ],
            // Beyond `memory.high` the kernel slows the group down until it hangs.
            Version::Two => [read("memory.max"), read("memory.high")],
        };
        let limit = limits.into_iter().flatten().min()?;
        (limit < UNLIMITED_FROM).then(|| Self {
            directory: directory.to_owned(),
            version,
            limit,
        })
    }

    /// The limit at the start of the process, in bytes.
    pub(crate) fn limit(&self) -> u64 {
        self.limit
    }

    /// The memory that is free, or that the kernel can free, in bytes.
    pub(crate) fn free_bytes(&self) -> Option<u64> {
        let used = match self.version {
            Version::One => {
                let kernel = read_number(&self.directory.join("memory.kmem.usage_in_bytes"));
                sum_of_fields(&self.directory, V1_FIELDS)?
                    + kernel.unwrap_or(0).min(self.limit / V1_KERNEL_DIVISOR)
            }
            Version::Two => sum_of_fields(&self.directory, V2_FIELDS)?,
        };
        Some(self.limit.saturating_sub(used))
    }
}

fn read_number(path: &Path) -> Option<u64> {
    read_to_string(path).ok()?.trim().parse().ok()
}

fn sum_of_fields(directory: &Path, names: &[&str]) -> Option<u64> {
    let stat = read_to_string(directory.join("memory.stat")).ok()?;
    let fields = stat.lines().filter_map(|line| line.split_once(' '));
    let wanted = fields.filter(|(name, _)| names.contains(name));
    wanted.map(|(_, bytes)| bytes.parse::<u64>().ok()).sum()
}

/// Returns the groups with a limit among this process's group and its visible ancestors.
pub(crate) fn limited_groups() -> Vec<Group> {
    let read = |path| read_to_string(path).unwrap_or_default();
    find_groups(&read("/proc/self/cgroup"), &read("/proc/self/mountinfo"))
}

/// On a system with both versions, version 1 has the memory if it lists that controller.
fn find_groups(memberships: &str, mounts: &str) -> Vec<Group> {
    let located = [Version::One, Version::Two]
        .into_iter()
        .find_map(|version| {
            let path = memberships
                .lines()
                .find_map(|line| own_path(line, version))?;
            let mounts = mounts.lines().filter_map(|line| parse_mount(line, version));
            // A container that hides its path has its own group at the mount point.
            let located =
                mounts.map(|(root, point)| (Path::new(path).strip_prefix(root).ok(), point));
            let (below, point) = located.max_by_key(|(below, _)| below.is_some())?;
            Some((version, point, below.unwrap_or(Path::new(""))))
        });
    let Some((version, point, below)) = located else {
        return Vec::new();
    };
    let groups = below.ancestors().map(|path| Path::new(point).join(path));
    groups
        .filter_map(|directory| Group::open(&directory, version))
        .collect()
}

fn has_memory(controllers: &str) -> bool {
    controllers.split(',').any(|name| name == "memory")
}

/// Parses a line of `/proc/self/cgroup`.
fn own_path(line: &str, version: Version) -> Option<&str> {
    let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
    let matches = match version {
        Version::One => has_memory(controllers),
        Version::Two => controllers.is_empty(),
    };
    matches.then_some(path)
}

/// Parses a line of `/proc/self/mountinfo`. Returns the mounted group and the mount point.
fn parse_mount(line: &str, version: Version) -> Option<(&str, &str)> {
    let (mount, file_system) = line.split_once(" - ")?;
    let (mut mount, mut file_system) = (mount.split(' '), file_system.split(' '));
    let matches = match (version, file_system.next()?) {
        (Version::One, "cgroup") => has_memory(file_system.nth(1)?),
        (Version::Two, "cgroup2") => true,
        _ => false,
    };
    matches.then_some((mount.nth(3)?, mount.next()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the limit and the free memory of each group. `@` stands for a directory with `files`.
    fn groups(memberships: &str, mounts: &str, files: &[(&str, &str)]) -> Vec<(u64, u64)> {
        let root = tempfile::tempdir().expect("a directory");
        for (name, text) in files {
            let path = root.path().join(name);
            std::fs::create_dir_all(path.parent().expect("a parent")).expect("created");
            std::fs::write(path, text).expect("written");
        }
        let found = find_groups(
            memberships,
            &mounts.replace('@', &root.path().to_string_lossy()),
        );
        let figures = |group: &Group| (group.limit(), group.free_bytes().expect("readable"));
        found.iter().map(figures).collect()
    }

    #[test]
    fn version_2_counts_all_ancestors_and_no_page_cache() {
        let files = [
            ("pod/memory.max", "1000\n"),
            (
                "pod/memory.stat",
                "anon 700\nfile 290\nshmem 20\nsock 30\nslab_reclaimable 9\n",
            ),
            ("pod/a/memory.max", "max\n"),
            ("pod/a/b/memory.max", "900\n"),
            ("pod/a/b/memory.high", "800\n"),
            ("pod/a/b/memory.stat", "anon 100\nanon_thp 100\n"),
        ];
        let mounts = "30 24 0:26 / @ rw shared:4 - cgroup2 cgroup2 rw,nsdelegate";
        assert_eq!(
            groups("0::/pod/a/b\n", mounts, &files),
            [(800, 700), (1000, 250)]
        );
        assert_eq!(groups("0::/\n", mounts, &files), []);
    }

    #[test]
    fn version_1_sees_the_limit_of_a_hidden_ancestor() {
        let files = [
            ("memory.limit_in_bytes", "9223372036854771712\n"),
            (
                "memory.stat",
                "rss 1\nhierarchical_memory_limit 800\ntotal_cache 500\ntotal_rss 200\n",
            ),
            ("memory.kmem.usage_in_bytes", "300\n"),
        ];
        let mounts = "1 0 0:1 / /none rw - cgroup2 cgroup2 rw\n\
                      2 0 0:2 /docker/a /none rw - cgroup cgroup rw,cpu\n\
                      3 0 0:3 /docker/a @ ro master:9 - cgroup cgroup rw,memory";
        for path in ["/docker/a", "/"] {
            let memberships = format!("5:cpu:/other\n4:memory:{path}\n0::/\n");
            assert_eq!(groups(&memberships, mounts, &files), [(800, 500)]);
        }
    }
}
