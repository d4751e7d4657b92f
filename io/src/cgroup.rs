//! The cgroup limits of this process: memory and CPU time (cgroups(7)).
//!
//! A limit holds for a group and all below it, so the lowest of the process's own group and those
//! above counts. A container may see its path on the host, which it cannot open; its own limits are
//! then at the root.

use std::path::Path;

use crate::blocking;

/// Reads a kernel file by path; `None` if it does not exist.
type Read<'a> = &'a dyn Fn(&str) -> Option<String>;

/// A directory with files of one controller.
#[derive(Debug, PartialEq, Eq)]
struct Group {
    dir: String,
    /// Whether this is cgroup v2.
    is_unified: bool,
}

/// The lowest limit on memory in bytes, if there is one.
pub(crate) fn memory_bytes() -> Option<u64> {
    lowest_memory(&|path| blocking::read_text(path).ok())
}

/// How many CPUs the process may use all the time: the lowest quota, if there is one.
pub fn cpu_quota() -> Option<f64> {
    #[cfg(debug_assertions)]
    if crate::sim::current().is_some() {
        return None;
    }
    lowest_quota(&|path| blocking::read_text(path).ok())
}

fn lowest_memory(read: Read) -> Option<u64> {
    let limits = |group: &Group| match group.is_unified {
        // Above `memory.high` the kernel slows the process down until it seems to stand still.
        true => vec!["memory.max", "memory.high"],
        false => vec!["memory.limit_in_bytes"],
    };

    // "max" is no number.
    let limit = |path: String| read(&path)?.trim().parse::<u64>().ok();
    let groups = groups(read, "memory");
    let files = groups
        .iter()
        .flat_map(|group| limits(group).into_iter().map(|name| format!("{}/{name}", group.dir)));
    files.filter_map(limit).min()
}

fn lowest_quota(read: Read) -> Option<f64> {
    let quota = |group: &Group| {
        let file = |name: &str| read(&format!("{}/{name}", group.dir));
        let (quota, period) = match group.is_unified {
            true => {
                let text = file("cpu.max")?;
                let (quota, period) = text.trim().split_once(' ')?;
                (quota.to_owned(), period.to_owned())
            }
            false => (file("cpu.cfs_quota_us")?, file("cpu.cfs_period_us")?),
        };

        // Without a quota it is "max" or -1.
        let [quota, period] = [quota, period].map(|text| text.trim().parse::<u64>().unwrap_or(0));
        (quota > 0 && period > 0).then(|| quota as f64 / period as f64)
    };
    groups(read, "cpu").iter().filter_map(quota).min_by(f64::total_cmp)
}

/// The groups of this process that may limit what `controller` controls.
fn groups(read: Read, controller: &str) -> Vec<Group> {
    let own = read("/proc/self/cgroup").unwrap_or_default();
    let mut groups = Vec::new();

    for line in own.lines() {
        let mut parts = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(path)) = (parts.next(), parts.next()) else { continue };
        // Beside version 1, version 2 is in a directory of its own.
        let roots = match controllers {
            "" => vec!["/sys/fs/cgroup".to_owned(), "/sys/fs/cgroup/unified".to_owned()],
            names if names.split(',').any(|name| name == controller) => {
                vec![format!("/sys/fs/cgroup/{names}"), format!("/sys/fs/cgroup/{controller}")]
            }
            _ => continue,
        };

        for above in Path::new(path).ancestors() {
            let above = above.to_string_lossy();
            let dir = |root: &String| format!("{root}{}", above.trim_end_matches('/'));
            let is_unified = controllers.is_empty();
            for dir in roots.iter().map(dir) {
                let group = Group { dir, is_unified };
                if !groups.contains(&group) {
                    groups.push(group);
                }
            }
        }
    }

    groups
}

#[cfg(test)]
mod tests {
    use super::*;

