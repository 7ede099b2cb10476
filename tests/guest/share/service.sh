# shellcheck shell=bash
# The stage `service`: the packaged broker, as an administrator uses it.

CONFIGURATION=/etc/ringlog/server.properties
DROP_INS=/run/systemd/system/ringlog.service.d

as_user() {
    su - user -c "$*"
}

# override_unit LINE...: replaces the broker's drop-in.
override_unit() {
    mkdir -p $DROP_INS
    printf '%s\n' '[Unit]' StartLimitIntervalSec=0 '[Service]' Restart=no "$@" >$DROP_INS/test.conf
    systemctl daemon-reload
}

# override_configuration LINE...
override_configuration() {
    printf '%s\n' "$@" >/run/test.properties
    override_unit ExecStart= 'ExecStart=/usr/bin/ringlog start -c /run/test.properties'
}

install_package() {
    prints 'systemctl enable --now ringlog' dpkg --install /share/broker.deb
    prints '^inactive$' property ringlog ActiveState
}

# Nothing here polls, because a started unit must be ready.
start_broker() {
    systemctl enable --now ringlog
    curl -fsS 127.0.0.1:9640/readyz
    prints '^Serving on 127.0.0.1:9092$' property ringlog StatusText
    prints '^max$' cat /sys/fs/cgroup/system.slice/ringlog.service/pids.max
    send_numbers numbers
    has_numbers numbers
}

# The sandbox must block no fast path, and only Linux 5.10 lacks some.
startup_warnings() {
    local expected='^$'
    journal ringlog
    if [[ $(uname -r) == 5.* ]]; then
        expected='Linux (5\.14|6\.1)'
        prints "$expected" journal ringlog -p warning
    fi
    ! journal ringlog -p warning | grep -vE "$expected" || fail 'unexpected warnings'
}

is_idle() {
    local iowait before after
    before=$(sed -n 's/^some.*total=//p' /proc/pressure/io)
    iowait=$(vmstat 5 2 | awk 'END { print $16 }')
    after=$(sed -n 's/^some.*total=//p' /proc/pressure/io)
    local pressure=$(((after - before) / 50000))
    echo "result: iowait $iowait %, I/O pressure $pressure %"
    [ "$iowait" -le 1 ] && [ "$pressure" -le 1 ]
}

idle_without_iowait() {
    sync
    eventually is_idle
    systemctl is-active ringlog
}

# under_load COMMAND...
under_load() {
    local deadline=$((SECONDS + 300))
    "$@" &
    while kill -0 $! 2>/dev/null && [ $SECONDS -lt $deadline ]; do
        send_numbers load
    done
    wait $!
}

profile_as_user() {
    under_load as_user ringlog profile --seconds 5 --flame cpu.svg
    grep -q 'ringlog::' /home/user/cpu.svg
}

# RHEL 9's default. The running broker keeps its rings.
without_io_uring() {
    trap 'sysctl kernel.io_uring_disabled=0' EXIT
    sysctl kernel.io_uring_disabled=2
    prints numbers as_user ringlog topic list
    as_user bench produce -b 127.0.0.1:9092 --acks all --verify --seconds 2 --rate 100 \
        --partitions 2
    fails_with /etc/sysctl.d/ as_user ringlog start -o io.driver=io_uring
}

stop_broker() {
    systemctl stop ringlog
    prints '^success$' property ringlog Result
    prints '^Shutting down$' property ringlog StatusText
}

# Formats as root.
add_disk() {
    modprobe nvme
    eventually test -b /dev/nvme0n1
    mount --mkdir -t xfs /dev/nvme0n1 /srv/nvme
    chown ringlog: /srv/nvme
    sed -i 's|^log.dirs=.*|&,/srv/nvme|' $CONFIGURATION
    ringlog format -c $CONFIGURATION
}

# Prints the path and the current value of each setting that `apply` would change.
untuned() {
    { ringlog tune check -c $CONFIGURATION --profile latency --json || true; } |
        jq -r '.findings[].changes[] | "\(.path) \(.from)"'
}

tune_and_undo() {
    untuned | tee before
    [ -s before ]
    ringlog tune apply -c $CONFIGURATION --profile latency --yes
    # Older kernels do not show which interrupts they manage themselves.
    ! untuned | grep -v ^/proc/irq/ || fail 'apply left these settings'
    ringlog tune undo --yes
    untuned | diff before -
    echo "result: $(wc -l <before) settings"
    ringlog tune io -c $CONFIGURATION --write --seconds 1 --max-mib 64
    ! find /var/lib/ringlog /srv/nvme ! -user ringlog | grep . || fail 'root owns these files'
}

start_on_two_disks() {
    override_unit ReadWritePaths=/srv/nvme
    systemctl start ringlog
    has_numbers numbers
    ringlog topic create spread --partitions 2
    systemctl stop ringlog
    ls -d /srv/nvme/spread-*
}

bench_as_user() {
    as_user bench produce --acks all --verify cold --seconds 2 --rate 300 --raw-seconds 0 \
        --shards 2 --partitions 2
}

failed_start() {
    systemctl stop ringlog
    install -d -o ringlog /srv/unlisted
    override_configuration log.dirs=/srv/unlisted
    fails_with failed systemctl start ringlog
    prints '/srv/unlisted.*ReadWritePaths=' journal ringlog -p err
}

start_without_quorum() {
    install -d -o ringlog /var/lib/ringlog/node
    override_configuration log.dirs=/var/lib/ringlog/node node.id=1 \
        controller.quorum.voters=1@127.0.0.1:9093,2@127.0.0.1:9094,3@127.0.0.1:9095 \
        listeners=PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093 \
        controller.listener.names=CONTROLLER process.roles=broker,controller
    ringlog format -c /run/test.properties --cluster-id "$(ringlog cluster random-uuid)"
    timeout 300 systemctl start ringlog
    prints '^Waiting for the metadata quorum' property ringlog StatusText
    systemctl stop ringlog
    prints '^success$' property ringlog Result
}
