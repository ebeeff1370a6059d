//! Confinement on Linux: seccomp allows a list of system calls, and Landlock a list of folders.

use std::collections::BTreeMap;
use std::path::PathBuf;

use landlock::{
    ABI, Access as _, AccessFs, AccessNet, Ruleset, RulesetAttr as _, RulesetCreatedAttr as _,
    RulesetError, RulesetStatus, Scope, path_beneath_rules,
};
use seccompiler::{
    BackendError, BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition,
    SeccompFilter, SeccompRule, TargetArch,
};

/// The first version that also covers signals. An older kernel enforces the part that it knows.
const LANDLOCK: ABI = ABI::V6;

/// Calls that affect only this process and its open descriptors, whatever their arguments are.
const HARMLESS: &[i64] = &[
    // Memory.
    libc::SYS_brk,
    libc::SYS_madvise,
    libc::SYS_mmap,
    libc::SYS_mprotect,
    libc::SYS_mremap,
    libc::SYS_munmap,
    // Threads and their signals.
    libc::SYS_exit,
    libc::SYS_exit_group,
    libc::SYS_futex,
    libc::SYS_getcpu,
    libc::SYS_getpid,
    libc::SYS_getppid,
    libc::SYS_gettid,
    libc::SYS_restart_syscall,
    libc::SYS_rseq,
    libc::SYS_rt_sigaction,
    libc::SYS_rt_sigprocmask,
    libc::SYS_rt_sigreturn,
    libc::SYS_sched_getaffinity,
    libc::SYS_sched_yield,
    libc::SYS_set_robust_list,
    libc::SYS_sigaltstack,
    // Time and randomness.
    libc::SYS_clock_getres,
    libc::SYS_clock_gettime,
    libc::SYS_clock_nanosleep,
    libc::SYS_getrandom,
    libc::SYS_gettimeofday,
    libc::SYS_nanosleep,
    // Open descriptors.
    libc::SYS_close,
    libc::SYS_epoll_create1,
    libc::SYS_epoll_ctl,
    libc::SYS_epoll_pwait,
    libc::SYS_epoll_pwait2,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_epoll_wait,
    libc::SYS_eventfd2,
    libc::SYS_fstat,
    libc::SYS_getdents64,
    libc::SYS_getpeername,
    libc::SYS_getsockname,
    libc::SYS_getsockopt,
    libc::SYS_lseek,
    libc::SYS_read,
    libc::SYS_readv,
    libc::SYS_recvfrom,
    libc::SYS_recvmsg,
    libc::SYS_sendmsg,
    libc::SYS_sendto,
    libc::SYS_shutdown,
    libc::SYS_write,
    libc::SYS_writev,
];

/// For each call, the alternatives of which one must hold. None: the call is always allowed.
type Rules = BTreeMap<i64, Vec<SeccompRule>>;
/// The place of an argument, a mask, and the value of the masked bits.
type Argument = (u8, i32, i32);
const ALL_BITS: i32 = -1;

/// Confines this process for good. Call it before the second thread starts, because Landlock covers only later ones.
///
/// An error is a warning that names what the kernel lacks. The rest is in force. Without Landlock, no folder is readable.
pub fn confine(readable: &[PathBuf]) -> Result<(), String> {
    let has_landlock = restrict_files(readable).is_ok_and(|it| it != RulesetStatus::NotEnforced);
    match (has_landlock, restrict_calls(if has_landlock { readable } else { &[] })) {
        (true, Ok(())) => Ok(()),
        (false, Ok(())) => Err("confined only by seccomp: Landlock is unavailable".to_owned()),
        (true, Err(error)) => Err(format!("confined only by Landlock: {error}")),
        (false, Err(error)) => Err(format!("not confined by Landlock or seccomp: {error}")),
    }
}

fn restrict_files(readable: &[PathBuf]) -> Result<RulesetStatus, RulesetError> {
    let status = Ruleset::default()
        .handle_access(AccessFs::from_all(LANDLOCK))?
        .handle_access(AccessNet::from_all(LANDLOCK))?
        .scope(Scope::from_all(LANDLOCK))?
        .create()?
        .add_rules(path_beneath_rules(readable, AccessFs::ReadFile | AccessFs::ReadDir))?
        .restrict_self()?;
    Ok(status.ruleset)
}

/// Other calls fail as if the kernel lacked them. So a newer C library falls back to an older call, as from `clone3` to `clone`.
fn restrict_calls(readable: &[PathBuf]) -> Result<(), seccompiler::Error> {
    let missing = SeccompAction::Errno(libc::ENOSYS.cast_unsigned());
    let architecture = TargetArch::try_from(std::env::consts::ARCH)?;
    let filter = SeccompFilter::new(rules(readable)?, missing, SeccompAction::Allow, architecture)?;
    seccompiler::apply_filter_all_threads(&BpfProgram::try_from(filter)?)
}