    fn system<'a>(files: &'a [(&'a str, &'a str)]) -> impl Fn(&str) -> Option<String> + 'a {
        |path| files.iter().find(|(name, _)| *name == path).map(|(_, text)| (*text).to_owned())
    }

    #[test]
    fn the_lowest_limit_of_a_service_and_the_slices_above_counts() {
        let service = system(&[
            ("/proc/self/cgroup", "0::/system.slice/m3ring.service\n"),
            ("/sys/fs/cgroup/system.slice/m3ring.service/cpu.max", "max 100000\n"),
            ("/sys/fs/cgroup/system.slice/m3ring.service/memory.max", "8589934592\n"),
            ("/sys/fs/cgroup/system.slice/m3ring.service/memory.high", "2147483648\n"),
            ("/sys/fs/cgroup/system.slice/cpu.max", "250000 100000\n"),
            ("/sys/fs/cgroup/system.slice/memory.max", "max\n"),
        ]);
        assert_eq!(lowest_quota(&service), Some(2.5));
        assert_eq!(lowest_memory(&service), Some(2 << 30));
    }

    #[test]
    fn a_container_finds_its_limits_at_the_root() {
        let v2 = system(&[
            ("/proc/self/cgroup", "0::/\n"),
            ("/sys/fs/cgroup/cpu.max", "50000 100000\n"),
            ("/sys/fs/cgroup/memory.max", "536870912\n"),
            ("/sys/fs/cgroup/memory.high", "max\n"),
        ]);
        assert_eq!((lowest_quota(&v2), lowest_memory(&v2)), (Some(0.5), Some(512 << 20)));

        let v1 = system(&[
            ("/proc/self/cgroup", "9:cpu,cpuacct:/docker/4f\n4:memory:/docker/4f\n0::/\n"),
            ("/sys/fs/cgroup/cpu,cpuacct/cpu.cfs_quota_us", "200000\n"),
            ("/sys/fs/cgroup/cpu,cpuacct/cpu.cfs_period_us", "100000\n"),
            ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "1073741824\n"),
        ]);
        assert_eq!((lowest_quota(&v1), lowest_memory(&v1)), (Some(2.0), Some(1 << 30)));
    }

    #[test]
    fn there_is_no_limit_without_cgroup_settings() {
        let v1 = system(&[
            ("/proc/self/cgroup", "1:cpu:/\n"),
            ("/sys/fs/cgroup/cpu/cpu.cfs_quota_us", "-1\n"),
            ("/sys/fs/cgroup/cpu/cpu.cfs_period_us", "100000\n"),
        ]);
        assert_eq!((lowest_quota(&v1), lowest_memory(&v1)), (None, None));

        let nonsense = system(&[("/proc/self/cgroup", "nonsense"), ("/sys/fs/cgroup/cpu.max", "")]);
        assert_eq!((lowest_quota(&nonsense), lowest_memory(&|_| None)), (None, None));
        let broken = system(&[("/proc/self/cgroup", "0::/"), ("/sys/fs/cgroup/cpu.max", "1 0")]);
        assert_eq!(lowest_quota(&broken), None);
    }

    #[test]
    fn groups_are_the_own_one_and_those_above() {
        let dirs = |text: &str, controller| -> Vec<String> {
            let found = groups(&|_| Some(text.to_owned()), controller);
            found.into_iter().map(|group| group.dir).collect()
        };
        let v2 = dirs("0::/system.slice/m3ring.service\n", "memory");
        assert_eq!(v2[0], "/sys/fs/cgroup/system.slice/m3ring.service");
        assert!(v2.contains(&"/sys/fs/cgroup/system.slice".to_owned()), "{v2:?}");
        assert!(v2.contains(&"/sys/fs/cgroup".to_owned()), "{v2:?}");

        let v1 = dirs("9:cpu,cpuacct:/docker/4f\n4:memory:/docker/4f\n", "memory");
        let expected = ["memory/docker/4f", "memory/docker", "memory"];
        assert_eq!(v1, expected.map(|dir| format!("/sys/fs/cgroup/{dir}")));
    }
}
