//! `ringlog tune apply` and `undo`. They run only on fake trees.

use std::fs::{self, File};

use crate::fake_host::{BOOT_ID, CPU, FakeHost, RECORD, stdout_of};

const HUGE_PAGES: &str = "sys/kernel/mm/transparent_hugepage/enabled";
const SEND_BUFFER: &str = "proc/sys/net/ipv4/tcp_wmem";
const SCHEDULER: &str = "sys/block/vda/queue/scheduler";

#[test]
fn apply_is_idempotent_and_undo_restores_the_values_before_the_first_apply() {
    let host = FakeHost::server();
    host.set_mode("proc/irq/316/smp_affinity_list", 0o444);
    let before = host.values();
    assert!(host.tune("apply --yes").contains("Changed 54 of 54"));
    assert_eq!(host.check("").with_status("fixable"), "");
    assert_eq!(
        host.get(&format!("{CPU}/cpu63/cpufreq/scaling_governor")),
        "performance"
    );
    assert_eq!(host.get(SEND_BUFFER), "4096 16384 16777216");
    assert_eq!(host.get("proc/sys/net/ipv4/tcp_slow_start_after_idle"), "0");
    let affinity = |number: u32| host.get(&format!("proc/irq/{number}/smp_affinity_list"));
    assert_eq!([301, 302, 315].map(affinity), ["32", "33", "46"]);
    // A control interrupt, a read-only one and an NVMe queue.
    assert_eq!([300, 316, 101].map(affinity), ["0-63"; 3]);

    let (applied, record) = (host.values(), host.get(RECORD));
    assert!(host.tune("apply --yes").contains("Nothing to change"));
    assert_eq!((host.values(), host.get(RECORD)), (applied, record));

    host.put(SEND_BUFFER, "4096 16384 1000000");
    host.tune("apply --yes --profile latency -o shard.cpus=0-59");
    assert_eq!([301, 302, 305].map(affinity), ["60", "61", "60"]);
    assert_eq!(
        host.get(&format!("{CPU}/cpu59/power/pm_qos_resume_latency_us")),
        "10"
    );
    host.tune("undo --yes");
    assert_eq!(host.values(), before);
    assert!(!host.path(RECORD).exists());
    assert!(host.tune("undo --yes").contains("Nothing to restore"));
}

#[test]
fn nothing_changes_without_consent() {
    let host = FakeHost::virtual_machine();
    let before = host.values();
    let plan = host.tune("apply --dry-run");
    assert!(
        plan.contains("/transparent_hugepage/enabled  always  madvise"),
        "{plan}"
    );
    let declined = host.tune_fails("apply");
    assert!(declined.starts_with(&plan) && declined.contains("not confirmed"));
    assert_eq!(host.values(), before);
    assert!(!host.path("var").exists());

    host.put("answer", "y");
    let response = File::open(host.path("answer")).unwrap();
    stdout_of(host.command("apply").stdin(response).output().unwrap());
    assert!(host.tune("undo --dry-run").contains("restore"));
    assert!(host.tune_fails("undo").contains("not confirmed"));
    assert_eq!(host.get(HUGE_PAGES), "madvise");
}

#[test]
fn a_failed_write_stops_neither_apply_nor_undo() {
    let host = FakeHost::virtual_machine();
    let before = host.values();
    host.set_mode(SCHEDULER, 0o444);
    let output = host.tune_fails("apply --yes");
    assert!(
        output.contains("scheduler to none: it is read-only"),
        "{output}"
    );
    assert!(output.contains("Changed 4 of 5"), "{output}");
    host.set_mode(SCHEDULER, 0o644);
    assert!(host.tune("apply --yes").contains("Changed 1 of 1"));

    host.set_mode(HUGE_PAGES, 0o444);
    assert!(host.tune_fails("undo --yes").contains("Restored 4 of 5"));
    host.set_mode(HUGE_PAGES, 0o644);
    assert!(host.tune("undo --yes").contains("Restored 1 of 1"));
    assert_eq!(host.values(), before);
}

#[test]
fn undo_skips_what_someone_else_changed_or_removed() {
    let host = FakeHost::virtual_machine();
    host.tune("apply --yes");
    host.put(HUGE_PAGES, "always madvise [never]");
    fs::remove_dir_all(host.path("proc/irq/39")).unwrap();
    let output = host.tune("undo --yes");
    for text in [
        "changed by someone else",
        "no longer exists",
        "Restored 3 of 5",
    ] {
        assert!(output.contains(text), "{output}");
    }
    assert_eq!(host.get(HUGE_PAGES), "always madvise [never]");
    assert_eq!(host.get(SCHEDULER), "mq-deadline");
}

#[test]
fn the_record_of_an_earlier_boot_is_never_restored() {
    let host = FakeHost::virtual_machine();
    host.tune("apply --yes");
    let record = host.get(RECORD);
    host.put(BOOT_ID, "second-boot");
    let rebooted = host.values();
    assert!(host.tune("undo").contains("has rebooted"));
    assert_eq!(host.values(), rebooted);
    assert!(!host.path(RECORD).exists());

    host.put(RECORD, &record);
    host.put(SCHEDULER, "none mq-deadline [kyber]");
    host.tune("apply --yes");
    assert!(host.tune("undo --yes").contains("Restored 1 of 1"));
    assert_eq!(host.get(SCHEDULER), "kyber");
}

#[test]
fn nothing_changes_unless_the_original_values_can_be_recorded() {
    let host = FakeHost::virtual_machine();
    let before = host.values();
    host.put("var", "not a directory");
    assert!(
        host.tune_fails("apply --yes")
            .contains("cannot create /var/lib/ringlog-tune")
    );
    fs::remove_file(host.path("var")).unwrap();

    host.put(
        "var/lib/ringlog-tune/.undo.json.ringlog-tune/in-the-way",
        "",
    );
    assert!(
        host.tune_fails("apply --yes")
            .contains("nothing was changed: cannot write")
    );

    let lock = File::open(host.path("var/lib/ringlog-tune")).unwrap();
    lock.lock().unwrap();
    assert!(host.tune_fails("apply --yes").contains("has locked"));
    lock.unlock().unwrap();

    let write_cache = r#"{"version": 1, "boot_id": "first-boot", "settings": {
        "/sys/block/vda/queue/write_cache":
            {"original": "write through", "applied": ["write back"]}}}"#;
    let newer = r#"{"version": 2, "boot_id": "first-boot", "settings": {}}"#;
    for record in ["{\"version\": 1, \"boo", write_cache, newer] {
        host.put(RECORD, record);
        for command in ["apply --yes", "undo --yes"] {
            assert!(
                host.tune_fails(command).contains("cannot use /var/lib"),
                "{record}"
            );
        }
        assert_eq!(host.get(RECORD), record);
    }
    assert_eq!(host.values(), before);

    fs::remove_file(host.path(BOOT_ID)).unwrap();
    assert!(
        host.tune_fails("apply --yes")
            .contains("cannot detect reboots")
    );
}

#[test]
fn a_link_out_of_the_root_is_not_followed() {
    let (host, other) = (FakeHost::virtual_machine(), FakeHost::virtual_machine());
    fs::remove_file(host.path(HUGE_PAGES)).unwrap();
    std::os::unix::fs::symlink(other.path(HUGE_PAGES), host.path(HUGE_PAGES)).unwrap();
    assert!(host.tune("apply --yes").contains("Cannot be read"));
    assert_eq!(other.get(HUGE_PAGES), "[always] madvise never");
}
