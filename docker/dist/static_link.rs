//! The build script of `trandb-server` and `trandb`: a static program loads no libraries.
//!
//! To resolve a host name, even a static glibc loads the machine's modules that `/etc/nsswitch.conf` names, such as
//! `myhostname`, `resolve` or `mdns`. A module of another version of glibc crashes the program. Without its modules,
//! glibc goes on to `/etc/hosts` and DNS, which are built in since version 2.34.
//!
//! Test: `test_names_resolve_without_the_modules_of_the_machine` of `just dist-test`.

use std::env;

pub(crate) fn main() {
    println!("cargo::rerun-if-env-changed=CARGO_CFG_TARGET_FEATURE");
    let target = |name: &str| env::var(format!("CARGO_CFG_TARGET_{name}")).unwrap_or_default();
    let is_static = target("FEATURE").split(',').any(|it| it == "crt-static");
    if is_static && target("OS") == "linux" && target("ENV") == "gnu" {
        // The linker replaces glibc's loader by `getenv`. For a name like `libnss_mdns.so.2` that returns null,
        // as the loader does for a missing library.
        println!("cargo::rustc-link-arg-bins=-Wl,--wrap=__libc_dlopen_mode");
        println!("cargo::rustc-link-arg-bins=-Wl,--defsym=__wrap___libc_dlopen_mode=getenv");
    }
}
