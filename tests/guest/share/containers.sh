# shellcheck shell=bash
# The stage `containers`. The guest has no registry, and layers are slow under emulation. The base
# image is therefore a few of the guest's own files, and the programs are mounted over empty ones.

PROGRAMS=/opt/bin:/usr/local/bin:ro

import_base_image() {
    local tools=(/bin/{sh,bash,rm,install,chmod,ln,hostname} /usr/sbin/{useradd,groupadd})
    mkdir -p base/{etc,tmp}
    ldd "${tools[@]}" /opt/bin/* | grep -o '/lib[^ ]*' | sort -u |
        xargs cp -L --parents -t base "${tools[@]}" /etc/{passwd,group,login.defs}
    cp /bin/true base/bin/apt-get
    ln -s ../bin base/usr/bin
    tar -c -C base . |
        docker import - "$(awk '/^FROM/ { it = $2 } END { print it }' /share/Dockerfile)"
}

build_runtime_stage() {
    # The systemd driver needs D-Bus. Docker's proxy publishes the ports without iptables.
    mkdir -p /etc/docker
    echo '{"exec-opts": ["native.cgroupdriver=cgroupfs"], "iptables": false}' \
        >/etc/docker/daemon.json
    systemctl start docker
    import_base_image
    mkdir -p context/dist
    cp -r /share/packaging context
    touch context/dist/{ringlog,ringlog-monitor,bench}
    {
        printf '%s\n' 'FROM scratch AS build' 'COPY dist /src/target/dist'
        awk '/^FROM/ { stage++ } stage == 2' /share/Dockerfile
    } >context/Dockerfile
    docker build --network host -t ringlog context
    echo "result: $(docker --version)"
}

# Runs the image without io_uring, which Docker's default profile blocks only since release 25.
run_without_io_uring() {
    echo '{"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [{"action": "SCMP_ACT_ERRNO",
        "names": ["io_uring_setup", "io_uring_enter", "io_uring_register"]}]}' >blocking.json
    timeout 300 docker run --rm --network host --security-opt seccomp=blocking.json \
        -v $PROGRAMS ringlog "$@"
}

blocking_profile() {
    fails_with seccomp=tuning/seccomp.json run_without_io_uring start -o io.driver=io_uring
}

# The command of docs/containers.md, with all of its optional restrictions.
read_only_container() {
    trap 'docker logs ringlog; docker rm -f ringlog' EXIT
    docker run -d --name ringlog --security-opt seccomp=/share/tuning/seccomp.json \
        --ulimit memlock=-1 --ulimit nofile=1000000 -v ringlog:/var/lib/ringlog -p 9092:9092 \
        -e KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://127.0.0.1:9092 \
        -p 127.0.0.1:9640:9640 -e KAFKA_METRICS_LISTENER=0.0.0.0:9640 \
        --cap-drop ALL --read-only --security-opt no-new-privileges -v $PROGRAMS ringlog
    eventually curl -fs 127.0.0.1:9640/readyz
    send_numbers numbers
    has_numbers numbers
    prints numbers run_without_io_uring topic list
    under_load docker exec ringlog ringlog profile --seconds 5 --flame cpu.svg
    grep -q 'ringlog::' /var/lib/docker/volumes/ringlog/_data/cpu.svg
    docker stop -t 60 ringlog
    prints '^0$' docker wait ringlog
    ! docker logs ringlog 2>&1 | grep 'is blocked' || fail 'the profile blocks a fast path'
}

compose_cluster() {
    local service port
    trap 'docker logs --tail 10 test_node-1_1' EXIT
    cp -r /share/{compose.yaml,tuning} .
    echo services: >programs.yaml
    for service in node-{1,2,3} monitor; do
        echo "  $service: {image: ringlog, volumes: ['$PROGRAMS']}" >>programs.yaml
    done
    export COMPOSE_HTTP_TIMEOUT=900
    docker-compose -p test -f compose.yaml -f programs.yaml up --no-build -d
    for port in 9640 9641 9642 8048; do
        eventually curl -fs 127.0.0.1:$port/readyz
    done
    /opt/bin/ringlog cluster status -b localhost:9092
    send_numbers numbers
    eventually prints 'isrs: .,.,.' kcat -b 127.0.0.1 -L -t numbers
    docker logs test_monitor_1 2>&1 | monitor_lists numbers default
    docker stop -t 60 test_node-3_1
    prints '^0$' docker wait test_node-3_1
    has_numbers numbers
}
