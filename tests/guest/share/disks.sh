# shellcheck shell=bash
# The stage `disks`: one broker on each file system, whose name is the argument of these functions.

declare -A DEVICE=([ext4]=/dev/vdc [xfs]=/dev/vdd)
declare -A ADDRESS=([ext4]=127.0.0.1:9192 [xfs]=127.0.0.1:9292)

prepare_disks() {
    local name
    ln -s /opt/bin/ringlog /usr/local/bin
    useradd --system ringlog
    for name in ext4 xfs; do
        mkdir "/srv/$name"
        : >"/share/$name.ledger"
        printf '%s\n' "log.dirs=/srv/$name/logs" "listeners=PLAINTEXT://${ADDRESS[$name]}" \
            metrics.listener= shards=2 shard.cpus=none num.partitions=4 log.segment.bytes=1048576 \
            shard.journal.bytes=2097152 offsets.topic.num.partitions=1 |
            cat - /share/overrides >"/etc/$name.properties"
        sed -e "s|/etc/ringlog/server|/etc/$name|" -e "s|^Restart=.*|ReadWritePaths=/srv/$name|" \
            /share/tuning/ringlog.service >"/etc/systemd/system/$name.service"
    done
    sync
}

start_on() {
    mount -t "$1" "${DEVICE[$1]}" "/srv/$1" && chown ringlog: "/srv/$1" &&
        systemctl start "$1" && journal "$1"
}

flush_warning() {
    local expected=0
    [[ $1:$(uname -r) != xfs:5.* ]] || expected=1
    [ "$(journal "$1" -p warning | grep -c 'failed flush as a success' || true)" = $expected ]
    [ "$(ringlog tune check -c "/etc/$1.properties" | grep -c 7d839e325af2 || true)" = $expected ]
}

acknowledged_count() {
    wc -l <"/share/$1.ledger"
}

# has_acknowledged NAME COUNT
has_acknowledged() {
    [ "$(acknowledged_count "$1")" -ge "$2" ]
}

# start_load NAME small|mixed|large: returns after 500 records, when a mixed load begins to roll.
start_load() {
    local count=$(($(acknowledged_count "$1") + 500))
    /share/records "$2" "${ADDRESS[$1]}" "/share/$1.ledger" &>"/tmp/$1.load" &
    echo $! >"/tmp/$1.pid"
    eventually has_acknowledged "$1" "$count"
}

# Such segments get blocks allocated ahead, and are then written with RWF_DSYNC.
use_large_segments() {
    sed -i 's/^log.segment.bytes=.*/log.segment.bytes=268435456/' "/etc/$1.properties" && sync
}

verify() {
    /share/records verify "${ADDRESS[$1]}" "/share/$1.ledger"
}

stops_until_reboot() {
    eventually systemctl --quiet is-failed "$1"
    kill "$(<"/tmp/$1.pid")"
    prints 'Input/output error|Read-only file system' journal "$1" -p err
    fails_with 'failed' systemctl start "$1"
    echo "result: $(journal "$1" -p err -n 1)"
}

# has_continued_or_failed NAME COUNT
has_continued_or_failed() {
    has_acknowledged "$@" || systemctl --quiet is-failed "$1"
}

report_hidden_failure() {
    eventually has_continued_or_failed "$1" $(($(acknowledged_count "$1") + 100))
    echo "result: not guaranteed here; the broker is $(property "$1" ActiveState)"
}

report_loss() {
    { start_on "$1" && timeout 60 /share/records verify "${ADDRESS[$1]}" "/share/$1.ledger"; } ||
        echo 'result: acknowledged records are lost or unreadable, as the warning says'
}
