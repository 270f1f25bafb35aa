//! Finds the memory that this process may use, from the setting `memory_limit_bytes` and the files
//! of Linux: the limits of its cgroup (v1 or v2) and that cgroup's ancestors, and the machine's
//! memory.

use std::fmt;
use std::fs;
use std::path::{Component, Path, PathBuf};

/// The memory that this process may use, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Limit {
    Setting(u64),
    Cgroup(u64),
    /// The memory of a machine without swap, minus what its operating system needs.
    Machine(u64),
    /// A machine's whole memory. Swap lets a process exceed it.
    Swapping(u64),
}

impl Limit {
    pub(crate) const fn bytes(self) -> u64 {
        match self {
            Self::Setting(bytes)
            | Self::Cgroup(bytes)
            | Self::Machine(bytes)
            | Self::Swapping(bytes) => bytes,
        }
    }

    fn of_machine(total: u64, swap: u64) -> Self {
        if swap > 0 {
            return Self::Swapping(total);
        }

        // Leave some memory for the operating system. That part grows with the machine's memory,
        // because the kernel's own tables do.
        let system = (SYSTEM_BYTES + total / 32).min(total / 2);
        // Machines of one type report slightly different memory sizes. Rounding gives them equal
        // limits. The limit determines how often a server takes snapshots, so their servers then
        // take snapshots at the same log indexes (rule R11 in `docs/internals/replication.md`).
        Self::Machine((total - system) / MACHINE_STEP_BYTES * MACHINE_STEP_BYTES)
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mib = self.bytes() >> 20;
        match self {
            Self::Setting(_) => write!(f, "the memory_limit_bytes of {mib} MiB"),
            Self::Cgroup(_) => write!(f, "the cgroup's memory limit of {mib} MiB"),
            Self::Machine(_) => write!(f, "the {mib} MiB that the machine has for this server"),
            Self::Swapping(_) => write!(f, "the machine's memory of {mib} MiB"),
        }
    }
}

/// The sources of the memory limit: the setting, `/proc` and the cgroup file systems.
#[derive(Debug)]
pub(crate) struct Limits {
    setting: Option<u64>,
    proc: PathBuf,
    mounts: Vec<Mount>,
}

/// A mounted cgroup hierarchy that may have the memory controller.
#[derive(Debug)]
struct Mount {
    version: Version,
    /// The cgroup that is mounted at `point`. In a container, it is often the container's own.
    root: PathBuf,
    point: PathBuf,
}

#[derive(Clone, Copy, Debug)]
enum Version {
    V1,
    V2,
}

impl Limits {
    /// Finds the cgroup mounts. `setting` is the value of `memory_limit_bytes`.
    pub(crate) fn find(setting: Option<u64>) -> Self {
        Self { setting, ..Self::under(Path::new("/proc")) }
    }

    fn under(proc: &Path) -> Self {
        let mounts = text(&proc.join("self/mountinfo")).lines().filter_map(Mount::parse).collect();
        Self { setting: None, proc: proc.to_owned(), mounts }
    }

    /// The process's current memory limit, or `None` if `/proc/meminfo` is unreadable, as on
    /// systems other than Linux.
    pub(crate) fn read(&self) -> Option<Limit> {
        let meminfo = self.proc.join("meminfo");
        let total = field(&meminfo, "MemTotal:")? * 1024;
        let swap = field(&meminfo, "SwapTotal:").unwrap_or(0);
        let own = match self.setting {
            Some(bytes) if bytes <= total => Limit::Setting(bytes),
            // The setting exceeds the machine's memory, probably because a machine reports less
            // than its nominal size. The machine is then the limit, even if it has swap.
            Some(_) => Limit::of_machine(total, 0),
            None => Limit::of_machine(total, swap),
        };

        let groups = text(&self.proc.join("self/cgroup"));
        let lowest = self.mounts.iter().filter_map(|mount| mount.limit(&groups)).min();
        // A cgroup's limit counts only if it is below the limit from the setting or the machine.
        // That also drops the huge number which cgroup v1 writes for "no limit".
        let binding = lowest.filter(|bytes| (1..own.bytes()).contains(bytes));
        Some(binding.map_or(own, Limit::Cgroup))
    }
}

