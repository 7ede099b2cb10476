# shellcheck shell=bash
# The stage `package`: from the previous release to a purge.

UNITS=(ringlog-tune ringlog ringlog-monitor)

# units_are STATE
units_are() {
    local unit
    for unit in "${UNITS[@]}"; do
        prints "^$1$" property "$unit" ActiveState || return
    done
}

start_previous_release() {
    dpkg --install /share/previous.deb
    echo num.partitions=2 >>/etc/ringlog/server.properties
    systemctl --no-reload enable --now ringlog-tune ringlog
    eventually curl -fs 127.0.0.1:9640/readyz
    send_numbers numbers
    echo "result: $(ringlog --version)"
}

upgrade_package() {
    dpkg --install /share/current.deb
    [ "/proc/$(property ringlog MainPID)/exe" -ef /usr/bin/ringlog ]
    prints '^Serving on' property ringlog StatusText
    grep -qx num.partitions=2 /etc/ringlog/server.properties
    has_numbers numbers
}

# monitor_lists TOPIC CLUSTER < LOG: signs in with the first password.
monitor_lists() {
    local api=127.0.0.1:8048/api password token
    password=$(sed -n 's/.*which is shown once: //p')
    token=$(curl -fsS $api/login -d name=admin --data-urlencode "password=$password" | jq -r .token)
    eventually prints "\"$1\"" curl -fsS -H "Authorization: Bearer $token" "$api/clusters/$2/topics"
}

start_monitor() {
    systemctl --no-reload enable --now ringlog-monitor
    curl -fsS 127.0.0.1:8048/readyz
    units_are active
    journal ringlog-monitor | monitor_lists numbers local
}

units_after_reboot() {
    timeout 600 systemctl is-system-running --wait
    units_are active
    prints 'Deactivated successfully' journalctl -q -b -1 -o cat -u ringlog -n 4
    prints '^0$' property ringlog NRestarts
    has_numbers numbers
    curl -fsS 127.0.0.1:8048/readyz
    grep -q "$(</proc/sys/kernel/random/boot_id)" /var/lib/ringlog-tune/undo.json
}

purge_package() {
    dpkg --purge ringlog | tee purge.log
    grep -q '/var/lib/ringlog was kept' purge.log
    grep -q "ringlog-monitor was kept.*database" purge.log
    ls /var/lib/ringlog/numbers-0 /var/lib/private/ringlog-monitor/monitor.db
    ! find /etc /usr/bin -name 'ringlog*' | grep . || fail 'purging left these files'
    ! pgrep -a ringlog || fail 'purging left these processes'
}