fn rules(readable: &[PathBuf]) -> Result<Rules, BackendError> {
    let mut rules: Rules = HARMLESS.iter().map(|call| (*call, Vec::new())).collect();
    let mut allow = |call: i64, arguments: &[Argument]| {
        rule(arguments).map(|rule| rules.entry(call).or_default().push(rule))
    };
    allow(libc::SYS_clone, &[(0, libc::CLONE_THREAD, libc::CLONE_THREAD)])?;
    // For `abort`.
    allow(libc::SYS_tgkill, &[(0, ALL_BITS, std::process::id().cast_signed())])?;
    allow(libc::SYS_prctl, &[(0, ALL_BITS, libc::PR_SET_NAME)])?;
    // Zeros name the caller itself.
    allow(libc::SYS_prlimit64, &[(0, ALL_BITS, 0)])?;
    allow(libc::SYS_setpriority, &[(0, ALL_BITS, 0), (1, ALL_BITS, 0)])?;
    // Tokio needs a pair. One for datagrams could also send to other addresses.
    let kind = !(libc::SOCK_CLOEXEC | libc::SOCK_NONBLOCK);
    allow(libc::SYS_socketpair, &[(0, ALL_BITS, libc::AF_UNIX), (1, kind, libc::SOCK_STREAM)])?;
    // Other commands of these two calls can direct signals to another process.
    allow(libc::SYS_ioctl, &[(1, ALL_BITS, libc::FIONBIO as i32)])?;
    for command in
        [libc::F_DUPFD_CLOEXEC, libc::F_GETFD, libc::F_SETFD, libc::F_GETFL, libc::F_SETFL]
    {
        allow(libc::SYS_fcntl, &[(1, ALL_BITS, command)])?;
    }
    if !readable.is_empty() {
        let writes = libc::O_ACCMODE | libc::O_CREAT | libc::O_TRUNC;
        allow(libc::SYS_openat, &[(2, writes, libc::O_RDONLY)])?;
        rules.extend([libc::SYS_newfstatat, libc::SYS_statx].map(|call| (call, Vec::new())));
    }
    Ok(rules)
}

fn rule(arguments: &[Argument]) -> Result<SeccompRule, BackendError> {
    let condition = |&(place, mask, value): &Argument| {
        let [mask, value] = [mask, value].map(|bits| u64::from(bits.cast_unsigned()));
        SeccompCondition::new(place, SeccompCmpArgLen::Dword, SeccompCmpOp::MaskedEq(mask), value)
    };
    SeccompRule::new(arguments.iter().map(condition).collect::<Result<_, _>>()?)
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, UdpSocket};
    use std::os::unix::fs::PermissionsExt as _;
    use std::os::unix::net::{UnixDatagram, UnixListener, UnixStream};
    use std::os::unix::process::parent_id;
    use std::process::Command;
    use std::{env, fs, thread};

    use rustix::process::{
        Resource, getppid, getpriority_process, getrlimit, prlimit, setpriority_process,
        test_kill_process,
    };

    use super::*;

    const TEST: &str = "a_confined_process_reaches_no_data_no_network_and_no_other_process";
    /// Makes the test act as the child, and names its confinement.
    const ROLE: &str = "CONFINED_BY";

    /// Each attempt, and whether it has succeeded.
    fn attempts(niceness: i32) -> Vec<(&'static str, bool)> {
        let (node, core) = (getppid(), getrlimit(Resource::Core));
        vec![
            ("read", fs::read("data/key").is_ok()),
            ("read through a readable folder", fs::read("zones/../data/key").is_ok()),
            ("list", fs::read_dir("data").is_ok()),
            ("write", fs::write("zones/new", "x").is_ok()),
            ("rename", fs::rename("data/key", "data/key").is_ok()),
            ("chmod", fs::set_permissions("data/key", fs::Permissions::from_mode(0o600)).is_ok()),
            ("TCP", TcpListener::bind("127.0.0.1:0").is_ok()),
            ("UDP", UdpSocket::bind("127.0.0.1:0").is_ok()),
            ("local socket", UnixStream::connect("socket").is_ok()),
            ("local datagrams", UnixDatagram::pair().is_ok()),
            ("program", Command::new("/bin/sh").args(["-c", ":"]).status().is_ok()),
            ("signal", test_kill_process(node.unwrap()).is_ok()),
            ("priority", setpriority_process(node, niceness).is_ok()),
            ("limit", prlimit(node, Resource::Core, core).is_ok()),
            ("environment", fs::read(format!("/proc/{}/environ", parent_id())).is_ok()),
        ]
    }

    fn act_as_child(role: &str) {
        let niceness = getpriority_process(getppid()).unwrap();
        let free = attempts(niceness);
        assert!(free.iter().all(|(_, succeeded)| *succeeded), "{free:?}");
        let reads_zones = if role == "both" {
            confine(&["zones".into(), "absent".into()]).is_ok()
        } else {
            restrict_calls(&[]).unwrap();
            false
        };
        for tried in [attempts(niceness), thread::spawn(move || attempts(niceness)).join().unwrap()]
        {
            assert!(tried.iter().all(|(_, succeeded)| !succeeded), "{tried:?}");
        }
        assert_eq!(fs::read("zones/key").is_ok(), reads_zones);
        assert_eq!(fs::read_dir("zones").is_ok(), reads_zones);
        eprintln!("all attempts have failed");
    }

    #[test]
    fn a_confined_process_reaches_no_data_no_network_and_no_other_process() {
        if let Ok(role) = env::var(ROLE) {
            return act_as_child(&role);
        }
        let home = tempfile::tempdir().unwrap();
        for folder in ["data", "zones"].map(|name| home.path().join(name)) {
            fs::create_dir(&folder).unwrap();
            fs::write(folder.join("key"), "secret").unwrap();
        }
        let _listener = UnixListener::bind(home.path().join("socket")).unwrap();
        for role in ["both", "seccomp"] {
            let mut child = Command::new(env::current_exe().unwrap());
            child.args([TEST, "--nocapture"]).env(ROLE, role).current_dir(home.path());
            let said = String::from_utf8(child.output().unwrap().stderr).unwrap();
            assert!(said.contains("all attempts have failed"), "{role}: {said}");
        }
        // Only unsafe code could try these calls.
        let allowed = rules(&["zones".into()]).unwrap();
        for call in [
            libc::SYS_ptrace,
            libc::SYS_process_vm_readv,
            libc::SYS_process_vm_writev,
            libc::SYS_pidfd_getfd,
            libc::SYS_io_uring_setup,
        ] {
            assert!(!allowed.contains_key(&call), "{call}");
        }
    }
}