impl Mount {
    /// Parses a line of `mountinfo`.
    fn parse(line: &str) -> Option<Self> {
        let (mount, file_system) = line.split_once(" - ")?;
        let version = match file_system.split(' ').collect::<Vec<_>>()[..] {
            ["cgroup2", ..] => Version::V2,
            ["cgroup", _, options] if names_memory(options) => Version::V1,
            _ => return None,
        };

        let unescape = |path: &str| path.replace("\\040", " ").replace("\\134", "\\").into();
        let mut paths = mount.split(' ').skip(3).map(unescape);
        Some(Self { version, root: paths.next()?, point: paths.next()? })
    }

    /// The lowest limit in this hierarchy for a process whose file `cgroup` has the text `groups`.
    fn limit(&self, groups: &str) -> Option<u64> {
        let group = groups.lines().find_map(|line| self.version.group(line))?;
        let relative = Path::new(group).strip_prefix(&self.root).ok()?;
        // The process is outside its cgroup namespace, so the mount does not show its cgroup.
        if relative.components().any(|part| part == Component::ParentDir) {
            return None;
        }

        let read = |file| {
            let texts = relative.ancestors().map(|group| text(&self.point.join(group).join(file)));
            texts.filter_map(|text| text.trim().parse::<u64>().ok()).min()
        };
        match self.version {
            // `memory.high` counts as a limit too, because above it the kernel throttles a process
            // until it hardly runs.
            Version::V2 => read("memory.max").into_iter().chain(read("memory.high")).min(),
            Version::V1 => {
                // Unlike the limit file, this statistic includes the ancestors above the mount's
                // root.
                let statistics = self.point.join(relative).join("memory.stat");
                field(&statistics, "hierarchical_memory_limit")
                    .or_else(|| read("memory.limit_in_bytes"))
            }
        }
    }
}

impl Version {
    /// The path in a line of the file `cgroup`, if the line is about this version's memory
    /// controller.
    fn group(self, line: &str) -> Option<&str> {
        let (_, rest) = line.split_once(':')?;
        let (controllers, path) = rest.split_once(':')?;
        let matches = match self {
            Self::V1 => names_memory(controllers),
            Self::V2 => controllers.is_empty(),
        };
        matches.then_some(path)
    }
}

fn names_memory(list: &str) -> bool {
    list.split(',').any(|name| name == "memory")
}

/// The number after `name` on a line of a file.
fn field(file: &Path, name: &str) -> Option<u64> {
    let text = text(file);
    let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
    rest.split_whitespace().next()?.parse().ok()
}

/// A file's content, or an empty string if it is missing. Invalid UTF-8 is tolerated, because the
/// name of an unrelated mount may contain it.
fn text(file: &Path) -> String {
    String::from_utf8_lossy(&fs::read(file).unwrap_or_default()).into_owned()
}

/// The memory of a small Linux system's kernel and services, and of the page cache for their code.
const SYSTEM_BYTES: u64 = 64 << 20;
const MACHINE_STEP_BYTES: u64 = 8 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    const MACHINE: Option<Limit> = Some(Limit::Swapping(8 << 30));
    const V1: &str = "cgroup cgroup rw,cpu,memory";
    const V2: &str = "cgroup2 cgroup2 rw,nsdelegate";
    const UNLIMITED: &str = "9223372036854771712\n";

    /// The limit of a process in `groups`, with the cgroup `root` mounted at a directory that has
    /// `files`.
    fn limit(kind: &str, root: &str, groups: &str, files: &[(&str, &str)]) -> Option<Limit> {
        let directory = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| {
            let file = directory.path().join(name);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, text).unwrap();
        };
        let top = directory.path().display();
        let mounts = format!(
            "22 1 8:1 / / rw - ext4 /dev/sda1 rw\n\
             30 22 0:25 / {top}/unified rw - cgroup2 cgroup2 rw\n\
             31 22 0:26 {root} {top}/c\\040g rw,nosuid shared:9 - {kind}\n"
        );
        write("self/mountinfo", &mounts);
        write("self/cgroup", groups);
        write("meminfo", "MemTotal:        8388608 kB\nMemFree:  1 kB\nSwapTotal: 4 kB\n");
        files.iter().for_each(|(name, text)| write(&format!("c g/{name}"), text));
        Limits::under(directory.path()).read()
    }

    #[test]
    fn version_2_takes_the_lowest_limit_of_a_cgroup_and_its_ancestors() {
        let of = |parent, own| {
            let files = [
                ("a.slice/memory.max", parent),
                ("a.slice/b:c.service/memory.max", own),
                ("other/memory.max", "1\n"),
            ];
            limit(V2, "/", "0::/a.slice/b:c.service\n", &files)
        };
        assert_eq!(of("max\n", "4096\n"), Some(Limit::Cgroup(4096)));
        assert_eq!(of("4096\n", "max\n"), Some(Limit::Cgroup(4096)));
        assert_eq!(of("4096\n", "8192\n"), Some(Limit::Cgroup(4096)));
        assert_eq!(of("max\n", "max\n"), MACHINE);
        assert_eq!(of("max\n", "17179869184\n"), MACHINE, "the limit exceeds the machine");
        assert_eq!(of("", "garbage"), MACHINE);
    }

    #[test]
    fn version_2_takes_a_lower_throttling_limit() {
        let of =
            |high| limit(V2, "/", "0::/\n", &[("memory.max", "8192\n"), ("memory.high", high)]);
        assert_eq!(of("4096\n"), Some(Limit::Cgroup(4096)));
        assert_eq!(of("max\n"), Some(Limit::Cgroup(8192)));
    }

    #[test]
    fn a_machine_without_swap_leaves_room_for_its_system_unless_the_setting_states_the_limit() {
        let directory = tempfile::tempdir().unwrap();
        let of = |total_kib: u64, swap_kib: u64, setting_mib: Option<u64>| {
            let meminfo = format!("MemTotal: {total_kib} kB\nSwapTotal: {swap_kib} kB\n");
            fs::write(directory.path().join("meminfo"), meminfo).unwrap();
            let setting = setting_mib.map(|mib| mib << 20);
            Limits { setting, ..Limits::under(directory.path()) }.read().unwrap()
        };

        assert_eq!(of(222_000, 0, None), Limit::Machine(144 << 20));
        assert_eq!(of(222_300, 0, None), Limit::Machine(144 << 20));
        assert_eq!(of(100 << 10, 0, None), Limit::Machine(48 << 20));
        assert_eq!(of(200 << 10, 1, None), Limit::Swapping(200 << 20));

        for swap_kib in [0, 1] {
            assert_eq!(of(222_000, swap_kib, Some(180)), Limit::Setting(180 << 20));
            assert_eq!(of(222_000, swap_kib, Some(256)), Limit::Machine(144 << 20));
        }
    }

    #[test]
    fn a_container_sees_its_own_cgroup_at_the_mount_point() {
        let files = [("memory.max", "4096\n")];
        assert_eq!(limit(V2, "/", "0::/\n", &files), Some(Limit::Cgroup(4096)));
        assert_eq!(limit(V2, "/a\\134x2d", "0::/a\\x2d\n", &files), Some(Limit::Cgroup(4096)));
        assert_eq!(limit(V2, "/", "0::/../other\n", &files), MACHINE);
        assert_eq!(limit(V2, "/docker/a", "0::/docker/b\n", &files), MACHINE);
    }

    #[test]
    fn version_1_includes_ancestors_that_are_not_mounted() {
        let groups = "5:pids:/other\n4:cpu,memory:/docker/a\n0::/\n";
        let of = |inherited: &str| {
            let statistics = format!("cache 5\nhierarchical_memory_limit {inherited}total_rss 1\n");
            let files = [("memory.limit_in_bytes", UNLIMITED), ("memory.stat", &statistics)];
            limit(V1, "/docker/a", groups, &files)
        };
        assert_eq!(of("4096\n"), Some(Limit::Cgroup(4096)));
        assert_eq!(of(UNLIMITED), MACHINE);

        let files = [
            ("docker/memory.limit_in_bytes", "8192\n"),
            ("docker/a/memory.limit_in_bytes", UNLIMITED),
        ];
        assert_eq!(limit(V1, "/", groups, &files), Some(Limit::Cgroup(8192)));
        assert_eq!(limit("cgroup cgroup rw,pids", "/", groups, &files), MACHINE);
    }

    #[test]
    fn a_system_without_the_files_has_no_known_limit() {
        assert_eq!(Limits::under(tempfile::tempdir().unwrap().path()).read(), None);
    }
}
